"""health and top: whether the cluster serves, and what it does at the moment.

They know the blocking client, and the rows of `status`.
"""

import sys
import time
from collections.abc import Sequence
from contextlib import suppress
from itertools import count
from typing import Any

import click

from kvstore.cli import exit_codes, output
from kvstore.cli.admin import clients
from kvstore.cli.admin.status import status_rows
from kvstore.cli.options import Invocation
from kvstore.cli.params import POSITIVE, Seconds
from kvstore.errors import PermissionDenied
lazy from kvstore.client import Client
lazy from kvstore.protocol.clients import sum_paths, sum_users

_Table = tuple[Sequence[str], Sequence[Sequence[bytes | str]]]

MAX_ROWS = 8  # of users, and of paths
_HEADER = ("NODE", "ROLE", "MEMBER", "CHANGES/S", "BEHIND", "WATCHERS", "MEMORY", "STORE", "LOG", "DISK FREE")
_SIZES = ("memory_bytes", "store_bytes", "log_bytes", "space_free_bytes")  # of the last columns
_HOME, _TO_LINE_END, _TO_SCREEN_END = "\033[H", "\033[K", "\033[J"


@click.command("health")
@click.pass_obj
def health(invocation: Invocation) -> None:
    """Say whether there is a leader that a majority follows.

    The exit code is 0 if so. It is 6 if no majority works, and 3 if no node answers. One node's endpoint is
    enough, because each node asks the others.
    """
    with suppress(PermissionDenied), invocation.client() as client:
        client.get(b"/")  # linearizable: even a PermissionDenied needs a majority
    if invocation.write_out == "json":
        output.write_json({"healthy": True})
    else:
        output.write_line(b"healthy: a leader and a majority answer")


@click.command("top")
@click.option(
    "--interval",
    "interval_seconds",
    type=Seconds(0.1, 3600),
    default=1.0,
    show_default=True,
    metavar="SECONDS",
    help="The time between two tables.",
)
@click.option("--count", "most", type=POSITIVE, help="End after N tables.")
@click.pass_context
def top(ctx: click.Context, interval_seconds: float, most: int | None) -> None:
    """Show live activity for all nodes, until Ctrl-C.

    BEHIND is how many entries of the log a node has not applied yet.

    Below the nodes stand the busiest users, if you may operate, and the busiest paths, if you may read all
    keys. Their rates are averages over five seconds.
    """
    invocation: Invocation = ctx.obj
    in_place = sys.stdout.isatty() and most != 1
    before: tuple[float, int] | None = None
    wait_seconds = invocation.timeout_seconds  # the first poll is slower: it connects to distant nodes
    with invocation.client() as client:
        for number in count(1):
            now = time.monotonic()
            rows = status_rows(client, wait_seconds)
            wait_seconds = max(1.0, interval_seconds)
            revision = max((row["revision"] or 0 for row in rows), default=0)
            rate = None if before is None else max(0, revision - before[1]) / (now - before[0])
            if revision:  # otherwise no node has answered
                before = now, revision
            tables, ending = _busiest(client, rows, wait_seconds), _TO_LINE_END if in_place else ""
            if in_place:
                click.echo(_HOME, nl=False)
            _write(rows, rate, ending=ending)
            for header, cells in tables:
                output.write_raw(f"{ending}\n".encode())
                output.write_table(header, cells, ending=ending.encode())
            if in_place:
                click.echo(_TO_SCREEN_END, nl=False)
            output.flush()
            if number == most:
                break
            time.sleep(max(0.0, now + interval_seconds - time.monotonic()))
    if all(row["role"] == "unreachable" for row in rows):
        ctx.exit(exit_codes.UNREACHABLE)


def _write(rows: list[dict[str, Any]], rate: float | None, *, ending: str) -> None:
    newest = max((row["commit"] or 0 for row in rows), default=0)
    table = []
    for row in rows:
        is_silent = row["role"] == "unreachable"
        cells = [row["node"] or row["endpoint"], row["role"], row["member"] or "-"]
        if is_silent:
            cells += ["-"] * (len(_HEADER) - len(cells))
        else:
            cells += [
                "-" if rate is None else f"{rate:.0f}",
                str(newest - row["applied"]),
                str(row["watchers"]),
                *(output.size_text(row[name]) for name in _SIZES),
            ]
        table.append(cells)
    output.write_table(_HEADER, table, ending=ending.encode())


def _busiest(client: Client, rows: list[dict[str, Any]], seconds: float) -> list[_Table]:
    """Returns the tables of users and of paths. One that no node gives to this user is left out."""
    rows = [row for row in rows if row["role"] != "unreachable"]
    users = sum_users(clients.ask_all(rows, client.cluster.clients, seconds)[0])
    paths = sum_paths(clients.ask_all(rows, client.cluster.busiest_paths, seconds)[0])
    tables: list[_Table] = [
        (clients.USERS_HEADER, clients.user_cells(user for user in users if user.user)),
        (clients.PATHS_HEADER, clients.path_cells(paths)),
    ]
    return [(header, cells[:MAX_ROWS]) for header, cells in tables if cells]
