"""Clocks in monotonic seconds. Only this module of the package reads the machine's clock.

There is no wall-clock time, so that no decision can depend on it.
"""

import time
from typing import Protocol


class Clock(Protocol):
    """Gives a system the time. The simulator has a clock of its own."""

    def now(self) -> float:
        """Returns monotonic seconds since some fixed moment."""
        ...


class SystemClock:
    """The machine's monotonic clock."""

    __slots__ = ()
    now = staticmethod(time.monotonic)  # without a method around it: called twenty times in a turn


class ManualClock:
    """A clock that moves only when told to; owned by a test or a simulator."""

    __slots__ = ("_now_seconds",)

    def __init__(self, start_seconds: float = 0.0) -> None:
        self._now_seconds = start_seconds

    def now(self) -> float:
        return self._now_seconds

    def advance(self, seconds: float) -> None:
        assert seconds >= 0.0, f"a monotonic clock cannot go back by {-seconds} s"
        self._now_seconds += seconds
