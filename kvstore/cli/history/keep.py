"""history keep, list, release and purge: the paths that keep their history. They know the blocking client."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from kvstore.cli import Group, escapes, output
from kvstore.cli.admin.compact import compact_logs
from kvstore.cli.data.kv import key_bytes, path_bytes
from kvstore.cli.data.quotas import size_text
from kvstore.cli.moments import Period
from kvstore.cli.options import Invocation
from kvstore.cli.params import Size
from kvstore.cli.progress import Progress
from kvstore.cli.times import format_duration, format_time
from kvstore.errors import PermissionDenied
from kvstore.protocol.key_paths import SEPARATOR, normal_path

if TYPE_CHECKING:
    from kvstore.client import Client, KeptPath


@click.group("history", cls=Group)
def history() -> None:
    """Keep the history of a path, or purge a secret from it. To see the history, use `assent log`.

    Writes elsewhere push old changes out of the store's own history. A kept path has a record of its own,
    which log, diff, undo, revert, --rev and --at read.
    """


@history.command("keep")
@click.argument("path")
@click.argument("seconds", metavar="DURATION", type=Period())
@click.option(
    "--bytes",
    "max_bytes",
    type=Size(1),
    help="At this size the oldest changes go early.  [default: as before, or 64MiB]",
)
@click.pass_obj
def keep(invocation: Invocation, path: str, seconds: int, max_bytes: int | None) -> None:
    """Keep each change of PATH and of the keys below it for DURATION, from now on.

    Example: assent history keep /app 30d
    """
    with invocation.client() as client:
        root = normal_path(path_bytes(client, path)) or SEPARATOR
        client.history.keep(root, seconds, max_bytes=max_bytes)
        _show(invocation, [each for each in client.history.kept() if (each.path or SEPARATOR) == root])


@history.command("list")
@click.pass_obj
def list_kept(invocation: Invocation) -> None:
    """Show the kept paths, their sizes, and how far back each can be read."""
    with invocation.client() as client:
        kept = client.history.kept()
    _show(invocation, kept)
    if not kept and invocation.write_out != "json":
        output.say("no path is kept. Example: assent history keep /app 30d")


@history.command("release")
@click.argument("path")
@click.pass_obj
def release(invocation: Invocation, path: str) -> None:
    """Stop keeping the history of PATH, and discard its record. Its keys stay."""
    with invocation.client() as client:
        was_kept = client.history.release(key_bytes(path))
    if invocation.write_out == "json":
        output.write_json({"released": was_kept})
    elif was_kept:
        output.write_line(b"released " + key_bytes(path))
    else:
        output.say(f"assent: {path} is not kept: `assent history list` shows the paths that are")


@history.command("purge")
@click.argument("key")
@click.pass_context
def purge(ctx: click.Context, key: str) -> None:
    """Discard the earlier values of KEY for good, and take them off the disks of the nodes.

    This is for a secret that was stored by mistake: delete or replace it first, because the current value
    stays. The store's own history is compacted up to the last change of KEY, for all keys. Kept paths lose
    only these values. Each node then takes a snapshot and drops its log.
    """
    invocation: Invocation = ctx.obj
    is_json = invocation.write_out == "json"
    with invocation.client() as client:
        with Progress("purging"):
            purged = client.history.purge(key_bytes(key))
        if not is_json:
            count = output.counted(purged.values, "earlier value")
            output.write_line(f"purged {count} of {escapes.in_one_line(key)}".encode())
        logs, code = compact_logs(invocation, client, (), purge=True)
        has_value = _has_value(client, key_bytes(key))
    if is_json:
        output.write_json(purged._asdict() | {"logs": logs})
    output.flush()
    if has_value:
        output.say(f"{key} still has its current value. If that is the secret, delete it and purge again")
    if code:
        output.say("assent: the nodes named above still have the values on their disks: purge again later")
    output.say(
        "A purge does not reach backups and their archives, free blocks of the disks, or clients that have "
        "read or were answered with the value: change the secret, too"
    )
    ctx.exit(code)


def _has_value(client: Client, key: bytes) -> bool:
    try:
        return client.get(key) is not None
    except PermissionDenied:  # an operator need not be allowed to read it
        return False


def _show(invocation: Invocation, kept: list[KeptPath]) -> None:
    if invocation.write_out == "json":
        output.write_json([_json(each) for each in kept])
        return
    rows = [
        (
            each.path or SEPARATOR,
            format_duration(each.seconds).encode(),
            f"{size_text(each.size_bytes)} of {size_text(each.max_bytes)}".encode(),
            output.counted(each.revisions, "change").encode(),
            _reach(each).encode(),
        )
        for each in kept
    ]
    if invocation.write_out == "table":
        output.write_table(("PATH", "KEPT FOR", "SIZE", "HAS", "READABLE"), rows)
    else:
        for row in rows:
            output.write_line(*row)


def _reach(kept: KeptPath) -> str:
    return f"back to revision {kept.floor}" + (f", {format_time(kept.floor_time)}" if kept.floor_time else "")


def _json(kept: KeptPath) -> dict[str, object]:
    floor_time = kept.floor_time and kept.floor_time.isoformat(timespec="milliseconds")
    return kept._asdict() | {"path": output.json_bytes(kept.path or SEPARATOR), "floor_time": floor_time}
