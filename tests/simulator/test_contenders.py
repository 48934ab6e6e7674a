"""Runs with contenders for locks. `tests/promises/mutants/lock_waits.txt` has bugs that they must find."""

import pytest

from tests.simulator.run import merged, passed, run_seed
from tests.simulator.shapes import LOCKS, SEEDED_LOCKS

HELD = "held by watches", "held by WAIT", "held by JSON"


def missing(outcomes, *names):
    counts = merged(outcomes)
    return [name for name in (*HELD, *names) if not counts[f"lock {name}"]]


def test_contenders_of_all_three_ways_get_their_turns():
    assert not missing(passed([1], 4.0, LOCKS), "shared by readers")


@pytest.mark.nightly
def test_a_lock_has_one_holder_under_drawn_faults():
    assert not missing(passed([3, 8], 4.0, LOCKS), "place lost", "given up")


@pytest.mark.nightly
def test_tokens_rise_through_a_restore():
    assert not missing(passed([6], 4.0, SEEDED_LOCKS), "restored")


@pytest.mark.nightly
def test_a_seed_has_one_trace():
    first, second = (run_seed(1, 2.0, keep_trace=True, shape=LOCKS) for _ in range(2))
    assert first.counts["lock held by WAIT"] and first.lines == second.lines
