"""Committed entries for clients, and how much of its log a node keeps for them."""

import pytest

from raft.core.entries import EntryBatch, SnapshotMeta
from raft.core.messages import AppendEntries
from raft.replication import log_export
from raft.replication.log_export import LIVE_SECONDS, MAX_LAGS, MAX_READERS
from raft.snapshot_actor_messages import ReadEntries, SnapshotSlice
from tests.unit.raft.core.network import drain, entries_of
from tests.unit.raft.replication.keeper_bench import Bench


def ask(bench, first=1, last=0, saved=0, age_ms=1, reader=b"a"):
    return bench.keeper.exports.entries.read(ReadEntries(1, reader, first, last, saved, age_ms), bench.now)


def append(bench, count, committed):
    last = bench.core.last_index
    batch = EntryBatch(last + 1, entries_of([1] * count))
    bench.core.step("b", AppendEntries(1, last, 1, last + committed, batch))
    bench.storage.append(None, batch)
    bench.storage.sync()
    while bench.core.has_ready():
        drain(bench.core)


def compacted(bench):
    """Takes a snapshot, and returns the index up to which the log is gone then."""
    bench.keeper.take_if_due()
    bench.keeper.take_slice(SnapshotSlice(bench.core.delivered_index, 0, b"abc", True), bench.now)
    bench.wait()
    return bench.core.log.snapshot_index


def test_only_committed_entries_are_given_out_and_few_at_a_time(monkeypatch):
    bench = Bench()
    append(bench, 5, committed=2)
    assert EntryBatch.decode(ask(bench, 3, 99).data) == EntryBatch(3, bench.core.log.slice(3, 12))
    assert ask(bench, 13, 99).data == ask(bench, 0, 99).data == b""
    monkeypatch.setattr(log_export, "ANSWER_ENTRIES", 4)
    assert EntryBatch.decode(ask(bench, 3, 99).data).last_index == 6


def test_the_log_stays_for_a_reader_and_goes_once_it_has_saved_it():
    bench = Bench()
    ask(bench, saved=4)
    assert compacted(bench) == 4
    assert ask(bench, 4, 9, saved=4).data == b"" and ask(bench, 5, 9, saved=4).data
    ask(bench, saved=10)
    assert bench.core.snapshots.compaction_index({}, bench.keeper.exports.entries.holds(bench.now)) == 10


def test_the_log_stays_through_many_snapshots():
    bench = Bench(trailing_entries=4)
    assert compacted(bench) == 6
    ask(bench, saved=7, age_ms=0)
    for _ in range(5):
        append(bench, 10, committed=10)
        assert compacted(bench) == 7


def test_nothing_stays_for_a_reader_beyond_the_bound():
    bench = Bench()
    snapshots = bench.core.snapshots
    compacted_to = []
    for _ in range(3):
        snapshots.log_bytes = bench.core.config.max_log_bytes // 2
        snapshots.note_taken(SnapshotMeta(bench.core.delivered_index, 1, b"", 0, 0))
        compacted_to.append(snapshots.compaction_index({}, [(4, False)]))
        append(bench, 10, committed=10)
    assert compacted_to == [4, 4, 30]


def test_what_is_left_stays_for_a_reader_that_keeps_up_at_another_node():
    bench = Bench(trailing_entries=4)
    assert compacted(bench) == 6
    append(bench, 10, committed=10)
    ask(bench, saved=4)
    assert compacted(bench) == 6


def test_nothing_stays_on_a_full_disk():
    bench = Bench()
    ask(bench, saved=4)
    bench.core.snapshots.is_short_of_room = True
    assert compacted(bench) == 10


@pytest.mark.parametrize(("age_seconds", "gone_to"), [(1, 4), (2 * LIVE_SECONDS, 10)])
def test_a_purge_waits_only_for_a_reader_that_keeps_up(age_seconds, gone_to):
    bench = Bench()
    ask(bench, saved=4, age_ms=int(1000 * age_seconds))
    bench.core.snapshots.purge_index = 10
    assert compacted(bench) == gone_to


def test_a_purge_that_was_held_back_is_finished_although_nobody_asks_again():
    bench = Bench()
    ask(bench, saved=4)
    bench.core.snapshots.purge_index = 10
    assert compacted(bench) == 4
    ask(bench, saved=10)
    bench.keeper.check_room(False, 1 << 40, 0, bench.now)
    bench.wait()
    assert bench.core.log.snapshot_index == 10


def test_each_copy_has_a_lag_of_its_own_that_grows_in_silence():
    bench = Bench()
    exports = bench.keeper.exports.entries
    assert exports.lags_ms(0) == {}
    ask(bench, age_ms=0)
    assert exports.lags_ms(7) == {b"a".hex(): 7000}, "a reader that never saves anything is late"
    bench.now = 100
    ask(bench, age_ms=2000)
    for number in range(2 * MAX_READERS):
        ask(bench, age_ms=50_000, reader=b"%d" % number)
    assert [*exports.lags_ms(101).values()] == [3000] + 2 * MAX_READERS * [51_000]
    assert len(exports.holds(101)) == MAX_READERS
    for number in range(2 * MAX_LAGS):
        ask(bench, reader=b"%d" % number)
    assert len(exports.lags_ms(101)) == MAX_LAGS
