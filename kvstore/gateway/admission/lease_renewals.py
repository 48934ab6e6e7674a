"""Combines lease renewals that arrive within a short time into one batch of proposals.

Each renewal alone would cost a log entry, a sync and a round of messages. A renewal in the background can
wait, and says so with a first id of 0. The first one is proposed at once. Those that arrive within
GATHER_SECONDS after it are proposed together at the end of that time, or with the next write or other
renewal. Knows only the first bytes of a renewal's body.

This is coalescing, in the manner of Nagle's algorithm. No renewal is held for longer than GATHER_SECONDS.
"""

import re
from typing import Final

from kvstore.base.codes import LEASE_KEEPALIVE, TAG_BYTES, USER_TAG
from kvstore.gateway.pending_requests import Batch

GATHER_SECONDS: Final = 0.1

# The head of a short or a longer msgpack array, then session 0, sequence 0, acknowledged_below 0, operation.
_RENEWAL: Final = re.compile(
    rb"(?:%b.{%d})?(?:[\x90-\x9f]|\xdc..)\0\0\0%b"
    % (re.escape(USER_TAG), TAG_BYTES - len(USER_TAG), re.escape(bytes([LEASE_KEEPALIVE]))),
    re.DOTALL,
)
_UNIT_BYTES: Final = 128


def is_renewal(bodies: list[bytes]) -> bool:
    """True for a frame with one renewal and nothing else. The state machine checks its arguments."""
    return len(bodies) == 1 and _RENEWAL.match(bodies[0]) is not None


def _can_wait(renewal: bytes) -> bool:
    head = _RENEWAL.match(renewal)
    return head is not None and renewal.startswith(b"\0", head.end())


def units_of(renewal: bytes) -> int:
    """A renewal of many leases, as a proxy gathers them, counts as several."""
    return 1 + len(renewal) // _UNIT_BYTES


class LeaseRenewals:
    """Owned by one gateway. Its pending frames include the held renewals, and so bound them."""

    def __init__(self) -> None:
        self.held = Batch()
        self._propose_at = 0.0  # earlier only together with another write

    def __bool__(self) -> bool:
        return bool(self.held.tickets)

    def add(self, ticket: int, renewals: list[bytes]) -> None:
        self.held.add(ticket, renewals)
        if not all(map(_can_wait, renewals)):
            self._propose_at = 0.0  # at the end of this turn

    def due_at(self) -> float | None:
        """When to propose the held renewals; None if there are none."""
        return self._propose_at if self.held.tickets else None

    def is_due(self, now: float) -> bool:
        return bool(self.held.tickets) and now >= self._propose_at

    def move_to(self, writes: Batch, now: float) -> None:
        """Appends the held renewals to `writes`, to be proposed with them."""
        if self.held.tickets:
            held, self.held = self.held, Batch()
            self._propose_at = now + GATHER_SECONDS
            writes.extend(held)
