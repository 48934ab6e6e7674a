"""Chooses the snapshot from which a replica starts, since a wrong program may have left the newest ones.

Nobody knows when the state went wrong, and an earlier snapshot may be followed by commands that only an
earlier program runs rightly. So they are tried in turn, back to the last confirmed one. None is deleted
before a probation has accepted another. The journal keeps the choice for the next start.
"""

from __future__ import annotations

from raft.core.entries import Index
from raft.guard.journal import Journal


class StartingPoint:
    """`starts` are the snapshots from which the log goes on, oldest first. 0 is the first state."""

    def __init__(self, journal: Journal, starts: list[Index], index: Index) -> None:
        self._journal, self.index = journal, index
        confirmed = [each for each in starts if each <= journal.confirmed_index]
        self.choices = starts[len(confirmed) - 1 :] if confirmed else starts
        self.is_former = any(each > index for each in starts)

    def choose_next(self) -> bool:
        """Chooses the one before this, and after the oldest the newest. False if there is no other."""
        if len(self.choices) < 2 and not self.is_former:
            return False
        self._journal.skip_from(self.index if self.choices[0] < self.index else 0)
        return True
