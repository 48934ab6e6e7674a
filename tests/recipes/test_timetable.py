"""Due times: intervals, cron expressions, and the changes of summer time."""

from __future__ import annotations

import random
from datetime import datetime, timedelta
from zoneinfo import ZoneInfo

import pytest

from kvstore.recipes.timetable import Timetable, latest


def ms(text):
    return int(datetime.fromisoformat(text).timestamp() * 1000)


def following(when, zone, start, count):
    timetable, due, found = Timetable(when, zone), ms(start), []
    for _ in range(count):
        due = timetable.after(due)
        found.append(datetime.fromtimestamp(due / 1000, ZoneInfo(zone)).strftime("%d %H:%M%z")[:-2])
    return found


@pytest.mark.parametrize(
    ("when", "start", "expected"),
    [
        ("30 2 * * *", "2026-03-28T00:00+01:00", ["28 02:30+01", "29 03:00+02", "30 02:30+02"]),
        ("0,30 2 * * *", "2026-03-29T00:00+01:00", ["29 03:00+02", "30 02:00+02"]),
        ("30 2 * * *", "2026-10-24T12:00+02:00", ["25 02:30+02", "26 02:30+01"]),
        ("30 2 * * *", "2026-10-25T02:10+01:00", ["26 02:30+01"]),  # asked in the second pass of that hour
        ("30 * * * *", "2026-10-25T02:00+02:00", ["25 02:30+02", "25 02:30+01", "25 03:30+01"]),
        ("30 * * * *", "2026-03-29T01:00+01:00", ["29 01:30+01", "29 03:30+02"]),
        ("@daily", "2026-10-24T12:00+02:00", ["25 00:00+02", "26 00:00+01"]),
        (86400, "2026-10-24T12:00+02:00", ["25 02:00+02", "26 01:00+01"]),
    ],
)
def test_summer_time(when, start, expected):
    assert following(when, "Europe/Berlin", start, len(expected)) == expected


def test_a_day_whose_midnight_is_skipped_has_its_run():
    found = following("@daily", "America/Santiago", "2026-09-04T12:00-04:00", 3)
    assert found == ["05 00:00-04", "06 01:00-03", "07 00:00-03"]


@pytest.mark.parametrize("when", ["30 2 * * *", "*/20 * * * *", "15 1-3 * * *", "0 */30 * * * *", 1234.5])
@pytest.mark.parametrize(
    ("zone", "start"),
    [
        ("Europe/Berlin", "2026-03-28T00:00Z"),
        ("Europe/Berlin", "2026-10-24T00:00Z"),
        ("America/New_York", "2026-10-31T00:00Z"),
    ],
)
def test_the_due_times_are_the_same_from_whatever_moment_one_asks(when, zone, start):
    timetable, chance = Timetable(when, zone), random.Random(1)
    times = [timetable.after(ms(start))]
    while times[-1] < ms(start) + 3 * 86_400_000:
        times.append(timetable.after(times[-1]))
    change = ms(start) + 86_400_000
    for now in [chance.randrange(change, change + 8 * 3_600_000) for _ in range(12)] + times[1:3]:
        assert timetable.after(now) == min(due for due in times if due > now)
        assert latest(timetable.after, times[0], now) == max(due for due in times if due <= now)


@pytest.mark.parametrize("when", [90, 90.0, timedelta(minutes=1.5), "@every 1m30s", " @every  90s "])
def test_an_interval_has_one_stored_form(when):
    assert Timetable(when).text == "@every 90s"


@pytest.mark.parametrize(
    "when",
    [
        "",
        "60",
        "* * * *",
        "61 * * * *",
        "0 0 30 2 *",
        "@reboot",
        "@every 0s",
        "@every",
        0,
        float("nan"),
        1e99,
    ],
)
def test_what_is_no_schedule_is_refused(when):
    with pytest.raises(ValueError, match=r"schedule|interval"):
        Timetable(when)


@pytest.mark.parametrize("zone", ["Berlin", "Europe", "../etc/passwd", ""])
def test_an_unknown_zone_is_refused(zone):
    with pytest.raises(ValueError, match="no time zone"):
        Timetable("@daily", zone)
