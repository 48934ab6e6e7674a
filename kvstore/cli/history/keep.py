"""history keep, list and release: the paths that keep their history. They know the blocking client."""

import shlex
from collections.abc import Callable
from datetime import UTC, datetime
from functools import partial
from typing import Final, NamedTuple

import click

from kvstore.base.durations import format_duration
from kvstore.cli import Group, escapes, exit_codes, output
from kvstore.cli.asking import YES, agrees, has_terminal
from kvstore.cli.data.kv import key_bytes, path_bytes
from kvstore.cli.history.purge import purge
from kvstore.cli.options import Invocation
from kvstore.cli.output import size_text
from kvstore.cli.params import Period, Size
from kvstore.cli.times import format_time
from kvstore.client.history_results import time_of
from kvstore.protocol.key_paths import SEPARATOR, normal_path
from kvstore.system.this_system import text_of
lazy from kvstore.client import Client, KeptPath
lazy from kvstore.client.history_results import PendingBounds
lazy from kvstore.client.ops.upkeep import would_drop_steps

DELAY_SECONDS: Final = 600  # in which a slip of a script or a remote command can be taken back
_YES = click.option("-y", "--yes", is_flag=True, help="Do not ask, and discard at once.")


class _Bounds(NamedTuple):
    """`seconds` 0 releases a path, and `max_bytes` 0 leaves that bound as it is."""

    seconds: int
    max_bytes: int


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
@_YES
@click.pass_context
def keep(ctx: click.Context, path: str, seconds: int, max_bytes: int | None, yes: bool) -> None:
    """Keep each change of PATH and of the keys below it for DURATION, from now on.

    Lower bounds discard changes, so the command shows how many, and asks. Without a terminal they take effect
    after ten minutes, unless you repeat the command with other bounds.

    Example: assent history keep /app 30d
    """
    with ctx.obj.client() as client:
        root = normal_path(path_bytes(client, path)) or SEPARATOR
        change = partial(client.history.keep, root, seconds, max_bytes=max_bytes)
        _change(ctx, client, root, _Bounds(seconds, max_bytes or 0), change, yes=yes)
        kept = _kept_at(client, root)
    if kept and kept.pending:  # the answer is what was asked for
        kept = kept._replace(seconds=kept.pending.seconds, max_bytes=kept.pending.max_bytes)
    _show(ctx.obj, [kept] if kept else [], with_pending=False)


@history.command("list")
@click.pass_obj
def list_kept(invocation: Invocation) -> None:
    """Show the kept paths, their sizes, how far back each can be read, and lower bounds that are pending."""
    with invocation.client() as client:
        kept = client.history.kept()
    _show(invocation, kept, with_pending=any(each.pending for each in kept))
    if not kept and invocation.write_out != "json":
        output.say("no path is kept. Example: assent history keep /app 30d")


@history.command("release")
@click.argument("path")
@_YES
@click.pass_context
def release(ctx: click.Context, path: str, yes: bool) -> None:
    """Stop keeping the history of PATH, and discard its record. Its keys stay.

    The command shows how many changes go, and asks. Without a terminal it takes effect after ten minutes,
    unless `assent history keep` takes it back.
    """
    with ctx.obj.client() as client:
        root = normal_path(key_bytes(path)) or SEPARATOR
        was_kept = _change(ctx, client, root, _Bounds(0, 0), partial(client.history.release, root), yes=yes)
    if ctx.obj.write_out == "json":
        output.write_json({"released": was_kept})
    elif was_kept:
        output.write_line(b"released " + key_bytes(path))
    else:
        output.say(f"assent: {path} is not kept: `assent history list` shows the paths that are")


history.add_command(purge)


@history.command("set-time")
@YES
@click.pass_context
def set_time(ctx: click.Context, yes: bool) -> None:
    """Set the history's time back to the cluster's clock, after a clock was ahead.

    Correct the clocks first: `assent doctor` compares them. New changes then get true times again. No earlier
    change gets another time. On a terminal, the command shows both times, and asks.
    """
    invocation: Invocation = ctx.obj
    with invocation.client() as client:
        if has_terminal():
            output.say(f"The history's time is {format_time(time_of(client.status().history_time_ms))}")
            output.say(f"This machine's time is {format_time(datetime.now(UTC))}")
            if not (yes or agrees("Set the history's time back to the cluster's clock?")):
                ctx.exit(exit_codes.GENERAL)
        seconds = client.history.set_time().total_seconds()
    if invocation.write_out == "json":
        output.write_json({"set_back_seconds": seconds})
    elif seconds:
        output.write_line(
            f"set the history's time back by {format_duration(max(1, round(seconds)))}".encode()
        )
    else:
        output.write_line(b"the history's time is not ahead of the cluster's clock, so it stays as it is")


def _change(
    ctx: click.Context,
    client: Client,
    root: bytes,
    bounds: _Bounds,
    change: Callable[..., bool],
    *,
    yes: bool,
) -> bool:
    """Makes a change. If that lowers a bound, its user agrees first, or has time to take it back."""
    kept = _kept_at(client, root)
    is_lower = kept is not None and (bounds.seconds < kept.seconds or 0 < bounds.max_bytes < kept.max_bytes)
    if kept is None or not (is_lower and kept.revisions):
        was_kept = change()
        if kept and kept.pending:
            output.say(f"This takes the place of what was pending: {_pending_text(kept.pending)}")
        return was_kept
    _say_how_much(client, kept, bounds)
    if yes or has_terminal():
        if not (yes or agrees("Discard them for good?" if not bounds.seconds else "Lower the bounds?")):
            ctx.exit(exit_codes.GENERAL)
        return change()
    was_kept = change(after_seconds=DELAY_SECONDS)
    former = [
        "assent",
        "history",
        "keep",
        text_of(root),
        f"{kept.seconds}s",
        "--bytes",
        str(kept.max_bytes),
    ]
    output.say(
        f"This takes effect after {format_duration(DELAY_SECONDS)}, or at once with --yes. "
        f"Until then, `{shlex.join(former)}` takes it back"
    )
    return was_kept


def _say_how_much(client: Client, kept: KeptPath, bounds: _Bounds) -> None:

    count, size_bytes = kept.revisions, kept.size_bytes
    if bounds.seconds:
        _, count, size_bytes = client.lowlevel.run(would_drop_steps(normal_path(kept.path), *bounds))
        most = size_text(bounds.max_bytes or kept.max_bytes)
        output.say(f"The new bounds are {format_duration(bounds.seconds)} and {most}")
    of_all = f"{output.counted(kept.revisions, 'kept change')} of {escapes.in_one_line(kept.path)}"
    output.say(f"This discards {count} of the {of_all}, with {size_text(size_bytes)}")


def _kept_at(client: Client, root: bytes) -> KeptPath | None:
    return next((each for each in client.history.kept() if each.path == root), None)


def _pending_text(pending: PendingBounds) -> str:
    bounds = (
        f"{format_duration(pending.seconds)} and {size_text(pending.max_bytes)}"
        if pending.seconds
        else "release"
    )
    return f"{bounds} in {format_duration(max(1, pending.in_seconds))}"


def _show(invocation: Invocation, kept: list[KeptPath], *, with_pending: bool) -> None:
    if invocation.write_out == "json":
        output.write_json([_json(each) for each in kept])
        return
    columns = 6 if with_pending else 5
    rows = [
        (
            each.path or SEPARATOR,
            format_duration(each.seconds).encode(),
            f"{size_text(each.size_bytes)} of {size_text(each.max_bytes)}".encode(),
            output.counted(each.revisions, "change").encode(),
            _reach(each).encode(),
            f"pending: {_pending_text(each.pending)}".encode() if each.pending else b"-",
        )[:columns]
        for each in kept
    ]
    if invocation.write_out == "table":
        output.write_table(("PATH", "KEPT FOR", "SIZE", "HAS", "READABLE", "PENDING")[:columns], rows)
    else:
        for row in rows:
            output.write_line(*row)


def _reach(kept: KeptPath) -> str:
    return f"back to revision {kept.floor}" + (f", {format_time(kept.floor_time)}" if kept.floor_time else "")


def _json(kept: KeptPath) -> dict[str, object]:
    floor_time = kept.floor_time and kept.floor_time.isoformat(timespec="milliseconds")
    shown = {"path": output.json_bytes(kept.path or SEPARATOR), "floor_time": floor_time}
    return kept._asdict() | shown | {"pending": kept.pending and kept.pending._asdict()}
