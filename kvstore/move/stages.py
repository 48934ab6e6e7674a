"""How far a move has come, as the mark of an import or export tells it. That decides whose the leases are.

Knows two sides. Until a last run has finished, clients renew their leases in the source, so one that is
missing in the target has run out, and is granted again. Afterwards they do so in the target, where a lease
that has ended must stay so. The stage of a finished move is a fingerprint of the target's leases.
"""

import hashlib
from collections.abc import Iterable
from typing import Final

from kvstore.backup.misfits import lease_name
from kvstore.move.mirror import Side, is_parking

PREPARED: Final = "prepared"  # no run has granted leases
COPYING: Final = "copying"  # a last run has begun, and has not found the stores equal
LEASES_ENDED: Final = "ended"  # finished, and without leases that the source had: equals no fingerprint
_SHOWN: Final = 3  # leases in a message


def fingerprint(ordered: object) -> str:
    return hashlib.sha256(repr(ordered).encode()).hexdigest()[:16]


def finished(target: Side) -> str:
    return fingerprint(sorted(lease for lease in target.leases() if not is_parking(lease)))


def is_finished(stage: str) -> bool:
    return stage not in (PREPARED, COPYING)


def of_last_run(stage: str, source: Side, target: Side) -> str:
    """A run that has no lease to grant does not open a finished move again."""
    return stage if is_finished(stage) and source.leases() <= target.leases() else COPYING


def ended_since(stage: str, source: Side, target: Side) -> set[int]:
    """Returns the leases that a run would grant, if they may have ended in the target of a finished move."""
    if not is_finished(stage) or stage == finished(target):
        return set()
    return source.leases() - target.leases()


def some_leases(leases: Iterable[int]) -> str:
    return ", ".join(map(lease_name, sorted(leases)[:_SHOWN]))
