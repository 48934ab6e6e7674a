"""Times and durations as people type them: what they mean, and what is refused."""

import time
from contextlib import suppress
from datetime import UTC, datetime, timedelta, timezone

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from kvstore.base.durations import format_duration, parse_duration
from kvstore.cli.times import format_time, parse_time

NOW = datetime(2026, 11, 2, 15, 30, tzinfo=UTC)
SEEDED = settings(max_examples=150, deadline=None, derandomize=True)
MOMENTS = st.integers(86_400, int(NOW.timestamp())).map(lambda seconds: datetime.fromtimestamp(seconds, UTC))


@pytest.fixture(autouse=True, scope="module")
def in_berlin():
    """The rule is written out, so the machine needs no database of zones."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("TZ", "CET-1CEST,M3.5.0,M10.5.0/3")
        time.tzset()
        yield
    time.tzset()


@pytest.mark.parametrize(
    ("text", "utc"),
    [
        ("14:05", "2026-11-02 13:05"),
        ("9:05:07", "2026-11-02 08:05:07"),
        ("2:05 PM", "2026-11-02 13:05"),
        ("12am", "2026-11-01 23:00"),
        ("14:05 UTC", "2026-11-02 14:05"),
        ("Yesterday  at 23:05", "2026-11-01 22:05"),
        ("today 0:10 +10:00", "2026-11-02 14:10"),
        ("2h ago", "2026-11-02 13:30"),
        ("1 day 30 min ago", "2026-11-01 15:00"),
        ("2w ago", "2026-10-19 15:30"),
        ("now", "2026-11-02 15:30"),
        ("2026-07-01 14:05", "2026-07-01 12:05"),
        ("2026-07-01T14:05:07.25Z", "2026-07-01 14:05:07.250"),
        ("2026-07-01T14Z", "2026-07-01 14:00"),
        ("20260701T140507-0330", "2026-07-01 17:35:07"),
        ("2026-10-25 02:30 +0100", "2026-10-25 01:30"),
    ],
)
def test_a_time_has_its_meaning(text, utc):
    assert parse_time(text, NOW) == datetime.fromisoformat(utc + "Z")


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("2026-10-25 02:30", r"twice.*02:30:00 \+0200.*02:30:00 \+0100"),
        ("2026-03-29 02:30", "put forward"),
        ("17:00", "future.*yesterday 17:00"),
        ("2027-01-01 10:00", "future"),
        ("yesterday", "whole day"),
        ("2026-07-01", "whole day"),
        ("05/06/2026 10:00", "YYYY-MM-DD"),
        ("14:05 CST", "offset"),
        ("14:05 +25", "offset"),
        ("2h", "2h ago"),
        ("1M ago", "in days"),
        ("2 months ago", "in days"),
        ("1.5h ago", "whole number"),
        ("25:00", "does not exist"),
        ("14:05pm", "1..12"),
        ("2026-02-30 10:00", "does not exist"),
        ("999999999w ago", "too far"),
        ("1969-01-01 10:00", "before 1970"),
        ("1405", "not understood"),
        ("", "not understood"),
    ],
)
def test_what_is_ambiguous_or_impossible_gets_a_message(text, said):
    with pytest.raises(ValueError, match=said):
        parse_time(text, NOW)


def test_a_period_may_start_with_a_day_or_a_duration():
    assert parse_time("yesterday", NOW, is_start=True) == datetime(2026, 10, 31, 23, tzinfo=UTC)
    assert parse_time("2h", NOW, is_start=True) == NOW - timedelta(hours=2)


def test_each_time_of_the_night_in_which_clocks_go_back_is_right_or_refused():
    refused = 0
    for quarter in range(24):
        moment = datetime(2026, 10, 24, 22, tzinfo=UTC) + timedelta(minutes=15 * quarter)
        try:
            assert parse_time(format_time(moment)[:-6], NOW) == moment
        except ValueError as error:
            assert format_time(moment) in str(error)
            refused += 1
    assert refused == 8


@SEEDED
@given(MOMENTS, st.integers(-12 * 60, 14 * 60))
def test_what_is_shown_and_iso_8601_are_read_back(moment, offset_minutes):
    assert parse_time(format_time(moment), NOW) == moment
    there = moment.astimezone(timezone(timedelta(minutes=offset_minutes)))
    assert parse_time(there.isoformat(), NOW) == parse_time(there.strftime("%Y%m%dT%H%M%S%z"), NOW) == moment


@SEEDED
@given(st.integers(0, 10**9))
def test_a_duration_is_read_back(seconds):
    assert parse_duration(format_duration(seconds)) == parse_duration(f"{seconds}s") == seconds
    assert parse_time(f"{format_duration(seconds)} ago", NOW) == NOW - timedelta(seconds=seconds)


PIECES = [*"0129:-+ T.Zhd\n²", "14:05", "9999-12-31", "0001-01-01", "yesterday", " ago", "pm", "+23:59"]


@SEEDED
@given(st.lists(st.sampled_from(PIECES), max_size=6).map("".join) | st.text(max_size=9), st.booleans())
def test_any_text_is_a_past_time_or_a_value_error(text, is_start):
    with suppress(ValueError):
        assert parse_time(text, NOW, is_start=is_start) <= NOW
