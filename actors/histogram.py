"""Counts how long things took, in buckets of doubling size. Knows neither a clock nor what is measured."""

from bisect import bisect_left
from collections import deque

MIN_SECONDS = 0.0001
BUCKETS = 16
# The upper bound of each bucket. One more bucket counts everything above the last bound.
BOUNDS_SECONDS: tuple[float, ...] = tuple(MIN_SECONDS * 2**number for number in range(BUCKETS))
RECENT_SECONDS = 120
_STEP_SECONDS = 10  # observations are forgotten in steps, so up to this much too early


class Histogram:
    """Owned by the code that measures. One observation takes about 0.2 µs, so make one for a turn, not for
    each command in it."""

    __slots__ = ("counts", "sum_seconds")

    def __init__(self) -> None:
        self.counts = [0] * (BUCKETS + 1)
        self.sum_seconds = 0.0

    def observe(self, seconds: float) -> None:
        self.counts[bisect_left(BOUNDS_SECONDS, seconds)] += 1
        self.sum_seconds += seconds

    def numbers(self) -> list[float]:
        """Returns the counts and then the sum, as METRICS sends them."""
        return [*self.counts, self.sum_seconds]


class RecentHistogram(Histogram):
    """Also tells of the last RECENT_SECONDS alone, in which a long good past hides nothing."""

    __slots__ = ("_next_step_at", "_steps")

    def __init__(self) -> None:
        super().__init__()
        # When each step began, and the counts before it.
        self._steps: deque[tuple[float, list[int]]] = deque(maxlen=RECENT_SECONDS // _STEP_SECONDS + 1)
        self._next_step_at = float("-inf")

    def observe_span(self, began_at: float, now: float) -> None:
        if now >= self._next_step_at:
            self._next_step_at = now + _STEP_SECONDS
            self._steps.append((now, self.counts.copy()))
        self.observe(now - began_at)

    def recent_milliseconds(self, now: float) -> float:
        """Estimates the 99th percentile as Prometheus would. Returns 0 if nothing was observed lately."""
        before = next((counts for at, counts in self._steps if now - at <= RECENT_SECONDS), self.counts)
        counts = [count - earlier for count, earlier in zip(self.counts, before, strict=True)]
        wanted = 0.99 * sum(counts)
        if not wanted:
            return 0.0
        for least, most, count in zip((0.0, *BOUNDS_SECONDS), BOUNDS_SECONDS, counts, strict=False):
            if wanted <= count:
                return round(1000 * (least + (most - least) * wanted / count), 3)
            wanted -= count
        return round(1000 * BOUNDS_SECONDS[-1], 3)
