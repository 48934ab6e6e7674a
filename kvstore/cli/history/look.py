"""log and diff: who changed the keys below a path, when, and how. They know the blocking client."""

import sys
from datetime import datetime
from typing import Final, Literal

import click

from kvstore.cli import escapes, output
from kvstore.cli.data import pathless
from kvstore.cli.data.kv import key_bytes, path_bytes
from kvstore.cli.data.pathless import LIST_CHANGES
from kvstore.cli.history import show
from kvstore.cli.moments import Moment, explained
from kvstore.cli.options import Invocation
from kvstore.cli.params import NOT_NEGATIVE
from kvstore.cli.progress import Progress
from kvstore.cli.times import format_time
from kvstore.client.history.log import after
from kvstore.protocol.key_paths import SEPARATOR, is_at_or_below, normal_path
lazy from kvstore.client import Client, Log, LogEntry

_KEYS_ON_TERMINAL: Final = (
    10  # of one revision, so that a large delete does not push its author off the screen
)
PREFIX = click.option("--prefix", is_flag=True, help="Take all keys that begin with PATH, as it is written.")


def keys_of(
    client: Client, path: str, prefix: bool, since: int | datetime | None
) -> tuple[bytes, Literal["tree", "prefix"]]:
    """Returns the `path` and `match` of the client's methods, for the changes from `since` on."""
    if prefix:
        return key_bytes(path), "prefix"
    return normal_path(path_bytes(client, path, since or 1)) or SEPARATOR, "tree"


@click.command("log")
@click.argument("path", default="/")
@click.option("--since", type=Moment(is_start=True), help="Only changes from this revision or time on.")
@click.option("--until", type=Moment(), help="Only changes up to this revision or time.")
@click.option("--user", metavar="NAME", help="Only changes by this user, USER/KEY, or client name.")
@click.option("-p", "--patch", is_flag=True, help="Also show the values before and after.")
@click.option(
    "-n", "--limit", type=NOT_NEGATIVE, default=50, show_default=True, help="Show N revisions, or with 0 all."
)
@PREFIX
@click.pass_obj
def log(
    invocation: Invocation,
    path: str,
    since: int | datetime | None,
    until: int | datetime | None,
    user: str | None,
    patch: bool,
    limit: int,
    prefix: bool,
) -> None:
    """Show who changed PATH and the keys below it, and when. The newest change comes first.

    Deleted keys are included. WHEN is a revision, or a time such as 14:05, 'yesterday 14:05', '2h ago' or
    2026-05-06T14:05:00+02:00.

    Example: assent log /app --since '2h ago' --patch
    """
    with invocation.client() as client, Progress("reading the history"):
        root, match = keys_of(client, path, prefix, since)
        found = client.history.log(
            root, match=match, since=since, until=until, user=user, limit=limit, values=patch
        )
        is_kept = any(is_at_or_below(root, normal_path(each.path)) for each in client.history.kept())
        is_empty = not found.entries  # a deleted key leaves nothing to count, so an empty log gets the note
        note = "" if prefix else pathless.note_for(invocation, client, root, LIST_CHANGES, is_due=is_empty)
    if invocation.write_out == "json":
        entries = [_entry_json(entry, patch) for entry in found.entries]
        floor_time = found.floor_time and found.floor_time.isoformat(timespec="milliseconds")
        output.write_json(found._asdict() | {"entries": entries, "floor_time": floor_time})
        return
    if invocation.write_out == "table":
        _write_table(found.entries, patch)
    else:
        for entry in found.entries:
            _write_entry(entry, patch)
    output.flush()
    if not found.entries:
        by = f" by {escapes.in_one_line(user)}" if user else ""
        when = " in that period" if since or until else ""
        output.say(f"no change of {escapes.in_one_line(root) or 'any key'}{by} is found{when}")
    _say_what_is_missing(found, since, is_kept)
    pathless.say(note)


def _write_entry(entry: LogEntry, patch: bool) -> None:
    show.write(f"revision {entry.revision}  {show.when_and_who(entry.stamp)}", "yellow")
    if entry.stamp and entry.stamp.message:
        show.write(f"  message: {entry.stamp.message}")
    if entry.stamp and entry.stamp.piece:
        show.write(f"  {entry.stamp.piece}: an undo takes back all its pieces")
    is_cut = sys.stdout.isatty() and not patch and len(entry.changes) > _KEYS_ON_TERMINAL + 1
    show.write_changes(entry.changes[: _KEYS_ON_TERMINAL if is_cut else None], values=patch)
    if is_cut:
        show.write(f"  … {show.summary(entry.changes)} in all: --patch shows each")
    if not entry.is_whole:
        show.write("  (it may have changed more keys)")
    show.write("")


def _write_table(entries: list[LogEntry], patch: bool) -> None:
    rows: list[list[bytes | str]] = []
    for revision, stamp, changes, _ in entries:
        when, who, why = (format_time(stamp.time), stamp.author, stamp.message) if stamp else ("-", "-", "")
        why = stamp.piece.behind(why) if stamp and stamp.piece else why
        for change in changes:
            values = [show.cell(change.before), show.cell(change.after)] if patch else []
            rows.append([str(revision), when, who, change.kind, change.key, *values, why])
    header = ["REVISION", "TIME", "AUTHOR", "CHANGE", "KEY", *(["BEFORE", "AFTER"] * patch), "MESSAGE"]
    output.write_table(header, rows)


def _entry_json(entry: LogEntry, patch: bool) -> dict[str, object]:
    changes = [show.change_json(change, values=patch) for change in entry.changes]
    return entry._asdict() | {"stamp": show.stamp_json(entry.stamp), "changes": changes}


def _say_what_is_missing(found: Log, since: int | datetime | None, is_kept: bool) -> None:
    if found.more:
        older = found.entries[-1].revision - 1
        output.say(f"there are older changes: --until {older} shows the next ones, and --limit 0 all")
        return
    if isinstance(since, datetime):
        is_whole = found.floor_time is not None and since > found.floor_time
    else:
        is_whole = (since or 0) > found.floor
    if found.floor > 1 and not is_whole:
        then = f" ({format_time(found.floor_time)})" if found.floor_time else ""
        advice = "" if is_kept else ". `assent history keep` gives a path a longer history"
        output.say(f"the log is complete only after revision {found.floor}{then}{advice}")


@click.command("diff")
@click.argument("path", default="/")
@click.option("--from", "start", type=Moment(), required=True, help="The earlier revision or time.")
@click.option("--to", "end", type=Moment(), help="The later revision or time.  [default: now]")
@PREFIX
@click.pass_obj
def diff(
    invocation: Invocation, path: str, start: int | datetime, end: int | datetime | None, prefix: bool
) -> None:
    """Show how PATH and the keys below it differ between two moments.

    WHEN is a revision, or a time such as 14:05, 'yesterday 14:05' or '2h ago'. The exit code is 0 whether or
    not there is a difference.

    Example: assent diff /app --from '2h ago'
    """
    with invocation.client() as client, Progress("comparing"), explained():
        root, match = keys_of(client, path, prefix, after(start))
        changes = client.history.diff(root, start, end, match=match)
    show.write_difference(invocation, changes)
