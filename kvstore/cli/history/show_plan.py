"""Writes a plan and its result, for people and as JSON."""

from functools import cache
from typing import Final

from kvstore.cli import escapes, output
from kvstore.cli.history import show
from kvstore.client.history_results import lease_note, list_hint
lazy from kvstore.client import Applied, KeyChange, Plan, Stamp

_HINTS: Final = {
    "changed_since": "--force takes changed keys, too",
    "job": "--jobs takes counters and the state of jobs, too, which can repeat or lose numbers and work",
}


def write_plan(plan: Plan, title: str, values: bool, *, has_force: bool = True) -> None:
    """Groups the keys by their last change, the newest last, so that it stands next to the question."""
    pieces = set(plan.pieces)

    @cache
    def told(stamp: Stamp | None) -> str:
        if stamp == plan.stamp or (stamp and stamp.revision in pieces):
            return ""
        return f"revision {stamp.revision}  {show.when_and_who(stamp)}" if stamp else "an unknown revision"

    def last(key: bytes) -> str:
        return told(plan.last_changes.get(key))

    def age(change: KeyChange) -> int:
        stamp = plan.last_changes.get(change.key)
        return stamp.revision if stamp else 0

    show.write(title, "yellow")
    if plan.stamp and plan.stamp.message:
        show.write(f"  message: {plan.stamp.message}")
    if pieces:
        show.write(
            f"  with all {len(pieces)} pieces of its change, in revisions {min(pieces)} to {max(pieces)}"
        )
    by_heading: dict[str, list[KeyChange]] = {"": []}
    for change in sorted(plan.changes, key=age):
        by_heading.setdefault(last(change.key), []).append(change)
    for heading, changes in by_heading.items():
        if heading:
            show.write(f"last changed in {heading}", "yellow")
        show.write_changes(changes, values=values, is_planned=True)
    for each in plan.skipped:
        who = f", in {last(each.key)}" if each.code == "changed_since" and last(each.key) else ""
        show.write(f"  left out  {escapes.in_one_line(each.key)}: {each.reason}{who}", "yellow")
    if plan.unseen:
        unseen = output.counted(plan.unseen, "more key")
        show.write(f"  left out  {unseen}, which you may not read, or the history no longer has", "yellow")
    left_out = len(plan.skipped) + plan.unseen
    total = f"plan: {show.summary(plan.changes, is_planned=True)}" if plan.changes else "nothing to change"
    if left_out:
        total += f"; {left_out} left out"
    codes = {each.code for each in plan.skipped if has_force or each.code != "changed_since"}
    hints = [list_hint(plan), *(hint for code, hint in _HINTS.items() if code in codes)]
    show.write(total + "".join(f" ({hint})" for hint in hints if hint))


def result(applied: Applied) -> str:
    if not applied.revisions:
        return "nothing was changed"
    numbers = ", ".join(map(str, applied.revisions))
    where = f"revision{'s' * (len(applied.revisions) > 1)} {numbers}"
    return f"done: {output.counted(len(applied.done), 'key')} in {where}"


def as_json(plan: Plan, applied: Applied | None, values: bool) -> dict[str, object]:
    def last(key: bytes) -> dict[str, object]:
        return {"last_change": show.stamp_json(plan.last_changes.get(key))}

    def lease(change: KeyChange) -> dict[str, object]:
        return {"lease_note": note} if (note := lease_note(change)) else {}

    skipped = (applied or plan).skipped
    return {
        "changes": [
            show.change_json(each, values=values) | last(each.key) | lease(each) for each in plan.changes
        ],
        "skipped": [
            {"key": output.json_bytes(each.key), "reason": each.reason, "code": each.code} | last(each.key)
            for each in skipped
        ],
        "unseen": plan.unseen,
        **({"pieces": plan.pieces} if plan.pieces else {}),
        **({"warning": plan.warning} if plan.warning else {}),
        **({"hint": hint} if (hint := list_hint(plan)) else {}),
        "done": [output.json_bytes(key) for key in applied.done] if applied else [],
        "revisions": applied.revisions if applied else [],
    }
