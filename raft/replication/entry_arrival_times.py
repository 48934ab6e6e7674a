"""Remembers when entries came into this node's log, by its own clock, until they are applied.

On any node, an entry arrives after it was proposed. So a state machine that measures time gets a lower bound
on the time that has passed. Pure: time is passed in.
"""

from collections import deque
from typing import Final

from raft.core.entries import Index
from raft.state_machine import Moment

# While this many moments are kept, new entries are merged with the last batch, which counts as arriving now.
MAX_MOMENTS: Final = 1024


class ArrivalTimes:
    """Owned by one replication actor."""

    def __init__(self, last_index: Index, now_seconds: float) -> None:
        """The entries that are in the log at the start have no known arrival time. They count as new."""
        self._ends: deque[Moment] = deque([(last_index, now_seconds)])  # one for each batch that came
        self._told_index: Index = 0  # take() has returned the moments up to here

    def add(self, first_index: Index, last_index: Index, now_seconds: float) -> None:
        """These entries came, and replace all that the log had from `first_index` on."""
        ends = self._ends
        while ends and ends[-1][0] >= first_index:
            _, since = ends.pop()
            if (ends[-1][0] if ends else self._told_index) < first_index - 1:
                ends.append((first_index - 1, since))  # the first entries of that batch stay
        if len(ends) >= MAX_MOMENTS:
            ends.pop()
        ends.append((last_index, now_seconds))

    def take(self, index: Index) -> list[Moment]:
        """When the entries up to `index` came, in log order. Each call must ask for a later index."""
        ends, self._told_index = self._ends, index
        if ends[0][0] == index:
            return [ends.popleft()]  # the usual case: entries are committed in the batches in which they came
        moments: list[Moment] = []
        while ends[0][0] < index:
            moments.append(ends.popleft())
        moments.append(ends.popleft() if ends[0][0] == index else (index, ends[0][1]))
        return moments
