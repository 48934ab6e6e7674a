"""How long things last in a campaign. All times are given for an hour, and shrink in a shorter campaign.

Pure. Deadlines of calls do not shrink, because the machine is no faster in a short campaign.
"""

from dataclasses import dataclass
from typing import Final

CALL_SECONDS: Final = 15.0  # the deadline of each call
LEASE_SECONDS: Final = 30


@dataclass(frozen=True, slots=True)
class Times:
    minutes: float

    @property
    def scale(self) -> float:
        """A campaign of more than an hour has the times of an hour, and plays more runbooks."""
        return min(self.minutes / 60, 1.0)

    def seconds(self, minutes_in_an_hour: float, *, least: float = 1.0) -> float:
        return max(minutes_in_an_hour * 60 * self.scale, least)

    def count(self, in_an_hour: int, *, least: int) -> int:
        return max(round(in_an_hour * self.scale), least)

    @property
    def sleep_seconds(self) -> float:
        """Between two calls of an idle client."""
        return self.seconds(10)
