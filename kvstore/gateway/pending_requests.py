"""Client frames that wait for answers, each known by its ticket, and batches of requests for other actors.

Bookkeeping only: knows neither what a body says nor which actor answers it.
"""

from __future__ import annotations

from dataclasses import dataclass
from itertools import count
from typing import Final

MAX_REQUESTS: Final = 65_536
MAX_BYTES: Final = 64 << 20

# The gateway's own requests to replication, for which no client waits. The tickets of clients begin at 1.
STORAGE_IDS_TICKET: Final = 0  # a leader writes the members' storage ids into the configuration
HANDOVER_TICKET: Final = -1  # a leader that was told to stop transfers its leadership


@dataclass(slots=True)
class PendingFrame:
    """One client frame with requests that are not answered yet. They are answered in order."""

    connection: bytes
    first_request_id: int
    count: int
    remaining: int  # 0 < remaining <= count: the last ones are unanswered
    size_bytes: int
    expires_at: float
    is_write: bool
    kind: int = 0  # of the request
    arrived_at: float = 0.0


class PendingFrames:
    """All frames that are not answered yet. Owned by one gateway, which calls `has_room_for` before `add`."""

    __slots__ = ("_by_ticket", "_size_bytes", "_tickets", "get", "request_count")

    def __init__(self) -> None:
        self._tickets = count(1)
        self._by_ticket: dict[int, PendingFrame] = {}
        self.get = self._by_ticket.get
        self.request_count = 0  # the sum of `count` over all frames
        self._size_bytes = 0  # the sum of `size_bytes` over all frames

    def __bool__(self) -> bool:
        return bool(self._by_ticket)

    def has_room_for(self, frame: PendingFrame) -> bool:
        return (
            self.request_count + frame.count <= MAX_REQUESTS
            and self._size_bytes + frame.size_bytes <= MAX_BYTES
        )

    def take_ticket(self) -> int:
        """Returns a ticket for a request of the gateway itself."""
        return next(self._tickets)

    def add(self, frame: PendingFrame) -> int:
        """Returns the frame's ticket."""
        ticket = next(self._tickets)
        self._by_ticket[ticket] = frame
        self.request_count += frame.count
        self._size_bytes += frame.size_bytes
        return ticket

    def remove(self, ticket: int) -> PendingFrame | None:
        """Returns the frame, or None if it was removed before."""
        frame = self._by_ticket.pop(ticket, None)
        if frame is not None:
            self.request_count -= frame.count
            self._size_bytes -= frame.size_bytes
        return frame

    def all(self) -> list[tuple[int, PendingFrame]]:
        """A copy: the caller may remove frames while it goes through them."""
        return list(self._by_ticket.items())

    def overdue(self, now: float) -> list[int]:
        return [ticket for ticket, frame in self._by_ticket.items() if frame.expires_at <= now]


class Batch:
    """The requests of one turn for one actor: `counts[i]` bodies belong to `tickets[i]`."""

    __slots__ = ("bodies", "counts", "tickets")

    def __init__(self) -> None:
        self.tickets: list[int] = []
        self.counts: list[int] = []
        self.bodies: list[bytes] = []

    def add(self, ticket: int, bodies: list[bytes]) -> None:
        self.tickets.append(ticket)
        self.counts.append(len(bodies))
        self.bodies.extend(bodies)

    def extend(self, other: Batch) -> None:
        self.tickets.extend(other.tickets)
        self.counts.extend(other.counts)
        self.bodies.extend(other.bodies)
