"""The time of the cluster, by which leases end, as one leader counts it. Pure: it is given its node's clock.

The count leaves out the time in which the cluster answers no renewal. It never runs faster than the node's
clock, so no lease ends early.

After an outage, holders need time to connect again, and get a grace. The count runs on meanwhile, but the
time in the state stands, so a lease can still be renewed after the count has passed its end. A grace thus
delays an end and does not move it, and graces do not add up. The next outage moves the state's time up to the
count, so a lease whose end has passed gets no second grace.
"""

from math import floor
from typing import Final, NamedTuple

TICK_SECONDS: Final = 0.5  # between two ticks
# The count runs on for this long after the leader has last seen a tick or a renewal applied.
SILENT_SECONDS: Final = 0.75
# A longer time without a tick is an outage, and no ordinary election. It allows for one split vote.
OUTAGE_ELECTION_TIMEOUTS: Final = 4
MIN_OUTAGE_SECONDS: Final = 2.0
GRACE_MS: Final = 10_000


def outage_seconds(election_timeout_seconds: float) -> float:
    return max(MIN_OUTAGE_SECONDS, TICK_SECONDS + OUTAGE_ELECTION_TIMEOUTS * election_timeout_seconds)


class Count(NamedTuple):
    """The time of the cluster at a moment of this node's clock. It may have been reached earlier."""

    time_ms: int
    at: float

    def time_at(self, at: float) -> int:
        return max(0, self.time_ms + floor((at - self.at) * 1000))

    def moment_of(self, time_ms: int) -> float:
        return self.at + (time_ms - self.time_ms) / 1000


class LeaseClock:
    """Owned by one LeaseExpiry, for one term in which its node leads."""

    def __init__(self, count: Count, state_ms: int) -> None:
        """`count` is that of the last tick. If the time in the state is behind it, a grace is going on."""
        self.count = count
        self.told_ms = count.time_ms  # the count in the last tick that was proposed
        self._grace_from_ms = state_ms if state_ms < count.time_ms else None

    def leave_out(self, since: float, now: float) -> None:
        """The time from `since` to `now` does not count."""
        self.count = Count(self.count.time_ms, self.count.at + (now - since))

    def begin_grace(self, now: float) -> None:
        """Goes on from the last tick. The count is a millisecond ahead, which tells the next leader of the
        grace."""
        if self._grace_from_ms != self.told_ms - 1:  # otherwise the last grace has only just begun
            self._grace_from_ms = self.told_ms
        self.count = Count(self._grace_from_ms + 1, now)

    def state_time(self, count_ms: int) -> int:
        """Returns the time that the state is to have at this count."""
        since_ms = self._grace_from_ms
        return since_ms if since_ms is not None and count_ms < since_ms + GRACE_MS else count_ms
