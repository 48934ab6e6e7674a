"""The pauses of a crowd of watches, during which its events gather.

A pause begins when the whole fan-out is over. If each watch counted from its own message, a long fan-out
would use up the pause, and leave the proxy no time for the writes that are to fill the next message.
"""

import asyncio
from time import monotonic
from typing import Final

from kvstore.etcd.feeds import Feed

MAX_SECONDS: Final = 1.0  # up to which a pause follows the duration of its fan-out
# A burst ends the pause long before the queues overflow, after which each watch would read the history.
ENOUGH_BYTES: Final = 64 << 10
LOOK_SECONDS: Final = 0.1


class Pause:
    """Shared by the watches that have sent alike in one iteration of the event loop."""

    def __init__(self, least_seconds: float, stretch: int) -> None:
        self.is_over = False
        self._least_seconds = least_seconds
        self._stretch = stretch
        self._sent_at = monotonic()
        self._waiters: dict[asyncio.Future[None], Feed] = {}
        self._loop = asyncio.get_running_loop()

    def waiter(self, feed: Feed) -> asyncio.Future[None]:
        """Returns a future for the end of the pause. Its owner may end it sooner."""
        waiter: asyncio.Future[None] = self._loop.create_future()
        self._waiters[waiter] = feed
        return waiter

    def begin(self) -> None:
        stretched = min(self._stretch * (monotonic() - self._sent_at), MAX_SECONDS)
        self._loop.call_later(max(self._least_seconds, stretched), self._end)
        self._look()

    def _look(self) -> None:
        if not self.is_over:
            self._wake([each for each, feed in self._waiters.items() if feed.waiting_bytes >= ENOUGH_BYTES])
            self._loop.call_later(LOOK_SECONDS, self._look)

    def _end(self) -> None:
        self.is_over = True
        self._wake([*self._waiters])

    def _wake(self, waiters: list[asyncio.Future[None]]) -> None:
        for waiter in waiters:
            del self._waiters[waiter]
            if not waiter.done():
                waiter.set_result(None)


class Pauses:
    """Owned by the proxy."""

    def __init__(self) -> None:
        self._open: dict[tuple[float, int], Pause] = {}

    def join(self, least_seconds: float, stretch: int) -> Pause:
        """Returns the pause of a watch that has just sent. It is to last `stretch` fan-outs."""
        terms = least_seconds, stretch
        if terms not in self._open:
            self._open[terms] = Pause(*terms)
            asyncio.get_running_loop().call_soon(self._close, terms)
        return self._open[terms]

    def _close(self, terms: tuple[float, int]) -> None:
        # The connections write in this iteration, so the fan-out is over in the next one.
        asyncio.get_running_loop().call_soon(self._open.pop(terms).begin)
