"""Lets a loop wait a little for room in a queue to a client. Knows the clock, and nothing of sockets.

One turn may send more than a queue holds before the I/O thread has run, however fast the client reads. But a
client that reads slowly must not hold the loop up. So all waits of a port draw on one token bucket, whose
tokens are seconds. In the long run, they take at most _SHARE of the time.
"""

import time
from collections.abc import Iterator
from typing import Final

_MOST_SECONDS: Final = 0.1  # at a stretch
_MOST_FOR_ONE_SECONDS: Final = 0.05  # so that a queue that stays full leaves time for the next one
_SHARE: Final = 0.1  # of the time, in the long run
_PAUSE_SECONDS: Final = 0.0002


class SendWaitBudget:
    """Owned by one port."""

    def __init__(self) -> None:
        self._left_seconds = _MOST_SECONDS
        self._counted_at = time.monotonic()

    def pauses(self) -> Iterator[None]:
        """Yields after each short sleep, for another attempt, as long as there is time left."""
        now = time.monotonic()
        self._left_seconds = min(_MOST_SECONDS, self._left_seconds + _SHARE * (now - self._counted_at))
        self._counted_at, ends_at = now, now + min(self._left_seconds, _MOST_FOR_ONE_SECONDS)
        while now + _PAUSE_SECONDS < ends_at:
            time.sleep(_PAUSE_SECONDS)
            before, now = now, time.monotonic()
            self._left_seconds -= now - before
            yield
