"""The messages that say why a replica refuses to serve, or serves unchecked, and what to do. Texts only."""

from __future__ import annotations

from pathlib import Path
from typing import Final

from raft.applier.fingerprint_schedule import OUTVOTED
from raft.core.entries import NodeId
from raft.fence_mark import FenceMark
from raft.guard.doubt import Doubt
from raft.guard.probation import Objection

_RENEW: Final = "move its directory aside, start it with joins=True, and call renew() at another replica"


def of_objection(objection: Objection, node_id: NodeId, command: str, journal: Path | None) -> FenceMark:
    at, witnesses, own, theirs, is_of_memory = objection
    what = "the state differs from that" if own != theirs else f"{command} has another outcome than it had"
    if is_of_memory:
        reason = (
            f"{command} had a different amount of memory or stack when it first ran, at index {at}. Restart "
            f"this replica with the program and the limits of that run, or {_RENEW}"
        )
    else:
        where = "before the restart" if node_id in witnesses else f"at {', '.join(sorted(witnesses))}"
        reason = f"{what} {where}, at index {at}. Start the old program, let it answer, and stop it cleanly. "
        if journal is not None:
            who = "each replica that refuses" if own == theirs else "all replicas, if none serves"
            reason += f"To accept the replay, stop {who}, and delete {journal} at each before you start any. "
        reason += "If other replicas serve, you can also restart them cleanly, one by one. "
        reason += f"Then stop this one, {_RENEW}"
    return FenceMark(at, own, theirs, reason)


def of_outvoting(mark: FenceMark) -> FenceMark:
    remedy = f"Start the program that the others have. If this is the same, restart it; or else {_RENEW}"
    return mark._replace(reason=f"{OUTVOTED}. {remedy}")


def of_doubt(doubt: Doubt) -> FenceMark:
    reason = (
        f"{doubt.command} ran out of memory or stack here, but not at {doubt.has_sufficed_at}. Restart this "
        f"replica with as much as that one has, or {_RENEW}"
    )
    return FenceMark(doubt.index, 0, 0, reason)


def of_unchecked(missing: frozenset[str]) -> str:
    return (
        f"this program lacks {', '.join(sorted(missing)[:3])}, so its replay cannot be compared with the "
        "agreed state. If a command has changed too, acknowledged results may have changed"
    )
