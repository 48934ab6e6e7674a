"""Reads that wait until their read index is applied here (dissertation 6.4, step 4).

Knows indexes and the time. The reads with the lowest index come first, so a turn looks at no more reads than
it answers.
"""

from collections.abc import Callable
from heapq import heapify, heappop, heappush
from itertools import count
from typing import Final

from raft.actor_messages import ReadReady
from raft.core.entries import Index

# The read index comes from the leader at once, but the entries up to it may take long to arrive. After this
# time no client waits for the answer: it has asked another node.
LONGEST_WAIT_SECONDS: Final = 60.0
LOOK_SECONDS: Final = 1.0  # between two searches for such reads


class WaitingReads:
    """A heap of reads by their index. Owned by one applier."""

    __slots__ = ("_heap", "_look_at", "_now", "_numbers")

    def __init__(self, now: Callable[[], float]) -> None:
        self._now = now
        self._heap: list[tuple[Index, int, float, ReadReady]] = []  # index, order, end of its wait
        self._numbers = count()
        self._look_at = 0.0

    def __bool__(self) -> bool:
        return bool(self._heap)

    def add(self, read: ReadReady) -> None:
        until = self._now() + LONGEST_WAIT_SECONDS
        heappush(self._heap, (read.read_index, next(self._numbers), until, read))

    def has_ready(self, applied_index: Index) -> bool:
        return bool(self._heap) and self._heap[0][0] <= applied_index

    def take(self) -> ReadReady:
        """Returns the read with the lowest index."""
        return heappop(self._heap)[-1]

    def take_overdue(self) -> list[int]:
        """Drops reads that have waited too long, and returns their tickets. Looks only once a second."""
        now = self._now()
        if now < self._look_at:
            return []
        self._look_at = now + LOOK_SECONDS
        overdue = [read for _, _, until, read in self._heap if until <= now]
        if overdue:
            self._heap = [waiting for waiting in self._heap if waiting[2] > now]
            heapify(self._heap)
        return [ticket for read in overdue for ticket in read.tickets]

    def clear(self) -> None:
        self._heap.clear()
