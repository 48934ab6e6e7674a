"""Runs with the users of recipes. `tests/mutants/decided_recipes.txt` has bugs that they must find."""

import pytest

from tests.simulator.run import merged, passed, run_seed
from tests.simulator.shapes import RECIPES, WRONG_DATE

SERVED = "added", "put with a TTL", "turn", "turn refused by a read", "job done", "slot held"


def missing(outcomes, *names):
    counts = merged(outcomes)
    return [name for name in (*SERVED, *names) if not counts[f"recipe {name}"]]


@pytest.mark.full
def test_recipes_keep_their_promises_under_leaders_with_a_wrong_date():
    outcomes = passed([2], 4.0, WRONG_DATE)
    assert not missing(outcomes, "leader with a wrong date", "job awaited", "slot awaited")


@pytest.mark.full
def test_recipes_keep_their_promises_under_drawn_faults():
    outcomes = passed([3, 8], 4.0, RECIPES)
    assert not missing(outcomes, "job not done", "wait given up") and merged(outcomes)["all dates step"]


@pytest.mark.full
def test_a_seed_has_one_trace():
    first, second = (run_seed(1, 1.0, keep_trace=True, shape=RECIPES) for _ in range(2))
    assert first.counts["recipe job done"] and first.lines == second.lines
