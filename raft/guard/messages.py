"""What the guard's applier tells its replication actor. All are handed over, so they have no tags."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass


@dataclass(slots=True)
class SnapshotWish:
    """Whether the schedule may take a snapshot now, and whether a long replay calls for one."""

    is_allowed: bool
    is_wanted: bool
    confirmed_index: int  # a quorum has had the same state here, so no earlier snapshot is needed


@dataclass(slots=True)
class DropSkipped:
    """The state from a former snapshot is right, so the snapshots that the start passed over can go."""

    then: Callable[[], None]  # called once they are gone
