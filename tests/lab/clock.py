"""The time by which a scenario waits. A machine that stands still holds up the nodes, too, so that time must
count against nobody. Pure.
"""

from dataclasses import dataclass
from typing import Final

LONGEST_STEP_SECONDS: Final = 0.5  # between two looks; for the rest of a longer time the machine stood still


@dataclass(slots=True)
class Clock:
    now: float = 0.0  # seconds in which the machine ran
    lost_seconds: float = 0.0  # and in which it stood still

    def advance(self, seconds: float) -> None:
        """Takes the real time since the last look."""
        self.now += min(seconds, LONGEST_STEP_SECONDS)
        self.lost_seconds += max(seconds - LONGEST_STEP_SECONDS, 0.0)
