"""Snapshots that clients read: new enough, kept while they are read, and bounded."""

from dataclasses import replace
from math import inf
from pathlib import Path

import pytest

from raft.actor_messages import Refused
from raft.core.entries import EntryBatch
from raft.core.messages import AppendEntries
from raft.replication.snapshot_export import (
    IDLE_SECONDS,
    MAX_STREAMS,
    MAX_WAITING_READS,
    PAUSE_WHILE_NO_WRITE_SECONDS,
    PENDING_ANSWER_BYTES,
    PENDING_ANSWER_SECONDS,
    REQUEST_PAUSE_SECONDS,
    SLICE_PAUSE_SECONDS,
    SLICES_WHILE_NO_WRITE,
    STREAM_SLICE_BYTES,
)
from raft.replication.snapshot_manager import HURRIED_SLICES, PAUSE_SECONDS
from raft.snapshot_actor_messages import (
    CloseSnapshot,
    NextSlice,
    OpenSnapshot,
    ReadSnapshot,
    SnapshotClosed,
    SnapshotData,
    SnapshotGone,
    SnapshotOpened,
    SnapshotPending,
    SnapshotRestored,
    SnapshotSlice,
    TakeSnapshot,
)
from raft.storage import DiskFull, MemoryStorage
from tests.unit.raft.core.network import entries_of
from tests.unit.raft.core.snapshot_network import chunks_of
from tests.unit.raft.replication.keeper_bench import Bench, install

STREAM = b"mine"


class Reader:
    """Clients that read snapshots of one node. Entries up to 10 are handed out; no snapshot is due."""

    def __init__(self) -> None:
        self.bench = Bench(count=10, interval=1_000_000)
        self.exports = self.bench.keeper.exports

    def open(self, least_index: int, stream: bytes = STREAM, ticket: int = 1) -> None:
        if self.exports.open(OpenSnapshot(ticket, stream), self.bench.now):
            self.exports.set_least_index(stream, least_index)
            self.bench.keeper.take_if_due()

    def read(self, offset: int, stream: bytes = STREAM) -> None:
        self.exports.read(ReadSnapshot(2, stream, offset), self.bench.now)

    def close(self, stream: bytes = STREAM) -> None:
        self.exports.close(CloseSnapshot(3, stream))

    def heard(self) -> list[object]:
        """What the gateway was told since the last call."""
        sent, self.bench.sent = self.bench.sent, []
        self.asked = [what for to, what in sent if to == "applier"]
        return [what for to, what in sent if to == "gateway"]

    def take(self, index: int, content: bytes) -> None:
        """The applier's snapshot, in one slice."""
        self.bench.keeper.take_slice(SnapshotSlice(index, 0, content, True), self.bench.now)

    def commit_more(self, count: int) -> None:
        core = self.bench.core
        first = core.last_index + 1
        batch = EntryBatch(first, entries_of([1] * count))
        core.step("b", AppendEntries(1, first - 1, 1, first + count - 1, batch))
        while core.has_ready():
            ready = core.ready()
            self.bench.storage.append(ready.hard_state, ready.batch)
            self.bench.storage.sync()
            core.advance()

    def pass_time(self, seconds: float) -> None:
        self.bench.now += seconds
        self.bench.keeper.on_time(self.bench.now)
        if self.exports.on_time(self.bench.now):
            self.bench.keeper.take_if_due()


def test_a_snapshot_is_taken_for_who_asks_and_read_by_offset() -> None:
    reader = Reader()
    reader.open(least_index=10)
    assert reader.heard() == [] and reader.asked == [TakeSnapshot()]
    reader.take(10, b"abcdef")
    [opened] = reader.heard()
    meta = reader.bench.storage.load().snapshot
    assert meta is not None and opened == SnapshotOpened(1, *meta) and meta.index == 10
    for offset, data in ((0, b"abcdef"), (2, b"cdef"), (6, b""), (2**63 - 1, b"")):
        reader.read(offset)
        reader.pass_time(SLICE_PAUSE_SECONDS)
        assert reader.heard() == [SnapshotData(2, offset, data)]
    reader.close()
    reader.close()
    assert reader.heard() == [SnapshotClosed(3)] * 2
    reader.read(0)
    assert reader.heard() == [SnapshotGone(2)]
    assert reader.exports.due_at() == inf


def test_a_snapshot_is_taken_faster_while_a_client_waits_and_no_write_comes() -> None:
    """At the usual pace, a backup of 90 MiB waited seven seconds for its first byte."""
    reader = Reader()
    reader.open(least_index=10)

    def slices_asked_after(number: int) -> int:
        reader.bench.keeper.take_slice(
            SnapshotSlice(10, number << 16, bytes(1 << 16), False), reader.bench.now
        )
        reader.pass_time(PAUSE_SECONDS)
        reader.heard()
        [asked] = [each for each in reader.asked if isinstance(each, NextSlice)]
        return asked.count

    assert slices_asked_after(0) == HURRIED_SLICES
    reader.commit_more(1)
    assert slices_asked_after(1) == 1
    assert slices_asked_after(2) == HURRIED_SLICES
    reader.close()
    assert slices_asked_after(3) == 1


def test_a_snapshot_that_is_new_enough_is_used_and_an_older_one_is_not() -> None:
    reader = Reader()
    reader.open(least_index=10)
    reader.take(10, b"at 10")
    reader.commit_more(5)
    reader.heard()
    reader.open(least_index=10, stream=b"other")
    assert [type(each) for each in reader.heard()] == [SnapshotOpened] and reader.asked == []
    reader.close(b"other")
    reader.pass_time(REQUEST_PAUSE_SECONDS)
    reader.open(least_index=15, stream=b"third")
    assert reader.heard() == [SnapshotClosed(3)] and reader.asked == [TakeSnapshot()]
    reader.take(15, b"at 15")
    [opened] = reader.heard()
    assert isinstance(opened, SnapshotOpened) and opened.index == 15


def test_a_snapshot_that_was_begun_before_the_stream_is_not_used() -> None:
    """A put that was acknowledged after it was begun is not in it."""
    reader = Reader()
    reader.open(least_index=10)
    reader.bench.keeper.take_slice(SnapshotSlice(10, 0, b"at 10", False), 0.0)
    reader.commit_more(5)
    reader.open(least_index=15, stream=b"late")
    reader.heard()
    reader.bench.keeper.take_slice(SnapshotSlice(10, 5, b"!", True), 0.0)
    [opened] = reader.heard()
    assert isinstance(opened, SnapshotOpened) and opened.index == 10
    reader.pass_time(REQUEST_PAUSE_SECONDS)
    assert [type(each) for each in reader.heard()] == [SnapshotPending] and reader.asked == [TakeSnapshot()]
    reader.open(least_index=15, stream=b"late")
    reader.take(15, b"at 15")
    [opened] = reader.heard()
    assert isinstance(opened, SnapshotOpened) and opened.index == 15


def test_whoever_asks_a_snapshot_is_taken_once_in_a_while() -> None:
    """Who writes, and asks for one, again and again keeps no node at it all the time."""
    reader = Reader()
    begun = 0
    for number in range(50):
        index = reader.bench.core.delivered_index
        stream = b"%d" % number
        reader.open(index, stream)
        reader.heard()
        if TakeSnapshot() in reader.asked:
            begun += 1
            reader.take(index, b"state")
        reader.pass_time(0.2)
        reader.heard()
        if TakeSnapshot() in reader.asked:
            begun += 1
            reader.take(index, b"state")
        reader.close(stream)
        reader.commit_more(1)
    assert 3 <= begun <= 1 + 50 * 0.2 / REQUEST_PAUSE_SECONDS


def test_no_snapshot_is_taken_before_its_entries_are_handed_out_to_be_applied() -> None:
    """A follower learns the leader's index before it has the entries."""
    reader = Reader()
    reader.open(least_index=12)
    assert reader.heard() == [] and reader.asked == []
    reader.commit_more(2)
    reader.bench.keeper.take_if_due()
    assert reader.heard() == [] and reader.asked == [TakeSnapshot()]


def test_what_is_read_is_kept_while_newer_ones_are_taken_and_goes_with_its_last_reader() -> None:
    reader = Reader()
    reader.open(least_index=10)
    reader.take(10, b"at 10")
    reader.open(least_index=10, stream=b"other")
    for index in (15, 20):
        reader.commit_more(5)
        reader.open(least_index=index, stream=b"newer")  # refused: two are open
        reader.bench.core.snapshots.log_bytes = reader.bench.core.config.max_log_bytes
        reader.bench.keeper.take_if_due()
        reader.take(index, b"at %d" % index)
        reader.pass_time(PAUSE_SECONDS)
    reader.heard()
    assert reader.bench.core.log.first_index == 21  # compacted meanwhile
    for stream in (STREAM, b"other"):
        reader.read(0, stream)
        reader.pass_time(SLICE_PAUSE_SECONDS)
        assert reader.heard() == [SnapshotData(2, 0, b"at 10")]
        reader.close(stream)
        reader.pass_time(PAUSE_SECONDS)
        reader.heard()
    with pytest.raises(KeyError):
        reader.bench.storage.read_snapshot(10, 0, 1)
    assert reader.bench.storage.read_snapshot(20, 0, 9) == b"at 20"


def test_what_is_read_outlasts_a_snapshot_of_the_leader() -> None:
    reader = Reader()
    reader.open(least_index=10)
    reader.take(10, b"at 10")
    reader.heard()
    install(reader.bench, [1] * 10 + [2] * 20, term=3)
    reader.read(0)
    assert reader.heard() == [SnapshotData(2, 0, b"at 10")]
    reader.close()
    reader.pass_time(PAUSE_SECONDS)
    with pytest.raises(KeyError):
        reader.bench.storage.read_snapshot(10, 0, 1)


def test_who_waits_while_a_leaders_snapshot_comes_in_gets_that_one() -> None:
    reader = Reader()
    chunks = chunks_of([1] * 10 + [2] * 20, 3)
    reader.bench.core.step("b", chunks[0])
    ready = reader.bench.core.ready()
    reader.bench.keeper.write(ready)
    reader.bench.core.advance()
    reader.open(least_index=25)
    install(reader.bench, [1] * 10 + [2] * 20, term=3)
    reader.bench.keeper.note_restored(SnapshotRestored(30))
    [opened] = reader.heard()
    assert isinstance(opened, SnapshotOpened) and opened.index == 30
    assert not any(isinstance(each, TakeSnapshot) for each in reader.asked)


def test_who_waits_hears_how_far_it_is_and_may_ask_again() -> None:
    reader = Reader()
    reader.open(least_index=10)
    reader.bench.keeper.take_slice(SnapshotSlice(10, 0, b"abc", False), 0.0)
    reader.pass_time(PENDING_ANSWER_SECONDS)
    assert reader.heard() == [SnapshotPending(1, 3)]
    reader.open(least_index=0, ticket=7)
    reader.open(least_index=0, ticket=8)
    assert reader.heard() == [SnapshotPending(7, 3)]
    reader.bench.keeper.take_slice(SnapshotSlice(10, 3, b"", True), reader.bench.now)
    [opened] = reader.heard()
    assert isinstance(opened, SnapshotOpened) and opened.ticket == 8
    reader.open(least_index=0, ticket=9)
    assert reader.heard() == [replace(opened, ticket=9)]


def test_streams_and_waiting_reads_are_bounded() -> None:
    reader = Reader()
    reader.open(least_index=10)
    reader.take(10, b"abc")
    for number in range(MAX_STREAMS - 1):
        reader.open(least_index=10, stream=b"%d" % number)
    reader.heard()
    reader.open(least_index=10, stream=b"one too many")
    [refusal] = reader.heard()
    assert isinstance(refusal, Refused) and refusal.reason == "overloaded"
    for _ in range(MAX_WAITING_READS + 2):
        reader.read(0)
    kinds = [type(each) for each in reader.heard()]
    assert kinds == [SnapshotData, Refused]
    for _ in range(MAX_WAITING_READS):
        assert reader.heard() == []
        reader.commit_more(1)
        reader.pass_time(SLICE_PAUSE_SECONDS)
        assert [type(each) for each in reader.heard()] == [SnapshotData]


def test_several_slices_are_read_in_a_turn_while_no_write_comes() -> None:
    reader = Reader()
    reader.open(least_index=10)
    reader.take(10, b"abc")
    for _ in range(MAX_WAITING_READS):
        reader.read(0)
    reader.heard()
    reader.pass_time(SLICE_PAUSE_SECONDS)
    for _ in range(2):
        assert reader.heard() == [SnapshotData(2, 0, b"abc")] * SLICES_WHILE_NO_WRITE
        reader.pass_time(PAUSE_WHILE_NO_WRITE_SECONDS)


def drafting(least_index: int, written_bytes: int) -> Reader:
    """A client waits for a snapshot. One at index 10 is being taken, and its storage can read the draft."""
    reader = Reader()
    reader.bench.storage.read_draft = lambda offset, _: b"draft" if offset < written_bytes else None
    reader.open(least_index=10, stream=b"other")
    reader.close(b"other")
    reader.open(least_index)
    reader.heard()
    reader.bench.keeper.take_slice(SnapshotSlice(10, 0, bytes(written_bytes), False), reader.bench.now)
    return reader


def test_what_is_written_of_a_snapshot_can_be_read_at_once() -> None:
    reader = drafting(10, PENDING_ANSWER_BYTES)
    assert reader.heard() == [SnapshotPending(1, PENDING_ANSWER_BYTES)]
    reader.read(0)
    reader.read(PENDING_ANSWER_BYTES)
    reader.pass_time(SLICE_PAUSE_SECONDS)
    assert reader.heard() == [SnapshotData(2, 0, b"draft"), SnapshotGone(2)]


def test_a_client_that_was_not_waiting_hears_of_a_full_disk_when_it_asks_again() -> None:
    """A distant one. Each of its questions began another snapshot, which filled the disk again."""
    reader = drafting(10, PENDING_ANSWER_BYTES)
    reader.heard()
    reader.exports.refuse_waiting()
    reader.open(least_index=10, ticket=5)
    assert reader.heard() == [SnapshotGone(5, is_for_want_of_room=True)] and not reader.exports.is_awaited()
    reader.open(least_index=10, ticket=6)
    assert reader.heard() == [] and reader.exports.is_awaited()


def test_a_client_is_not_told_of_every_slice_that_is_written() -> None:
    reader = drafting(10, PENDING_ANSWER_BYTES)
    reader.open(least_index=10)
    reader.heard()
    reader.bench.keeper.take_slice(SnapshotSlice(10, PENDING_ANSWER_BYTES, b"more", False), reader.bench.now)
    assert reader.heard() == []


@pytest.mark.parametrize("least_index", [0, 11])
def test_a_draft_that_may_lack_acknowledged_writes_cannot_be_read(least_index: int) -> None:
    reader = drafting(least_index, PENDING_ANSWER_BYTES)
    reader.read(0)
    assert reader.heard() == [SnapshotGone(2)]


def test_a_slice_has_a_bounded_size() -> None:
    reader = Reader()
    reader.open(least_index=10)
    reader.take(10, bytes(3 * STREAM_SLICE_BYTES))
    reader.heard()
    reader.read(1)
    [data] = reader.heard()
    assert isinstance(data, SnapshotData) and len(data.data) == STREAM_SLICE_BYTES


def test_a_stream_that_nobody_reads_is_closed() -> None:
    reader = Reader()
    reader.open(least_index=10)
    reader.take(10, b"abc")
    reader.pass_time(IDLE_SECONDS / 2)
    reader.read(0)
    reader.heard()
    reader.pass_time(IDLE_SECONDS / 2)
    reader.read(0)
    assert [type(each) for each in reader.heard()] == [SnapshotData]
    assert reader.exports.in_use() == {10}
    reader.pass_time(IDLE_SECONDS)
    assert reader.exports.in_use() == frozenset() and reader.exports.due_at() == inf
    reader.read(0)
    assert reader.heard() == [SnapshotGone(2)]


def test_a_client_that_asks_again_is_refused_too_if_no_leader_confirms_the_index() -> None:
    reader = Reader()
    first = OpenSnapshot(1, STREAM)
    assert reader.exports.open(first, 0.0)
    assert not reader.exports.open(OpenSnapshot(2, STREAM), 0.0)
    reader.exports.refuse_open(first)
    assert reader.heard() == [SnapshotPending(1, 0), Refused([2], "no_leader", None)]
    assert reader.exports.due_at() == inf


def test_a_stream_that_is_closed_before_the_leader_confirms_its_index_takes_no_snapshot() -> None:
    reader = Reader()
    reader.exports.open(OpenSnapshot(1, STREAM), 0.0)
    reader.close()
    reader.exports.set_least_index(STREAM, 10)
    reader.bench.keeper.take_if_due()
    assert reader.heard() == [SnapshotGone(1), SnapshotClosed(3)] and reader.asked == []


def test_who_waits_on_a_full_disk_is_told_so_and_who_reads_goes_on() -> None:
    reader = Reader()
    reader.open(least_index=10)
    reader.take(10, b"at 10")
    reader.commit_more(5)
    reader.pass_time(REQUEST_PAUSE_SECONDS)
    reader.open(least_index=15, stream=b"late", ticket=5)
    reader.heard()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(MemoryStorage, "begin_snapshot", _no_room)
        reader.take(15, b"at 15")
    assert reader.heard() == [SnapshotGone(5, is_for_want_of_room=True)]
    reader.bench.keeper.check_room(False, 1 << 40, 0, 0.0)
    reader.read(0)
    assert reader.heard() == [SnapshotData(2, 0, b"at 10")] and reader.asked == []


def _no_room(*_: object) -> None:
    raise DiskFull(Path("snapshot.tmp"), "no room")
