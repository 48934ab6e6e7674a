"""How fast a cluster answers, from the counters and histograms of two answers to METRICS. Pure."""

from collections import deque
from collections.abc import Iterable, Sequence
from itertools import zip_longest
from typing import Any, Final

from kvstore.health.quantiles import quantile
from kvstore.http.monitor.observation_types import Second, SeenNode

KEPT_SECONDS: Final = 3600
MAX_GAP_SECONDS: Final = 15  # between two answers; the rates during a longer gap stay unknown


WRITES: Final = ("write",)
READS: Final = ("read", "stale_read")


class Rates:
    """Requests by second. Owned by the observer."""

    def __init__(self) -> None:
        self.seconds: list[Second] = []  # in order

    def note(self, steps: Iterable[tuple[SeenNode, SeenNode]], now: float) -> None:
        """Records the rates between the last two answers of each node that gave both. They apply to all
        seconds since the last call."""
        rates = {WRITES: 0.0, READS: 0.0}
        times: dict[tuple[str, ...], list[float]] = {WRITES: [], READS: []}
        refused, is_known = 0.0, False
        for before, after in steps:
            elapsed_seconds = after.answered_at - before.answered_at
            is_told = "client_requests_total" in before.metrics
            if not is_told or not 0 < elapsed_seconds <= MAX_GAP_SECONDS:
                continue
            is_known = True
            refused += increase(_refused(before.metrics), _refused(after.metrics))[0] / elapsed_seconds
            for kinds in rates:
                for kind in kinds:
                    counts = [_answered(node.metrics, kind) for node in (before, after)]
                    rates[kinds] += increase(*counts)[0] / elapsed_seconds
                    grown = increase(*(_times(node.metrics, kind) for node in (before, after)))
                    times[kinds] = [a + b for a, b in zip_longest(times[kinds], grown, fillvalue=0)]
        at, last = int(now), self.seconds[-1].at if self.seconds else 0
        if at < last:
            self.seconds.clear()  # somebody has set the clock
        if is_known:
            # Refusals are timed, too. Where nothing was served, these quick times would mislead.
            write_seconds, read_seconds = (quantile(times[each]) if rates[each] else None for each in rates)
            figures = rates[WRITES], rates[READS], write_seconds, read_seconds, refused
            first = max(last + 1, at - MAX_GAP_SECONDS) if self.seconds else at
            self.seconds += [Second(second, *figures) for second in range(first, at + 1)]
        del self.seconds[:-KEPT_SECONDS]


class LastMinute:
    """What a histogram has counted in the last minute. One per histogram."""

    SECONDS: Final = 60.0
    STEP_SECONDS: Final = 5.0

    def __init__(self) -> None:
        self._earlier: deque[tuple[float, Sequence[float]]] = deque()

    def note(self, histogram: Sequence[float], now: float) -> float | None:
        """Returns the 99th percentile of the last minute, or None if nothing was counted."""
        earlier = self._earlier
        if not earlier or now - earlier[-1][0] >= self.STEP_SECONDS:
            earlier.append((now, histogram))
        while len(earlier) > 1 and now - earlier[1][0] >= self.SECONDS:
            earlier.popleft()
        return quantile(increase(earlier[0][1], histogram))


class LostLately:
    """The share of its packets that a machine recently had to resend. One per node."""

    SECONDS: Final = 10.0  # the worst moment in this window counts, because a bad link carries little
    FEW: Final = 100  # smaller samples count as this many packets, so that one loss weighs little

    def __init__(self) -> None:
        self._counts: Sequence[float] = ()
        self._shares: deque[tuple[float, float]] = deque()

    def note(self, sent: float, resent: float, now: float) -> float:
        """Records the counters from a node's answer. Returns the worst recent share."""
        before, self._counts = self._counts, (sent, resent)
        if before:
            sent, resent = increase(before, self._counts)
            self._shares.append((now, resent / max(self.FEW, sent + resent)))
        while self._shares and now - self._shares[0][0] >= self.SECONDS:
            self._shares.popleft()
        return round(max((share for _, share in self._shares), default=0.0), 4)


def increase(before: Sequence[float], after: Sequence[float]) -> list[float]:
    """Returns by how much counters have grown. After a restart they begin at 0."""
    grown = [late - early for early, late in zip(before, after, strict=False)]
    return list(after) if len(before) != len(after) or any(each < 0 for each in grown) else grown


def _answered(metrics: Any, kind: str) -> list[float]:
    """How many requests of this kind were served. With refusals, a cluster without a leader looks busy."""
    return [metrics.get("client_requests_total", {}).get(kind, {}).get("ok", 0)]


def _refused(metrics: Any) -> list[float]:
    """How many requests were refused. A client that is sent on to the leader has met no error."""
    kinds = metrics.get("client_requests_total", {}).values()
    return [
        sum(count for codes in kinds for code, count in codes.items() if code not in ("ok", "not_leader"))
    ]


def _times(metrics: Any, kind: str) -> Sequence[float]:
    times: Sequence[float] = metrics.get("client_request_seconds", {}).get(kind, ())
    return times
