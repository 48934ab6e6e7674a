"""The clock by which clients judge leases and locks. It also counts while the machine is suspended.

On Linux and macOS, Python's monotonic clock stands still meanwhile, and so do all its timers and timeouts. A
lease that ended during the sleep would seem to last. No clock here sees a pause that a hypervisor hides.

A timer that was set before a suspension ends too late by the length of the sleep. So whatever waits for the
end of a lease waits for LOOK_SECONDS at most, and then looks at this clock again.
"""

import sys
import time
from typing import Final

LOOK_SECONDS: Final = 0.5


def lease_now() -> float:
    """Returns seconds since some fixed moment, which is the same for all processes of the machine."""
    if sys.platform == "linux":
        return time.clock_gettime(time.CLOCK_BOOTTIME)
    if sys.platform == "darwin":
        return time.clock_gettime(time.CLOCK_MONOTONIC_RAW)
    return time.monotonic()


def seconds_to_wait(until: float) -> float:
    """Returns the seconds left to `until`, a time of lease_now(), but at most LOOK_SECONDS."""
    return min(max(0.0, until - lease_now()), LOOK_SECONDS)
