"""A congestion controller: says how much bulk work may be proposed and not yet answered.

A write waits for all that was proposed before it. So too much under way delays everybody (bufferbloat), and
too little leaves the cluster idle. The right amount depends on processors, disks and distance, and nobody
configures it.

The controller is based on delay, as TCP Vegas and BBR are. It times one batch at a time, which gives a rate:
the work under way, divided by the seconds. By Little's law, the window is that rate times the delay that is
wanted. After a batch that was in time, the window can only grow. After a late one, it can only shrink.
Between distant nodes, it is filled in parts (pacing).

There are two windows. The wide one aims at throughput. The narrow one aims at a short delay, and holds while
a quiet tenant writes beside a heavy one. Neither falls below its minimum, so bulk always advances. Pure: the
times are passed in.
"""

from typing import Final

# Sizes are in work, which `fair_queue.py` defines.
MIN_NARROW: Final = 16 << 10
MIN_WIDE: Final = 2 << 20
FIRST_WIDE: Final = 8 << 20
# A write may take this many times as long as on an idle cluster, and these seconds more. Distant nodes need
# the factor to keep the network busy, near nodes the seconds to form batches.
DISTANCE_FACTOR: Final = 1.5
NARROW_SECONDS: Final = 0.008
WIDE_SECONDS: Final = 0.15
MAX_NARROW_FACTOR: Final = 4.0  # on fast machines, NARROW_SECONDS are too many
MAX_DISTANCE_SECONDS: Final = 0.5  # a longer time comes from load, even if none was shorter
# Beyond this time, the window is filled in parts. Otherwise the nodes would idle while one batch travels.
FAR_SECONDS: Final = 0.01
FAR_PARTS: Final = 4
_FIRST_BASE_SECONDS: Final = 0.001  # if bulk was there from the start
_BASE_WEIGHT: Final = 0.125  # of a new time, if it is longer than the base
_MIN_WEIGHT: Final = 0.002  # likewise, for the least time


class CongestionWindow:
    """Two sizes, in work: `narrow` is for times when a quiet tenant writes, too. Owned by FairQueue."""

    __slots__ = ("_base_seconds", "_least_seconds", "narrow", "pause_seconds", "wide")

    def __init__(self) -> None:
        self._base_seconds = 0.0  # from proposal to result, without bulk; 0: no batch was timed yet
        self._least_seconds = MAX_DISTANCE_SECONDS  # the shortest of all: busy processors hardly raise it
        self.narrow = 4 * MIN_NARROW
        self.wide = FIRST_WIDE
        self.pause_seconds = 0.0  # between two of the FAR_PARTS; 0: the nodes are near

    def note(self, work: int, seconds: float) -> None:
        """A batch took these seconds. With it, this much bulk work was under way."""
        if seconds <= 0.0:
            return
        base = min(self._base_seconds or (_FIRST_BASE_SECONDS if work else seconds), seconds)
        if not work or max(work, self.narrow) < 1.5 * MIN_NARROW:
            base += (seconds - base) * _BASE_WEIGHT  # no window would help: the cluster has become slower
        self._base_seconds = base
        least = min(self._least_seconds, seconds)
        if not work:
            least += (seconds - least) * _MIN_WEIGHT
        self._least_seconds = least
        self.pause_seconds = min(least, base) / FAR_PARTS if min(least, base) > FAR_SECONDS else 0.0
        if work >= MIN_NARROW // 2:
            rate = work / seconds
            narrow_seconds = min(DISTANCE_FACTOR * base + NARROW_SECONDS, MAX_NARROW_FACTOR * base)
            wide_seconds = DISTANCE_FACTOR * self._least_seconds + WIDE_SECONDS
            self.narrow = _adapted(self.narrow, MIN_NARROW, work, rate * narrow_seconds)
            self.wide = _adapted(self.wide, MIN_WIDE, work, rate * wide_seconds)


def _adapted(size: int, least: int, work: int, fitting: float) -> int:
    """`fitting` is the work that would have taken the wanted time, at the rate that `work` had."""
    if fitting >= work:
        return max(size, int(fitting))
    if work < least // 2:
        return size  # the delay had another cause
    return max(least, int(min(size, 2 * fitting) + min(size, fitting)) // 2)
