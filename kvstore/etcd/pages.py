"""Lets only as many pages of ranges and of history be read at a time as the memory has room for.

The first page of a range goes before later ones, so a short list passes the long ones. But only a few pass in
a row, or clients that poll would starve the long ones. Among later pages, the range that began first goes
first, so that one long list ends after the other and not all at the deadline.
"""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from heapq import heappop, heappush
from itertools import count
from typing import Final

from kvstore.client.engine.watching.history_requests import HISTORY_BYTES
from kvstore.etcd.errors import NO_MEMORY, Refusal
from kvstore.process.headroom import COPIES, NODE_FLOOR_BYTES, Headroom

# All pages but one must leave this much free, so that the node still sends that one.
FLOOR_BYTES: Final = NODE_FLOOR_BYTES + (8 << 20)
PLENTY_BYTES: Final = 128 << 20  # with less free memory, nothing is kept that can be read again
# Below PLENTY_BYTES, this caps all answers together, so that they do not use up the node's reserve.
SCARCE_ANSWER_BYTES: Final = 16 << 20
HISTORY_PAGE_BYTES: Final = 4 * HISTORY_BYTES  # it ends with a whole revision, and is copied more often
MAX_WAIT_SECONDS: Final = 60.0  # for one page, if the client set no deadline
MAX_PASSES: Final = 4  # first pages in a row, while a later one waits

_Heap = list[tuple[float, int, int, asyncio.Future[None]]]


class Pages:
    """Owned by the proxy, which calls admit() now and then."""

    def __init__(self, headroom: Headroom, unread_bytes: Callable[[], int]) -> None:
        self._headroom = headroom
        self._unread_bytes = unread_bytes
        self._reading_bytes = 0  # what the pages that are being read are expected to have
        self._first: _Heap = []  # the pages that wait
        self._later: _Heap = []
        self._passes = 0
        self._numbers = count()

    @asynccontextmanager
    async def room(self, size_bytes: int, since: float, timeout_seconds: float | None) -> AsyncIterator[None]:
        """Raises Refusal at the deadline. `since` is when the range began, or 0 for its first page."""
        if self._first or self._later or not self._has_room(size_bytes):
            await self._wait(size_bytes, since, timeout_seconds or MAX_WAIT_SECONDS)
        else:
            self._reading_bytes += size_bytes
        try:
            yield
        finally:
            self._end(size_bytes)

    def admit(self) -> None:
        while waiting := (self._passes < MAX_PASSES and self._first) or self._later or self._first:
            *_, size_bytes, turn = waiting[0]
            if not turn.done():
                if not self._has_room(size_bytes):
                    return
                self._reading_bytes += size_bytes
                self._passes = self._passes + 1 if waiting is self._first and self._later else 0
                turn.set_result(None)
            heappop(waiting)

    async def _wait(self, size_bytes: int, since: float, seconds: float) -> None:
        turn = asyncio.get_running_loop().create_future()
        heappush(self._later if since else self._first, (since, next(self._numbers), size_bytes, turn))
        self.admit()
        try:
            async with asyncio.timeout(seconds):
                await turn
        except (TimeoutError, asyncio.CancelledError) as error:
            if not turn.cancelled():
                self._end(size_bytes)
            if isinstance(error, TimeoutError):
                raise Refusal(*NO_MEMORY) from None
            raise

    def _end(self, size_bytes: int) -> None:
        self._reading_bytes -= size_bytes
        if self._first or self._later:  # not at once: the range of this page asks for its next one first
            asyncio.get_running_loop().call_later(0.001, self.admit)

    def has_room_for_history(self, pages_under_way: int) -> bool:
        """For a page that a watch reads to catch up."""
        return self._fits(HISTORY_PAGE_BYTES, HISTORY_PAGE_BYTES * pages_under_way)

    def _has_room(self, size_bytes: int) -> bool:
        return self._fits(size_bytes, self._reading_bytes)

    def _fits(self, size_bytes: int, under_way_bytes: int) -> bool:
        wanted_bytes = COPIES * (under_way_bytes + size_bytes)
        if self._headroom.has(PLENTY_BYTES + wanted_bytes):
            return True
        if self._unread_bytes() + under_way_bytes >= SCARCE_ANSWER_BYTES:
            return False
        if (
            not under_way_bytes
        ):  # what the node keeps of the last page counts as used, and serves the next one
            return self._headroom.admits(size_bytes, NODE_FLOOR_BYTES)
        return self._headroom.has(FLOOR_BYTES + wanted_bytes) and self._headroom.admits(size_bytes)
