"""A step of a recipe beside very many jobs, busy workers or other limits, and beside none."""

import asyncio
import statistics
import time
from collections.abc import Awaitable, Callable, Iterator
from functools import partial
from typing import Final

from assentd import AsyncClient, Queue, RateLimit

_AT_ONCE: Final = 100
_TIMES: Final = 300
_HOUR_SECONDS: Final = 3600

Call = Callable[[AsyncClient, str], Awaitable[object]]


async def _put_jobs(client: AsyncClient, name: str, count: int) -> None:
    for left in range(count, 0, -100):
        await Queue(client, name).put(*["job"] * min(left, 100))


async def _take_jobs(client: AsyncClient, name: str, count: int) -> list[object]:
    await _put_jobs(client, name, count)
    queue = Queue(client, name, ttl_seconds=60)
    return await _repeat(lambda _: queue.take(), count)


async def _use_limits(client: AsyncClient, name: str, count: int) -> None:
    await _repeat(lambda number: RateLimit(client, f"{name}/{number}", 10, _HOUR_SECONDS).acquire(), count)


async def _repeat(call: Callable[[int], Awaitable[object]], count: int) -> list[object]:
    results: list[object] = []
    for first in range(0, count, _AT_ONCE):
        results += await asyncio.gather(*map(call, range(first, min(count, first + _AT_ONCE))))
    return results


async def _do_job(client: AsyncClient, name: str) -> None:
    queue = Queue(client, name)
    await queue.put("job")
    await (await queue.take()).done()


async def _take_turn(client: AsyncClient, name: str) -> None:
    await RateLimit(client, f"{name}/{time.monotonic_ns()}", 10, _HOUR_SECONDS).acquire()


# The size of each crowd, what makes it, and the step that is timed.
CROWDS: Final[dict[str, tuple[int, Callable[[AsyncClient, str, int], Awaitable[object]], Call]]] = {
    "waiting jobs": (1_000_000, _put_jobs, _do_job),
    "busy workers": (10_000, _take_jobs, _do_job),
    "limits with different names": (100_000, _use_limits, _take_turn),
}


async def _median_ms(call: Callable[[], Awaitable[object]]) -> float:
    durations = []
    for _ in range(_TIMES):
        began = time.perf_counter()
        await call()
        durations.append(time.perf_counter() - began)
    return 1e3 * statistics.median(durations)


async def _measure(endpoints: list[str], crowd: str, size: int) -> tuple[float, float, float]:
    _, make, step = CROWDS[crowd]
    async with AsyncClient(endpoints, timeout_seconds=60) as client:
        alone_ms, began = await _median_ms(partial(step, client, "/alone")), time.perf_counter()
        kept = await make(client, "/crowd", size)
        per_second = size / (time.perf_counter() - began)
        among_ms = await _median_ms(partial(step, client, "/crowd"))
        del kept
    return per_second, alone_ms, among_ms


def measure(endpoints: list[str], crowd: str, share: float) -> Iterator[str]:
    """Yields the cells of a row. `share` is the part of the crowd's size that is made."""
    size = max(1, round(share * CROWDS[crowd][0]))
    per_second, alone_ms, among_ms = asyncio.run(_measure(endpoints, crowd, size))
    yield from (f"{size} {crowd}", f"{per_second:.0f}", f"{alone_ms:.2f}", f"{among_ms:.2f}")
