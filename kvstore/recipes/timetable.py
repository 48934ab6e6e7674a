"""When a job is due: an interval, or a cron expression in a time zone.

May know: calendars, but no clock. Times are whole milliseconds since 1970. The library cronsim reads cron
expressions, and treats summer time as Debian's cron does.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from datetime import UTC, datetime, timedelta, tzinfo
from typing import Final

from kvstore.client.arguments import wrong

LEAST_SECONDS: Final = 0.1
MOST_SECONDS: Final = 10**9
_MOST_CHARACTERS: Final = 1000
_UNIT_SECONDS: Final = {"s": 1, "m": 60, "h": 3600, "d": 86400}
_EVERY: Final = re.compile(r"@every ((?:[0-9]+(?:\.[0-9]+)?[smhd])+)")
_NICKNAMES: Final = {
    "@hourly": "0 * * * *",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@weekly": "0 0 * * 0",
    "@monthly": "0 0 1 * *",
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
}
_EXAMPLES: Final = "write a cron expression such as '30 3 * * mon-fri', or '@daily', or '@every 90s'"


class Timetable:
    """The due times of a job. `text` is the form in which they are stored. Raises ValueError."""

    def __init__(self, when: str | float | timedelta, zone: str = "UTC") -> None:
        self._zone = _zone(zone)
        self._every_ms = 0  # 0: it is a cron expression
        if isinstance(when, str):
            self.text = " ".join(when.split())
            if len(self.text) > _MOST_CHARACTERS:
                raise ValueError(f"a schedule has at most {_MOST_CHARACTERS} characters")
            if every := _EVERY.fullmatch(self.text):
                parts = re.findall(r"([0-9.]+)(.)", every[1])
                self._set_interval(sum(float(number) * _UNIT_SECONDS[unit] for number, unit in parts))
            else:
                self.after(0)
        elif isinstance(when, timedelta):
            self._set_interval(when.total_seconds())
        elif isinstance(when, int | float) and not isinstance(when, bool):
            self._set_interval(when)
        else:
            raise TypeError(wrong("when", when, "seconds, a timedelta or a cron expression"))

    def _set_interval(self, seconds: float) -> None:
        if not LEAST_SECONDS <= seconds <= MOST_SECONDS:
            raise ValueError(f"an interval has from {LEAST_SECONDS} to {MOST_SECONDS} seconds, not {seconds}")
        self._every_ms = round(seconds * 1000)
        self.text = f"@every {self._every_ms / 1000:.3f}".rstrip("0").rstrip(".") + "s"

    def after(self, time_ms: int) -> int:
        """Returns the first due time that is later than `time_ms`."""
        if self._every_ms:
            return (time_ms // self._every_ms + 1) * self._every_ms
        from cronsim import CronSim, CronSimError

        start = datetime.fromtimestamp(time_ms // 1000, self._zone)
        try:
            others, plus, weekdays = _NICKNAMES.get(self.text, self.text).partition(" +")
            if " " in weekdays:
                raise CronSimError("only the weekday may begin with +")
            moments = CronSim(f"{others} {weekdays}".rstrip(), start)
            moments.day_and |= bool(plus)  # the day and the weekday must both match
            for moment in moments:
                # In the repeated hour of autumn, the library begins with times of the hour's first pass.
                if (due_ms := int(moment.timestamp()) * 1000) > time_ms:
                    return due_ms
        except CronSimError as error:
            raise ValueError(f"{self.text!r} is no schedule ({str(error).lower()}): {_EXAMPLES}") from None
        raise ValueError(f"{self.text!r} is never due")


def latest(after: Callable[[int], int], due_ms: int, now_ms: int) -> int:
    """Returns the last due time up to `now_ms`, given one that has passed. It bisects, because a job of
    each second may have been down for a year."""
    if after(due_ms) > now_ms:
        return due_ms
    early, late = due_ms, now_ms  # a due time lies after `early`, and none after `late`
    while late - early > 1:
        middle = (early + late) // 2
        early, late = (middle, late) if after(middle) <= now_ms else (early, middle)
    return late


def _zone(name: str) -> tzinfo:
    if name == "UTC":
        return UTC
    if not isinstance(name, str):
        raise TypeError(wrong("zone", name, "the name of a time zone, such as 'Europe/Berlin'"))
    from zoneinfo import ZoneInfo

    try:
        return ZoneInfo(name)
    except (KeyError, ValueError, OSError):
        raise ValueError(
            f"{name!r} is no time zone that this machine knows: give a name such as 'Europe/Berlin', "
            "or install the package tzdata"
        ) from None
