"""Durations as texts and timedeltas. Those in whole seconds are tested with the times of the commands."""

from datetime import timedelta

import pytest

from kvstore.base.durations import seconds_of


@pytest.mark.parametrize(
    ("value", "seconds"),
    [
        (2, 2),
        (0.5, 0.5),
        ("30", 30),
        ("2s", 2),
        ("5m", 300),
        ("1.5 hours", 5400),
        ("1m 250ms", 60.25),
        (timedelta(minutes=1, milliseconds=500), 60.5),
        (None, None),
    ],
)
def test_a_duration_gives_its_seconds(value, seconds):
    assert seconds_of(value) == seconds


@pytest.mark.parametrize("text", ["", "soon", "5M", "1y", "-5m", "1m30", "m", "1,5s"])
def test_any_other_text_is_refused_with_what_is_expected(text):
    with pytest.raises(ValueError, match=r"^(is no duration|has the unit .*): expected "):
        seconds_of(text)
