"""Due times: intervals, cron expressions, and the changes of summer time."""

import random
from datetime import datetime, timedelta
from zoneinfo import ZoneInfo

import pytest

from kvstore.recipes.schedules.timetable import Timetable, latest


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
        ("0 30 2 * * *", "2026-03-28T12:00+01:00", ["29 03:00+02", "30 02:30+02"]),
        ("0 30 2 * * *", "2026-10-24T12:00+02:00", ["25 02:30+02", "26 02:30+01"]),
        ("0 30 0/1 * * *", "2026-10-25T02:00+02:00", ["25 02:30+02", "25 02:30+01"]),
        ("@every 2d local", "2026-10-22T12:00+02:00", ["24 00:00+02", "26 00:00+01"]),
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


# Each is the day before a change: by half an hour, by two hours, at midnight, at 02:45, and by a whole day.
ODD_CHANGES = [
    ("Australia/Lord_Howe", "2026-04-03"),
    ("Australia/Lord_Howe", "2026-10-02"),
    ("Antarctica/Troll", "2024-03-30"),
    ("Antarctica/Troll", "2024-10-26"),
    ("America/Havana", "2024-03-09"),
    ("America/Havana", "2024-11-02"),
    ("America/Santiago", "2024-04-06"),
    ("Pacific/Chatham", "2024-04-05"),
    ("Pacific/Chatham", "2024-09-27"),
    ("Europe/Dublin", "2024-10-26"),
    ("Asia/Kathmandu", "1985-12-30"),
    ("Pacific/Apia", "2011-12-29"),
]


@pytest.mark.nightly(but_first=True)
@pytest.mark.parametrize(("zone", "day"), ODD_CHANGES)
def test_the_due_times_are_those_of_a_plain_count_of_minutes(zone, day):
    rng, minute = random.Random(zone + day), timedelta(minutes=1)
    times = range(ms(f"{day}T00:00Z"), ms(f"{day}T00:00Z") + 4 * 86_400_000, 60_000)
    clock = [datetime.fromtimestamp(each / 1000, ZoneInfo(zone)).replace(tzinfo=None) for each in times]
    assert clock[-1] - clock[0] != (len(clock) - 1) * minute

    def field(size, likely):
        step, some = rng.randint(1, size // 2), {rng.choice(likely), rng.randrange(size)}
        return rng.choice([(f"*/{step}", range(0, size, step)), (",".join(map(str, some)), some)])

    for _ in range(12):
        (minutes_text, minutes), (hours_text, hours) = field(60, [0, 15, 30, 45]), field(24, [0, 1, 2, 3, 23])
        weekdays = rng.sample(range(7), rng.choice([4, 7]))
        when = f"{rng.choice(['', '0 '])}{minutes_text} {hours_text} * * {','.join(map(str, weekdays))}"
        expected, highest = [], clock[0]
        for time_ms, shown in zip(times[1:], clock[1:]):
            readings = [shown]
            if "*" not in minutes_text + hours_text:  # all that the clock has reached for the first time
                readings = [highest + minute * (n + 1) for n in range((shown - highest) // minute)]
                highest = max(highest, shown)
            if any(
                r.minute in minutes and r.hour in hours and r.isoweekday() % 7 in weekdays for r in readings
            ):
                expected.append(time_ms)
        timetable = Timetable(when, zone)
        for before, due in zip([times[0], *expected], expected):
            for now in before, rng.randrange(before, due), due - 1:
                assert timetable.after(now) == due, (when, now)


def test_a_time_that_the_clocks_always_skip_is_never_due():
    with pytest.raises(ValueError, match="never due"):
        Timetable("* 2 25-31 3 +sun", "Europe/Berlin").after(ms("2026-01-01T00:00Z"))


@pytest.mark.parametrize(
    ("when", "stored"),
    [
        ("0 9 * * sat-sun", "0 9 * * sat-7"),
        ("0 9 1-7 * +MON-SUN/2,5-0", "0 9 1-7 * +MON-7/2,5-7"),
        ("0 9 * * sun-sun,0-0", "0 9 * * sun-sun,0-0"),
        ("0 9 ? * 1", "0 9 * * 1"),
        ("0 0 9 ? * fri#3", "0 0 9 * * fri#3"),
        ("0 0 9 1 * ?", "0 0 9 1 * *"),
        ("@every 1m500ms", "@every 60.5s"),
    ],
)
def test_another_dialect_is_stored_in_a_form_that_every_version_reads(when, stored):
    assert Timetable(when).text == stored


@pytest.mark.parametrize(
    ("when", "advice"),
    [
        ("CRON_TZ=Asia/Tehran 0 9 * * *", "--zone Asia/Tehran"),
        ("@reboot", "where your program starts"),
        ("@fortnightly", "@weekly"),
        ("@every 2 weeks", "1h30m"),
        ("@every 1.5s local", "whole seconds"),
        ("0 0 9 ? * 2", "Quartz"),
        ("0 12 * * ? *", "none is a year"),
        ("0 0 12 * * ? 2030", "leave out a year"),
        ("* * * * * 30", "the first is the second"),
        ("0 22-2 * * *", "upwards"),
        ("H/15 * * * *", "hashed"),
        ("0 9 15W * *", "'LW'"),
        ("0 9 +1 * mon", "only the weekday"),
    ],
)
def test_a_dialect_without_a_translation_is_refused_with_advice(when, advice):
    with pytest.raises(ValueError, match=advice):
        Timetable(when)


@pytest.mark.parametrize(
    ("when", "doubt"),
    [
        ("*/90 * * * *", "step 90"),
        ("0 */36 * * *", "step 36"),
        ("* * * * * */10", "first field"),
        ("30 9 * * * 0", "first field"),
        (timedelta(days=7), "Thursdays"),
        *[(when, "must both match") for when in ("0 0 */2 * mon", "0 0 1 * */2")],
        *[(when, "") for when in ("0 0 */2 * +mon", "0 0 1 * +*/2", "0 0 */2 * *", "0 0 */1 * mon")],
        *[(when, "") for when in ("*/60 */24 * * *", "*/10 * * * * 1-5", "0 0 9 * * 0", "@weekly", 86400)],
    ],
)
def test_a_schedule_that_probably_means_something_else_is_taken_with_a_doubt(when, doubt):
    doubts = Timetable(when).doubts
    assert len(doubts) == bool(doubt) and doubt in "".join(doubts)


def test_any_text_is_a_schedule_or_is_refused():
    rng = random.Random(1)
    pieces = [*"***0123+?-/,#LW", "sun", "sat", "59", "@", "local"]
    for _ in range(1000):
        words = ["*"] * rng.randint(4, 7)
        words[rng.randrange(len(words))] = "".join(rng.choices(pieces, k=rng.randint(1, 4)))
        try:
            timetable = Timetable(" ".join(words))
        except ValueError as error:
            assert "is no schedule" in str(error) or "never due" in str(error)
        else:
            assert Timetable(timetable.text).text == timetable.text
