"""Readings that cost much, because they pass the names of all keys below a path.

May know: the client's errors, and the meter of reads. All requests share one reading, and the next one waits
in proportion to its cost. So an open page takes a bounded share of the cluster, however large the path is.
The cost is counted, not timed: a wait for a leader costs the cluster nothing.
"""

import asyncio
import time
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Final

from kvstore.client import AssentError, AsyncClient, DeadlineExceeded
from kvstore.http.ui import gaps
from kvstore.http.ui.job_finder import Meter

MAX_PATHS: Final = 8  # whose readings are kept
PACE: Final = 10_000  # names a second, which is a twentieth of what a node can read
WAIT_SECONDS: Final = 1.5  # for a new reading; after that, the former one serves


class SharedReading[Result]:
    """The newest result of `read`. `rest_seconds` tells for how long a result is reused."""

    def __init__(
        self, read: Callable[[], Awaitable[Result]], rest_seconds: Callable[[Result], float]
    ) -> None:
        self._read = read
        self._rest_seconds = rest_seconds
        self._last: tuple[Result, float] | AssentError = DeadlineExceeded(
            "this is still being read: the path has many keys, no leader answers, or the user is over a limit"
        )
        self._reading: asyncio.Task[None] | None = None
        self._rests_until = 0.0  # by the monotonic clock, like the time in `_last`

    async def result(self) -> tuple[Result, gaps.Gap | None]:
        """Raises the error of the last reading."""
        if (self._reading is None or self._reading.done()) and time.monotonic() >= self._rests_until:
            self._reading = asyncio.create_task(self._renew())
        assert self._reading is not None, "a reading rests before its first time"
        is_done, _ = await asyncio.wait([self._reading], timeout=WAIT_SECONDS)
        if isinstance(self._last, AssentError):
            raise self._last.with_traceback(None)
        result, read_at = self._last
        age_seconds = time.monotonic() - read_at
        if is_done:
            return result, gaps.aged(age_seconds)
        return result, gaps.stale(
            f"this was read {age_seconds:.0f} s ago, and a new reading has not ended yet"
        )

    async def _renew(self) -> None:
        began_at = time.monotonic()
        try:
            result = await self._read()
        except AssentError as error:
            self._last = error
        else:
            self._last = result, began_at
            self._rests_until = time.monotonic() + self._rest_seconds(result)


class SharedReadings[Result]:
    """A reading for each of the paths that were asked for last."""

    def __init__(self, client: AsyncClient, read: Callable[[bytes, Meter], Awaitable[Result]]) -> None:
        self._client = client
        self._read = read
        self._by_path: dict[bytes, SharedReading[tuple[Result, int]]] = {}  # the latest is last

    async def result(self, path: bytes) -> tuple[Result, gaps.Gap | None]:
        known = self._by_path.pop(path, None)
        self._by_path[path] = known or SharedReading(partial(self._metered, path), lambda it: it[1] / PACE)
        if len(self._by_path) > MAX_PATHS:
            del self._by_path[next(iter(self._by_path))]
        (result, _), gap = await self._by_path[path].result()
        return result, gap

    async def _metered(self, path: bytes) -> tuple[Result, int]:
        meter = Meter(self._client)
        return await self._read(path, meter), meter.names

    def forget(self) -> None:
        """Is called after a change, which its author must see at once."""
        self._by_path.clear()
