"""Random runs of nodes with seeds: a few pass, they can be replayed, and their oracles can fail."""

from __future__ import annotations

import pytest

from tests.simulator.run import passed, run_seed
from tests.simulator.seeded import planted
from tests.simulator.shapes import SEEDED


@pytest.mark.parametrize(
    "seed", [2, *(pytest.param(seed, marks=pytest.mark.full) for seed in range(4, 14, 2))]
)
def test_a_run_passes(seed):
    [outcome] = passed([seed], 15.0, SEEDED)
    assert outcome.counts["runs with writes after"]


@pytest.mark.full
def test_a_seed_has_one_trace():
    first, second = (run_seed(14, 8.0, keep_trace=True, shape=SEEDED) for _ in range(2))
    assert len(first.lines) > 500
    assert first.lines == second.lines


@pytest.mark.full
def test_a_node_that_changes_a_volume_which_it_has_not_opened_is_seen():
    assert planted.search(planted.files_are_reached_by_path, 20)
