"""Runs with the users of recipes. `tests/promises/mutants/decided_recipes.txt` has more bugs that they must
find."""

import re

import pytest

from tests.simulator.recipes.planted import OF_RECIPES
from tests.simulator.run import first_failure, merged, passed, run_seed
from tests.simulator.shapes import RECIPES, SEEDED_RECIPES, WRONG_DATE

SECONDS = 3.0
DONE = "job done", "job done in a batch", "job done with a result", "job done in JSON"
SERVED = "added", "put with a TTL", "turn", "slot held", *DONE


def missing(outcomes, *names):
    counts = merged(outcomes)
    return [name for name in (*SERVED, *names) if not counts[f"recipe {name}"]]


def test_recipes_keep_their_promises_under_leaders_with_a_wrong_date():
    outcomes = passed([5], SECONDS, WRONG_DATE)
    assert not missing(outcomes, "leader with a wrong date", "job awaited", "slot awaited", "result refused")


def test_recipes_keep_their_promises_under_drawn_faults():
    outcomes = passed([1, 8], SECONDS, RECIPES)
    refused = "turn refused by a read", "JSON done permission_denied", "JSON enqueue space_exceeded"
    assert not missing(outcomes, "job not done", "wait given up", "worker killed", *refused)
    assert merged(outcomes)["all dates step"]


def test_recipes_keep_their_promises_through_a_restore():
    assert not missing(passed([1], SECONDS, SEEDED_RECIPES), "restored")


def test_a_seed_has_one_trace():
    first, second = (run_seed(1, 1.0, keep_trace=True, shape=RECIPES) for _ in range(2))
    assert first.counts["recipe job done in a batch"] and first.lines == second.lines


@pytest.mark.parametrize("plant", OF_RECIPES, ids=lambda plant: plant.__name__)
def test_a_planted_fault_is_found(plant, monkeypatch):
    plant(monkeypatch)
    found = first_failure(range(1, 41), SECONDS, RECIPES)
    assert re.search(OF_RECIPES[plant], found), found or "no seed failed"
