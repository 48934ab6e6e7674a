"""Finds the gateway's tickets that committed or lost log entries belong to. Knows only indexes and counts."""

from collections import deque


class Tickets:
    """The tickets of a leader's proposals that are not committed. Owned by one replication actor."""

    def __init__(self) -> None:
        # (ticket, index of its first entry here, offset of that within the ticket, count)
        self._open: deque[tuple[int, int, int, int]] = deque()
        # Commands since the start of the node: committed here, and given up while they were on their way.
        self.committed_count = 0
        self.abandoned_count = 0

    def add(self, first_index: int, tickets: list[int], counts: list[int]) -> None:
        for ticket, size in zip(tickets, counts):
            self._open.append((ticket, first_index, 0, size))
            first_index += size

    def take(self, first_index: int, last_index: int) -> list[tuple[int, int, int, int]]:
        """These entries are committed. Returns their tickets as slices (ticket, offset, count, start).

        `start` is the position of the slice within the committed range. If only the first entries of a ticket
        are committed, the others stay, and come in a later slice.
        """
        waiting = self._open
        slices: list[tuple[int, int, int, int]] = []
        while waiting and waiting[0][1] <= last_index:
            ticket, begin, offset, size = waiting.popleft()
            rest = begin + size - 1 - last_index
            if rest > 0:
                size -= rest
                waiting.appendleft((ticket, begin + size, offset + size, rest))
            slices.append((ticket, offset, size, begin - first_index))
            self.committed_count += size
        return slices

    def first(self) -> int | None:
        """The ticket whose entries are committed next."""
        return self._open[0][0] if self._open else None

    def drop_from(self, index: int) -> list[int]:
        """A new leader has overwritten the entries from `index` on. Returns the tickets that lost some."""
        dropped = []
        while self._open and self._open[-1][1] + self._open[-1][3] > index:
            ticket, _, _, size = self._open.pop()
            dropped.append(ticket)
            self.abandoned_count += size
        return dropped[::-1]

    def drop_all(self) -> list[int]:
        """This node no longer leads. Returns all tickets that were left."""
        return self.drop_from(0)
