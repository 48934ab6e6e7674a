"""When a job is due: an interval, or a cron expression in a time zone.

May know: calendars, but no clock. Times are whole milliseconds since 1970. The library cronsim finds the next
reading of a clock that an expression matches. It is not told the zone, because it loses due times where the
clocks move by a part of an hour.
"""

import re
from collections.abc import Callable
from datetime import UTC, datetime, timedelta, tzinfo
from typing import Final
lazy from zoneinfo import ZoneInfo

lazy from cronsim import CronSim, CronSimError

from kvstore.client.arguments import wrong
from kvstore.recipes.schedules import cron_text

MIN_SECONDS: Final = 0.1
MAX_SECONDS: Final = 10**9
DAY_SECONDS: Final = 86400
_MAX_CHARACTERS: Final = 1000
_SEARCH_SECONDS: Final = 50 * 366 * DAY_SECONDS  # as far as the library searches
_UNIT_SECONDS: Final = {"ms": 0.001, "s": 1, "m": 60, "h": 3600, "d": DAY_SECONDS}
_EVERY: Final = re.compile(r"@every ((?:[0-9]+(?:\.[0-9]+)?(?:ms|[smhd]))+)( local)?")


class Timetable:
    """The due times of a job. Raises ValueError.

    `text` is the form in which they are stored. `doubts` says why they may not be what the author meant.
    """

    def __init__(self, when: str | float | timedelta, zone: str = "UTC") -> None:
        self._zone = _zone(zone)
        self._every_ms = 0  # 0: it is a cron expression
        self._is_local = True  # the due times are readings of the zone's clock
        self._is_fixed = False  # a reading counts once, even if the clock skips or repeats it
        self.doubts: list[str] = []
        if isinstance(when, str):
            self.text = " ".join(when.split())
            if len(self.text) > _MAX_CHARACTERS:
                raise ValueError(f"a schedule has at most {_MAX_CHARACTERS} characters")
            if every := _EVERY.fullmatch(self.text) or _EVERY.fullmatch(f"@every {self.text}"):
                parts = re.findall(r"([0-9.]+)([a-z]+)", every[1])
                seconds = sum(float(number) * _UNIT_SECONDS[unit] for number, unit in parts)
                self._set_interval(seconds, is_local=bool(every[2]))
            else:
                self.text = cron_text.stored_form(self.text)
                self._is_fixed = cron_text.has_fixed_times(self.text)
                self._next_reading(0)
                self.doubts = cron_text.doubts_about(self.text)
        elif isinstance(when, timedelta):
            self._set_interval(when.total_seconds())
        elif isinstance(when, int | float) and not isinstance(when, bool):
            self._set_interval(when)
        else:
            raise TypeError(wrong("when", when, "seconds, a timedelta or a cron expression"))

    def _set_interval(self, seconds: float, *, is_local: bool = False) -> None:
        if not MIN_SECONDS <= seconds <= MAX_SECONDS:
            raise ValueError(f"an interval has from {MIN_SECONDS} to {MAX_SECONDS} seconds, not {seconds}")
        self._every_ms, self._is_local = round(seconds * 1000), is_local
        self.text = f"@every {self._every_ms / 1000:.3f}".rstrip("0").rstrip(".") + "s"
        if is_local:
            if self._every_ms % 1000:
                raise ValueError(f"a local interval has whole seconds, not {seconds}")
            self.text += " local"
            self._is_fixed = seconds > 3600
        elif seconds % (7 * DAY_SECONDS) == 0:
            self.doubts = ["an interval of weeks is due on Thursdays at 00:00 UTC: '0 3 * * mon' names a day"]

    def after(self, time_ms: int) -> int:
        """Returns the first due time that is later than `time_ms`."""
        if not self._is_local:
            return (time_ms // self._every_ms + 1) * self._every_ms
        # Each round assumes that the zone keeps its offset. If it does not, the next begins at the change.
        second = since = time_ms // 1000
        while second < time_ms // 1000 + _SEARCH_SECONDS:
            offset = self._offset(since)
            due = self._next_reading(second + offset) - offset
            if (change := self._first_change(since, due)) is not None:
                if self._is_fixed and due < change + self._offset(change) - offset:
                    return change * 1000  # the clock skips this reading
                second, since = change - 1, change
            elif self._is_fixed and datetime.fromtimestamp(due, self._zone).fold:
                second = since = due  # the clock has shown this reading before
            else:
                return due * 1000
        raise ValueError(f"{self.text!r} is never due")

    def _next_reading(self, reading: int) -> int:
        """Returns the next due reading of a clock that never moves. Readings are seconds since 1970."""
        if every := self._every_ms // 1000:
            return (reading // every + 1) * every

        expression = cron_text.NICKNAMES.get(self.text, self.text)
        try:
            moments = CronSim(expression.replace(" +", " "), datetime.fromtimestamp(reading, UTC))
        except CronSimError as error:
            raise cron_text.explained(self.text, str(error).lower()) from None
        moments.day_and |= " +" in expression  # the day and the weekday must both match
        for moment in moments:
            return int(moment.timestamp())
        raise ValueError(f"{self.text!r} is never due")

    def _offset(self, second: int) -> int:
        return int((datetime.fromtimestamp(second, self._zone).utcoffset() or timedelta()).total_seconds())

    def _first_change(self, early: int, last: int) -> int | None:
        """Returns the first second up to `last` that has another offset than `early`. It looks once for each
        day, because no zone moves its clocks and moves them back within a day."""
        offset = self._offset(early)
        while self._zone is not UTC and early < last:
            late = min(early + DAY_SECONDS, last)
            if self._offset(late) != offset:
                while late - early > 1:
                    middle = (early + late) // 2
                    early, late = (middle, late) if self._offset(middle) == offset else (early, middle)
                return late
            early = late
        return None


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

    try:
        return ZoneInfo(name)
    except KeyError, ValueError, OSError:
        raise ValueError(
            f"{name!r} is no time zone that this machine knows: give a name such as 'Europe/Berlin', "
            "or install the package tzdata"
        ) from None
