"""Holds a user to the rates that an operator has allowed: requests and bytes a second, at this node.

This is a token bucket in the form of the generic cell rate algorithm (GCRA). It keeps no tokens, but the time
at which all that was let in is paid for. So it needs no timer, and can tell when a request that has to wait
is due.

No request is due while that time is more than BURST_SECONDS ahead. The size of an answer is known only when
it is sent, so a large one delays the next requests. Pure: the time is passed in.
"""

from collections import deque
from collections.abc import Iterator
from typing import Final

from kvstore.protocol.limits import Bound

BURST_SECONDS: Final = 1.000_001  # rounding must not cost a limit of one request a second its only one
STEP_SECONDS: Final = 0.05  # requests that are due within this time go on together


class RateLimiter:
    """Of one user. Owned by its tenant."""

    __slots__ = ("_byte_rate", "_bytes_at", "_request_rate", "_requests_at", "held", "rates")

    def __init__(self, requests_per_second: int, bytes_per_second: int) -> None:
        """A rate of 0 is no limit."""
        self.rates = requests_per_second, bytes_per_second
        self._request_rate = requests_per_second or float("inf")
        self._byte_rate = bytes_per_second or float("inf")
        self._requests_at = self._bytes_at = float("-inf")  # when all that was let in is paid for
        self.held: deque[tuple[float, int, list[bytes]]] = deque()  # writes: when due, ticket and bodies

    def steps(self, bodies: list[bytes], now: float, latest: float) -> Iterator[tuple[float, int]]:
        """Lets in the bodies that are due by `latest`. Yields when some of them are due, and how many."""
        self._requests_at, self._bytes_at = max(self._requests_at, now), max(self._bytes_at, now)
        step_at, count = now, 0
        for body in bodies:
            due_at = max(self._requests_at + 1 / self._request_rate, self._bytes_at) - BURST_SECONDS
            if due_at > max(now, latest):
                break
            if due_at > step_at:
                if count:
                    yield step_at, count
                step_at, count = min(due_at + STEP_SECONDS, latest), 0
            count += 1
            self._requests_at += 1 / self._request_rate
            self._bytes_at += len(body) / self._byte_rate
        if count:
            yield step_at, count

    def note_answer(self, size_bytes: int, now: float) -> None:
        self._bytes_at = max(self._bytes_at, now) + size_bytes / self._byte_rate

    def bound(self, user: str) -> Bound:
        """Returns the limit that holds the user back."""
        is_ahead = self._bytes_at > self._requests_at + 1 / self._request_rate
        is_bytes = is_ahead if all(self.rates) else not self.rates[0]
        rate = self.rates[is_bytes]
        return Bound("user_bytes" if is_bytes else "user_requests", user, rate, rate, user, rate)
