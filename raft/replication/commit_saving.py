"""Stores the commit index when no other write does, so that a restarted node knows what it had applied.

The next entries take the commit index to the disk at no cost. Only the last commit before a pause needs a
write of its own. May know the core, the storage, and the time as it is passed in.
"""

from collections.abc import Callable
from math import inf
from typing import Final

from raft.core import Core
from raft.core.entries import Index
from raft.storage import BaseStorage

SAVE_SECONDS: Final = 1.0  # after a commit; longer than the pause between two ticks of leases


class CommitSaving:
    """Owned by one replication actor."""

    __slots__ = ("_core", "_index", "_storage", "due_at")

    def __init__(self, core: Core, storage: BaseStorage) -> None:
        self._core = core
        self._storage = storage
        self._index: Index = core.commit_index  # is to be on the disk by `due_at`
        self.due_at = inf  # when save() is to be called; inf while nothing waits

    def look(self, now: Callable[[], float]) -> None:
        """To be called at the end of each turn."""
        core = self._core
        if self.due_at != inf:
            if core.saved_commit_index < self._index:
                return
            self.due_at = inf
        if core.commit_index > self._index and core.commit_index > core.saved_commit_index:
            self._index, self.due_at = core.commit_index, now() + SAVE_SECONDS

    def save_if_due(self, now: float) -> None:
        """To be called at `due_at`. Entries of this turn may have taken the index to the disk already."""
        self.look(lambda: now)
        if now >= self.due_at:
            self.save()

    def save(self) -> None:
        self.due_at = inf
        if (hard_state := self._core.take_commit()) is not None:
            self._storage.append(hard_state, None)
            self._storage.sync()
            self._storage.follow_up()
