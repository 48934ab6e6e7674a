"""clients: shows who uses the cluster. Also has the tables of users and paths that `top` shows.

Knows the blocking client, and the rows of `status`.
"""

from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Any, Final

import click

from kvstore.cli import output
from kvstore.cli.admin.status import status_rows
from kvstore.cli.options import Invocation
from kvstore.cli.progress import Progress
from kvstore.errors import AssentError, Unreachable
lazy from kvstore.client import ClientLoad, PathLoad, UserLoad
lazy from kvstore.protocol.clients import busiest_first, sum_users

_RATES: Final = ("READS/S", "WRITES/S", "IN/S", "OUT/S", "REFUSED/S", "WATCHES")
CLIENTS_HEADER: Final = ("NODE", "USER", "NAME", "HOST", "ADDRESS", *_RATES)
USERS_HEADER: Final = ("USER", "CONNECTIONS", *_RATES, "LEASES")
PATHS_HEADER: Final = ("PATH", "READS/S", "WRITES/S")


@click.command("clients")
@click.option("--user", metavar="NAME", help="Show only the clients of this user.")
@click.pass_obj
def clients(invocation: Invocation, user: str | None) -> None:
    """List the cluster's clients, busiest first.

    The first table has a row for each program at each node, the second a row for each user. Rates are
    averages over five seconds. NAME and HOST are what a program says of itself, with its process id; ADDRESS
    is what the node sees. Needs the right to operate.
    """
    with invocation.client() as client, Progress("waiting for nodes"):
        rows = status_rows(client, invocation.timeout_seconds)
        nodes, failures = ask_all(rows, client.cluster.clients, invocation.timeout_seconds)
    if not nodes:
        errors = [error for _, error in failures if not isinstance(error, Unreachable)]
        raise errors[0] if errors else Unreachable(invocation.endpoints)
    loads = [(node.node, load) for node in nodes for load in node.clients if user in (None, load.user)]
    loads.sort(key=lambda each: busiest_first(each[1]))
    users = [load for load in sum_users(nodes) if user in (None, load.user)]
    if invocation.write_out == "json":
        listed = [{"node": node, **load._asdict()} for node, load in loads]
        output.write_json({"clients": listed, "users": [load._asdict() for load in users]})
    else:
        output.write_table(CLIENTS_HEADER, [_client_cells(*each) for each in loads])
        output.write_line(b"")
        output.write_table(USERS_HEADER, user_cells(users))
    for name, error in failures:
        output.say(f"assent: the clients of {name} are missing: {error}")
    for node in nodes:
        if node.omitted:
            output.say(f"assent: {node.omitted} more clients of {node.node} are left out, which do less")


def ask_all[Answer](
    rows: Sequence[dict[str, Any]], ask: Callable[..., Answer], seconds: float
) -> tuple[list[Answer], list[tuple[str, AssentError]]]:
    """Asks the members among these rows of `status` at once. Returns answers, and errors with their nodes."""

    def answer_of(row: dict[str, Any]) -> Answer | AssentError:
        if row["role"] == "unreachable":
            return Unreachable((row["endpoint"],))
        try:
            return ask(row["asked_at"], timeout_seconds=seconds)
        except AssentError as error:
            return error

    rows = list({row["node"] or row["endpoint"]: row for row in rows if row["role"] != "waiting"}.values())
    with ThreadPoolExecutor(32) as threads:
        found = list(zip(rows, threads.map(answer_of, rows)))
    failures = [
        (row["node"] or row["endpoint"], each) for row, each in found if isinstance(each, AssentError)
    ]
    return [each for _, each in found if not isinstance(each, AssentError)], failures


def _client_cells(node: str, load: ClientLoad) -> list[str]:
    user = f"{load.user}/{load.key}" if load.key else load.user
    name = f"{load.name}[{load.pid}]" if load.pid else load.name
    address = f"{load.address or '-'} via {load.via}" if load.via else load.address
    return [cell or "-" for cell in (node, user, name, load.host, address, *_rate_cells(load))]


def user_cells(users: Iterable[UserLoad]) -> list[list[str]]:
    return [[load.user or "-", str(load.connections), *_rate_cells(load), str(load.leases)] for load in users]


def path_cells(paths: Iterable[PathLoad]) -> list[list[bytes | str]]:
    return [[load.path, _rate(load.reads), _rate(load.writes)] for load in paths]


def _rate_cells(load: ClientLoad | UserLoad) -> list[str]:
    sizes = (output.size_text(round(each)) for each in (load.received_bytes, load.sent_bytes))
    return [_rate(load.reads), _rate(load.writes), *sizes, _rate(load.refused), str(load.watches)]


def _rate(per_second: float) -> str:
    return f"{per_second:.{int(0 < per_second < 10)}f}"
