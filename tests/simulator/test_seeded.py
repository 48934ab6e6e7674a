"""Random runs of nodes with seeds: a few pass, they can be replayed, and their oracles can fail."""

from contextlib import nullcontext
from random import Random
from types import SimpleNamespace

import pytest

from raft.disk.data_directory import LOG_NAME
from tests.simulator.clocks import Schedule
from tests.simulator.run import passed, run_seed
from tests.simulator.seeded import planted
from tests.simulator.seeded.cluster import SeededNode
from tests.simulator.seeded.volumes import DATA, Data, Volume
from tests.simulator.shapes import SEEDED
from tests.simulator.tracing import Trace, Violation


@pytest.mark.nightly(but_first=True)
@pytest.mark.parametrize(
    "seed", [2, *(pytest.param(seed, marks=pytest.mark.nightly) for seed in range(4, 14, 2))]
)
def test_a_run_passes(seed):
    [outcome] = passed([seed], 15.0, SEEDED)
    assert outcome.counts["runs with writes after"]


@pytest.mark.nightly
def test_a_seed_has_one_trace():
    first, second = (run_seed(14, 8.0, keep_trace=True, shape=SEEDED) for _ in range(2))
    assert len(first.lines) > 500
    assert first.lines == second.lines


@pytest.mark.nightly
@pytest.mark.parametrize("plant", planted.PLANTS)
def test_a_planted_fault_still_fits_the_code(plant):
    with pytest.MonkeyPatch.context() as patch:
        plant(patch)
        assert run_seed(2, 0.1, shape=SEEDED).counts["founded"]


@pytest.mark.parametrize("is_replaced", [False, True])
@pytest.mark.parametrize("harm", [Volume.unlink, lambda volume, path: volume.rename(path, DATA / "other")])
def test_data_may_go_only_after_it_was_replaced(harm, is_replaced):
    node = SeededNode("n1", Random(1), Trace(Schedule(), keep=False))
    volume, segment = node.mounted, DATA / LOG_NAME / "0000000001.wal"
    volume.create(segment)
    volume.data = Data(SimpleNamespace(may_give_up=lambda *_: is_replaced), 7)
    with nullcontext() if is_replaced else pytest.raises(Violation, match="no committed configuration"):
        harm(volume, segment)
    assert (segment in volume.names) != is_replaced
