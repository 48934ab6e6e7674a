"""The room that is kept for the next snapshot, and what happens without it."""

import pytest

from raft.actor_messages import StateSize
from raft.snapshot_actor_messages import OpenSnapshot, SnapshotGone, SnapshotSlice, TakeSnapshot
from tests.unit.raft.replication.keeper_bench import Bench


@pytest.fixture
def bench():
    bench = Bench()
    bench.keeper.note_size(StateSize(0, least_bytes=1000, most_bytes=1200))
    return bench


def test_room_is_kept_for_what_no_snapshot_has_yet(bench):
    assert bench.keeper.growth_bytes() == 1200
    bench.keeper.take_if_due()
    bench.keeper.take_slice(SnapshotSlice(10, 0, bytes(500), False), 0.0)
    assert bench.keeper.growth_bytes() == 700
    bench.keeper.take_slice(SnapshotSlice(10, 500, bytes(600), True), 0.0)
    assert bench.keeper.growth_bytes() == 100


def test_a_snapshot_begins_only_when_the_state_has_shrunk_enough(bench):
    bench.keeper.check_room(True, 999, 1, 0.0)
    assert bench.take() == []
    bench.keeper.note_size(StateSize(0, least_bytes=900, most_bytes=1100))
    bench.keeper.check_room(True, 999, 1, 1.0)
    assert bench.take() == [TakeSnapshot()]


def test_the_room_of_the_spare_counts_for_a_snapshot_that_frees_more(bench):
    bench.keeper.check_room(True, 0, 1, 0.0, spare_bytes=1000)
    assert bench.take() == [TakeSnapshot()]


@pytest.mark.parametrize("purges", [False, True])
def test_a_client_hears_at_once_that_there_is_no_room(bench, purges):
    bench.keeper.check_room(True, 999, 1, 0.0)
    bench.keeper.exports.open(OpenSnapshot(7, b"stream", purges=purges), 0.0)
    bench.keeper.set_least_index(b"stream", 10)
    assert bench.sent == [("gateway", SnapshotGone(7, is_for_want_of_room=True))]
