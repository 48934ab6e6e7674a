"""Short lives of clusters without seeds: a few pass, they can be replayed, and their witnesses can fail."""

from __future__ import annotations

import re

import pytest

from tests.simulator import planted
from tests.simulator.run import first_failure, merged, passed, run_seed
from tests.simulator.shapes import BEGINNINGS

ONE_LIFE_SECONDS = 4.0


@pytest.mark.parametrize("seeds", [range(1, 3), pytest.param(range(3, 25), marks=pytest.mark.full)])
def test_lives_pass(seeds):
    assert merged(passed(seeds, ONE_LIFE_SECONDS, BEGINNINGS))["disk lost"]


@pytest.mark.full
def test_a_seed_has_one_trace():
    first, second = (run_seed(1, 3 * ONE_LIFE_SECONDS, keep_trace=True, shape=BEGINNINGS) for _ in range(2))
    assert len(first.lines) > 500
    assert first.lines == second.lines


@pytest.mark.full
@pytest.mark.parametrize(
    "plant",
    [
        planted.a_learners_read_needs_no_round,
        planted.a_new_leader_answers_a_read_too_soon,
        planted.a_snapshot_has_the_newest_configuration,
        planted.a_vote_in_a_transfer_ignores_the_log,
    ],
)
def test_a_broken_rule_is_seen_at_its_step(plant, monkeypatch):
    plant(monkeypatch)
    found = first_failure(range(1, 200), ONE_LIFE_SECONDS, BEGINNINGS)
    assert re.search(planted.PLANTS[plant], found), found or "no seed failed"


@pytest.mark.full
@pytest.mark.parametrize("plant", planted.PLANTS)
def test_a_planted_fault_still_fits_the_code(plant, monkeypatch):
    plant(monkeypatch)
    outcome = run_seed(3, 1.0, shape="leasing")
    assert outcome.failure is None or re.search(planted.PLANTS[plant], outcome.failure)
