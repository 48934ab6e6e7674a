"""undo and revert: show a plan, ask, and write it. The client makes and applies the plans."""

from __future__ import annotations

import os
import sys
from collections.abc import Callable
from datetime import datetime
from itertools import groupby
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

import click

from kvstore.cli import escapes, exit_codes, output
from kvstore.cli.admin.archive import archive_at, replaying
from kvstore.cli.admin.wal import BACKUP
from kvstore.cli.history import show
from kvstore.cli.history.look import PREFIX, keys_of
from kvstore.cli.moments import MESSAGE, Moment, explained
from kvstore.cli.options import Invocation
from kvstore.cli.params import POSITIVE
from kvstore.cli.progress import Progress
from kvstore.cli.times import format_time
from kvstore.client.history.undo import CHANGED_SINCE
from kvstore.errors import AssentError
from kvstore.protocol import prefix_range, range_body, split_results
from kvstore.protocol.key_paths import is_at_or_below, normal_path

if TYPE_CHECKING:
    from kvstore.archive.place import Place
    from kvstore.client import Applied, Client, KeyChange, KeyValue, Plan
    from kvstore.state_machine.state_machine import StoreMachine


class Consent(NamedTuple):
    """The options that `undo` and `revert` share."""

    yes: bool
    dry_run: bool
    message: str


def _consent(command: Callable[..., None]) -> Callable[..., None]:
    yes = click.option("-y", "--yes", is_flag=True, help="Do not ask.")
    dry_run = click.option("--dry-run", is_flag=True, help="Show the plan, and change nothing.")
    return yes(dry_run(MESSAGE(command)))


@click.command("undo")
@click.argument("revision", type=POSITIVE, metavar="REV")
@click.option("--force", is_flag=True, help="Also take back keys that were changed again since.")
@_consent
@click.pass_context
def undo(ctx: click.Context, /, revision: int, force: bool, **consent: Any) -> None:
    """Take back the change with the revision REV, which `assent log` shows.

    Each key that REV changed gets its earlier value. Keys that were changed again since, and keys of leases,
    are left out and named. The command shows its plan and asks. If it is interrupted, repeat it.

    The undo is a new change, which can be undone in turn.
    """
    with ctx.obj.client() as client:
        with Progress("making a plan"), explained():
            plan = client.history.plan_undo(revision, force=force)
        title = f"undo revision {revision}  {show.when_and_who(plan.stamp)}"
        _carry_out(ctx, client, plan, title, Consent(**consent))


@click.command("revert")
@click.argument("path")
@click.option("--to", "when", type=Moment(), help="A revision, or a time such as 14:05 or '2h ago'.")
@click.option(
    "--from",
    "backup",
    type=BACKUP,
    metavar="FILE",
    help="A backup, or an archive. With --to, a moment in that archive.",
)
@PREFIX
@_consent
@click.pass_context
def revert(
    ctx: click.Context,
    /,
    path: str,
    when: int | datetime | None,
    backup: Path | str | None,
    prefix: bool,
    **consent: Any,
) -> None:
    """Make PATH and the keys below it equal to what they were earlier, or to what they are in a backup.

    This takes back all later changes, and deletes newer keys. The command shows its plan, with who changed
    each key last, and asks. Keys of leases are left out and named. If the command is interrupted, repeat it.

    Example: assent revert /app --to '2h ago'
    """
    place = None if backup is None else archive_at(backup)
    if place is None and (when is None) == (backup is None):
        raise click.UsageError("give either --to WHEN or --from FILE")
    if not path:  # an unset variable in a script would revert the whole store
        raise exit_codes.BadKey("bad key: the path is empty. For the root, write /")
    with ctx.obj.client() as client:
        with explained():
            root, match = keys_of(client, path, prefix)
        if backup is not None:
            machine, goal = _backup_in(backup) if place is None else _moment_in(place, when)
        with Progress("making a plan"), explained():
            if backup is not None:
                plan = client.history.plan_restore(root, _records_in(machine, root, prefix), match=match)
            else:
                assert when is not None
                plan = client.history.plan_revert(root, when, match=match)
                then = f", as of {format_time(when)}" if isinstance(when, datetime) else ""
                goal = f"revision {plan.revision}{then}"
        _carry_out(ctx, client, plan, f"revert {os.fsdecode(root)} to {goal}", Consent(**consent))


def _moment_in(place: Place, when: int | datetime | None) -> tuple[StoreMachine, str]:
    from kvstore.archive.restore import store_at

    with replaying(place) as (replay, _):
        rebuilt = store_at(replay, when)
    for damage in replay.damages.values():
        output.say(f"assent: {damage}")
    return rebuilt.machine, f"{rebuilt.mark} in the archive {place.address}"


def _backup_in(backup: Path | str) -> tuple[StoreMachine, str]:
    from kvstore.backup.backup_file import USE_ANOTHER, reading
    from kvstore.backup.restorable_check import restored_in_memory
    from kvstore.cli.admin.unpack import unpacked

    with Progress("reading the backup"), unpacked(backup) as plain, reading(plain) as reader:
        return restored_in_memory(reader, plain, remedy=USE_ANOTHER), f"the backup {backup}"


def _records_in(machine: StoreMachine, root: bytes, is_prefix: bool) -> list[KeyValue]:
    from kvstore.client.results import decode_range

    records: list[KeyValue] = []
    start, end = prefix_range(root)
    while True:
        [answer] = machine.query([range_body(start, end)])
        page = decode_range(split_results(answer, 1)[0])
        records += [item for item in page.items if is_prefix or is_at_or_below(item.key, normal_path(root))]
        if not page.more:
            break
        start = page.items[-1].key + b"\0"
    if not records:  # more likely the wrong file than the wish to delete everything
        raise exit_codes.KeyNotFound(f"the backup has nothing below {os.fsdecode(root)}; nothing was changed")
    return records


def _carry_out(ctx: click.Context, client: Client, plan: Plan, title: str, consent: Consent) -> None:
    invocation: Invocation = ctx.obj
    is_json = invocation.write_out == "json"
    # Values are for who decides. The log of a script that says --yes should not collect secrets.
    values = consent.dry_run or not consent.yes
    if not is_json:
        _write_plan(plan, title, values)
    applied, code = None, exit_codes.OK
    if plan.changes and not consent.dry_run:
        code = exit_codes.OK if consent.yes else _ask(may_ask=not is_json)
        applied = None if code else _apply(client, plan, consent.message)
    late = sorted(set(applied.skipped) - set(plan.skipped)) if applied else []
    if is_json:
        output.write_json(_json(plan, applied, values))
    elif applied is not None:
        for key, reason in late:
            show.write(f"  left out  {escapes.in_one_line(key)}: {reason}, after the plan was made", "yellow")
        show.write(_result(applied))
    output.flush()
    ctx.exit(exit_codes.REFUSED if late else code)


def _ask(*, may_ask: bool) -> int:
    """Returns the exit code if nothing is to be written. Whoever answers must have seen the plan."""
    output.flush()
    if not (may_ask and sys.stdin.isatty() and sys.stdout.isatty()):
        output.say("assent: nothing was changed: add --yes to carry out this plan")
        return exit_codes.USAGE
    if click.confirm("Carry out this plan?", err=True):
        return exit_codes.OK
    output.say("nothing was changed")
    return exit_codes.GENERAL


def _apply(client: Client, plan: Plan, message: str) -> Applied:
    try:
        with Progress("writing"):
            return client.history.apply(plan, message=message or None)
    except AssentError as error:
        for note in getattr(error, "__notes__", ()):
            output.say(f"assent: {note}")
        raise


def _write_plan(plan: Plan, title: str, values: bool) -> None:
    """Groups the keys by their last change, the newest last, so that it stands next to the question."""

    def last(key: bytes) -> str:
        stamp = plan.last_changes.get(key)
        if stamp == plan.stamp:
            return ""
        return f"revision {stamp.revision}  {show.when_and_who(stamp)}" if stamp else "an unknown revision"

    def age(change: KeyChange) -> int:
        stamp = plan.last_changes.get(change.key)
        return stamp.revision if stamp else 0

    show.write(title, "yellow")
    if plan.stamp and plan.stamp.message:
        show.write(f"  message: {plan.stamp.message}")
    by_age = sorted(plan.changes, key=lambda change: (bool(last(change.key)), age(change)))
    for heading, changes in groupby(by_age, lambda change: last(change.key)):
        if heading:
            show.write(f"last changed in {heading}", "yellow")
        for change in changes:
            show.write_change(change, values=values, is_planned=True)
    for key, reason in plan.skipped:
        who = f", in {last(key)}" if reason == CHANGED_SINCE and last(key) else ""
        show.write(f"  left out  {escapes.in_one_line(key)}: {reason}{who}", "yellow")
    if plan.unseen:
        unseen = output.counted(plan.unseen, "more key")
        show.write(f"  left out  {unseen}, which you may not read, or the history no longer has", "yellow")
    left_out = len(plan.skipped) + plan.unseen
    total = f"plan: {show.summary(plan.changes, is_planned=True)}" if plan.changes else "nothing to change"
    hint = any(reason == CHANGED_SINCE for _, reason in plan.skipped)
    show.write(
        total + f"; {left_out} left out" * bool(left_out) + " (--force takes changed keys, too)" * hint
    )


def _result(applied: Applied) -> str:
    if not applied.revisions:
        return "nothing was changed"
    numbers = ", ".join(map(str, applied.revisions))
    where = f"revision{'s' * (len(applied.revisions) > 1)} {numbers}"
    return f"done: {output.counted(len(applied.done), 'key')} in {where}"


def _json(plan: Plan, applied: Applied | None, values: bool) -> dict[str, object]:
    def last(key: bytes) -> dict[str, object]:
        return {"last_change": show.stamp_json(plan.last_changes.get(key))}

    skipped = (applied or plan).skipped
    return {
        "changes": [show.change_json(each, values=values) | last(each.key) for each in plan.changes],
        "skipped": [{"key": output.json_bytes(key), "reason": why} | last(key) for key, why in skipped],
        "unseen": plan.unseen,
        "done": [output.json_bytes(key) for key in applied.done] if applied else [],
        "revisions": applied.revisions if applied else [],
    }
