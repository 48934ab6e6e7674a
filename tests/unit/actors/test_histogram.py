"""Histograms: each duration is in the one bucket that is for it, and nothing is lost."""

import math
from itertools import pairwise

from hypothesis import given
from hypothesis import strategies as st

from actors.histogram import BOUNDS_SECONDS, BUCKETS, MIN_SECONDS, Histogram

SECONDS = st.floats(0, 100) | st.sampled_from(BOUNDS_SECONDS)


def test_each_bucket_takes_twice_as_much_as_the_one_before() -> None:
    assert len(BOUNDS_SECONDS) == BUCKETS and BOUNDS_SECONDS[0] == MIN_SECONDS
    assert all(math.isclose(high, 2 * low) for low, high in pairwise(BOUNDS_SECONDS))


@given(SECONDS)
def test_a_duration_is_in_the_first_bucket_that_takes_it(seconds: float) -> None:
    histogram = Histogram()
    histogram.observe(seconds)
    bounds = [-1.0, *BOUNDS_SECONDS, math.inf]
    expected = [int(low < seconds <= high) for low, high in pairwise(bounds)]
    assert histogram.numbers() == [*expected, seconds]


@given(st.lists(SECONDS))
def test_all_are_counted_in_any_order(durations: list[float]) -> None:
    one, other = Histogram(), Histogram()
    for seconds in durations:
        one.observe(seconds)
    for seconds in reversed(durations):
        other.observe(seconds)
    assert one.counts == other.counts and sum(one.counts) == len(durations)
    assert math.isclose(one.sum_seconds, math.fsum(durations), abs_tol=1e-9)
