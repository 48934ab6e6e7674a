"""Chooses the snapshot from which a replica starts, since a faulty program may have written the newest.

It is unknown when the state went wrong, and an older snapshot may be followed by commands that only an older
program runs correctly. So the snapshots are tried in turn, back to the last that a quorum confirmed. No
snapshot is deleted before the check after a start (the probation) has accepted another. The journal stores
the choice for the next start.
"""

from raft.core.entries import Index
from raft.guard.journal import Journal


class StartingPoint:
    """The snapshot that was loaded (`index`), and the alternatives to it.

    `starts` are the indexes of the snapshots from which the log can be replayed, oldest first. 0 stands for
    the initial state.
    """

    def __init__(self, journal: Journal, starts: list[Index], index: Index) -> None:
        self._journal, self.index = journal, index
        confirmed = [each for each in starts if each <= journal.confirmed_index]
        self.choices = starts[len(confirmed) - 1 :] if confirmed else starts
        self.is_former = any(each > index for each in starts)
        self._newest_index = max(starts, default=0)

    def choose_next(self) -> bool:
        """Makes the next start use the previous snapshot, or the newest after the oldest has been tried.

        Returns False if there is no other snapshot.
        """
        if len(self.choices) < 2 and not self.is_former:
            return False
        # An index after the newest snapshot skips none, as 0 does. But only with it does a refusal last.
        none_index = self._newest_index + 1 if self._journal.has_yielded else 0
        self._journal.skip_from(self.index if self.choices[0] < self.index else none_index)
        return True
