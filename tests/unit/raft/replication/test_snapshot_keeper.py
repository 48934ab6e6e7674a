"""Snapshots at work in one node: slices from the applier to the disk, and from the disk to the applier."""

from math import inf

import pytest

from raft.applier.snapshots import Slices
from raft.core import Core
from raft.core.entries import EntryBatch, EntryKind, HardState, Recovered
from raft.core.membership import Configuration
from raft.core.messages import AppendEntries
from raft.core.raft_config import RaftConfig
from raft.replication.early_snapshots import LOW_LOAD_SECONDS, MAX_LOW_LOAD_ENTRIES_PER_SECOND, LowLoadPolicy
from raft.replication.snapshot_manager import (
    COMPACTION_STEP_ENTRIES,
    MAX_SLICES_PER_TURN,
    MAX_TIME_SHARE,
    MAX_TURN_SECONDS,
    PAUSE_SECONDS,
)
from raft.snapshot_actor_messages import (
    SLICE_BYTES,
    IncomingSlice,
    InstalledSlice,
    InstalledSliceWanted,
    NextSlice,
    RestoreSnapshot,
    SnapshotGivenUp,
    SnapshotRestored,
    SnapshotSlice,
    TakeSnapshot,
)
from tests.unit.raft.core.snapshot_network import chunks_of
from tests.unit.raft.replication.keeper_bench import Bench, install


def test_no_snapshot_is_due_until_a_restarted_node_has_its_log_applied_again() -> None:
    """It took a tenth of the time of a restart, and the log behind it was still long."""
    entries = [(1, EntryKind.COMMAND, bytes(100_000))] * 200
    core = Core(
        "a",
        Configuration("abc"),
        Recovered(HardState(1, None, 200), 1, entries),
        RaftConfig(snapshot_interval_entries=1),
    )
    due = []
    while core.has_ready():
        core.ready()
        core.advance()
        due.append(core.snapshots.is_due())
    assert len(due) > 1 and due == [False] * (len(due) - 1) + [True]


def test_a_snapshot_is_taken_slice_by_slice_with_a_pause_between() -> None:
    bench = Bench()
    keeper = bench.keeper
    keeper.take_if_due()
    keeper.take_if_due()
    assert bench.take() == [TakeSnapshot()]
    keeper.take_slice(SnapshotSlice(10, 0, b"ab", False), bench.now)
    keeper.on_time(bench.now)
    assert bench.take() == []
    bench.wait()
    assert bench.take() == [NextSlice(10, 1, PAUSE_SECONDS * MAX_TIME_SHARE)]
    keeper.take_slice(SnapshotSlice(10, 2, b"c", True), bench.now)
    assert bench.core.snapshots.index == 10 and bench.core.log.first_index == 1
    bench.wait()
    assert bench.core.log.first_index == 11 and bench.storage.load().first_index == 11
    snapshot = bench.storage.load().snapshot
    assert snapshot is not None and snapshot.configuration == Configuration("abc").encode()
    assert bench.storage.read_snapshot(10, 0, 9) == b"abc"
    keeper.take_if_due()
    assert bench.take() == [] and keeper.due_at == inf


def test_a_long_log_is_compacted_in_steps() -> None:
    """No turn frees more than a bounded number of entries."""
    bench = Bench(count=2 * COMPACTION_STEP_ENTRIES + 5)
    bench.keeper.take_if_due()
    last = bench.core.last_index
    bench.keeper.take_slice(SnapshotSlice(last, 0, b"x", True), bench.now)
    starts = []
    while bench.keeper.due_at < inf:
        bench.wait()
        starts.append(bench.core.log.snapshot_index)
    assert starts == [COMPACTION_STEP_ENTRIES, 2 * COMPACTION_STEP_ENTRIES, last]


def test_the_log_that_an_installed_snapshot_replaced_is_given_up_in_steps() -> None:
    bench = Bench(count=2 * COMPACTION_STEP_ENTRIES + 5)
    install(bench, [1] * (2 * COMPACTION_STEP_ENTRIES + 30), term=3)
    left = []
    while bench.keeper.due_at < inf:
        bench.wait()
        left.append(len(bench.core.log._replaced))
    assert left[:3] == [COMPACTION_STEP_ENTRIES + 5, 5, 0]


def test_what_came_damaged_is_received_again_after_the_next_check() -> None:
    bench = Bench()
    terms = [1] * 10 + [2] * 20
    *_, last = chunks_of(terms, term=3)
    for chunk in chunks_of(terms, term=3):
        bench.core.step("b", chunk.with_data(b"?" * len(chunk.data)) if chunk == last else chunk)
    bench.keeper.write(bench.core.ready())
    bench.core.advance()
    assert bench.core.snapshots.receiver.is_suspended
    bench.keeper.check_room(False, 1 << 40, 0, bench.now)
    install(bench, terms, term=3)
    assert bench.core.snapshots.index == 30


@pytest.mark.parametrize("has_slice", [True, False])
def test_the_applier_hears_that_its_snapshot_is_given_up_for_one_that_then_breaks_off(
    has_slice: bool,
) -> None:
    """It keeps the state as it was for as long as it believes that somebody wants the rest: nothing of the
    past is swept away meanwhile."""
    bench = Bench()
    keeper = bench.keeper
    keeper.take_if_due()
    if has_slice:
        keeper.take_slice(SnapshotSlice(10, 0, b"own", False), bench.now)
    bench.take()
    first, *_ = chunks_of([1] * 10 + [2] * 20, term=3)
    bench.core.step("b", first)
    bench.keeper.write(bench.core.ready())
    bench.core.advance()
    if not has_slice:  # it was on its way
        keeper.take_slice(SnapshotSlice(10, 0, b"own", False), bench.now)
    assert SnapshotGivenUp(10) in bench.take()


def test_a_leaders_snapshot_is_given_to_the_applier_in_slices_and_ends_the_own_one() -> None:
    bench = Bench()
    keeper = bench.keeper
    keeper.take_if_due()
    keeper.take_slice(SnapshotSlice(10, 0, b"own", False), bench.now)
    bench.take()
    install(bench, [1] * 10 + [2] * 20, term=3)
    meta = bench.core.snapshots.newest
    assert meta is not None and meta.index == 30
    given_up, *incoming, restore = bench.take()
    assert (given_up, restore) == (SnapshotGivenUp(10), RestoreSnapshot(30, meta.size_bytes, meta.term))
    content = bench.storage.read_snapshot(30, 0, meta.size_bytes)
    assert incoming == [IncomingSlice(30, 2, at, content[at : at + 30]) for at in range(0, len(content), 30)]
    keeper.take_slice(SnapshotSlice(10, 3, b"own, late", True), bench.now)
    assert bench.take() == [SnapshotGivenUp(10)]
    assert bench.core.snapshots.index == 30
    bench.wait()
    assert bench.take() == []
    keeper.give_installed_slice(InstalledSliceWanted(10, 0))
    assert bench.take() == []
    keeper.give_installed_slice(InstalledSliceWanted(30, 0))
    [given] = bench.take()
    assert isinstance(given, InstalledSlice) and len(given.data) == meta.size_bytes
    assert bench.core.snapshots.is_restoring
    keeper.note_restored(SnapshotRestored(30))
    assert not bench.core.snapshots.is_restoring
    assert bench.storage.load().hard_state.term == 3


def test_a_large_snapshot_is_given_to_the_applier_piece_by_piece() -> None:
    bench = Bench()
    bench.keeper.take_if_due()
    content = bytes(range(256)) * 4096  # 1 MiB
    bench.keeper.take_slice(SnapshotSlice(10, 0, content, True), bench.now)
    bench.take()
    given = b""
    while len(given) < len(content):
        bench.keeper.give_installed_slice(InstalledSliceWanted(10, len(given)))
        [piece] = bench.take()
        assert isinstance(piece, InstalledSlice) and 0 < len(piece.data) < len(content)
        given += piece.data
    assert given == content


def test_a_late_slice_of_a_snapshot_that_was_given_up_is_not_written() -> None:
    bench = Bench(interval=2)
    keeper = bench.keeper
    keeper.take_if_due()
    keeper.take_slice(SnapshotSlice(10, 0, b"a", False), bench.now)
    keeper.take_slice(SnapshotSlice(9, 5, b"late", True), bench.now)
    keeper.take_slice(SnapshotSlice(10, 1, b"b", True), bench.now)
    assert bench.storage.read_snapshot(10, 0, 9) == b"ab"


def busy_snapshot(turn_seconds: float, log_bytes_per_second: int) -> tuple[float, int, int]:
    """Of a snapshot of 20 MB, while no turn is shorter: seconds, the log since then, the longest slice."""
    bench = Bench()
    slices, longest = Slices(iter([bytes(1000)] * 20_000)), 0
    bench.keeper.take_if_due()
    for _ in range(100_000):
        for message in bench.take():  # the applier's part of the turn before
            count = message.count if isinstance(message, NextSlice) else 1
            offset = slices.offset
            parts = [slices.next_slice() for _ in range(count)]
            data, is_last = b"".join(part for part, _ in parts), parts[-1][1]
            longest = max(longest, len(data))
            bench.keeper.take_slice(SnapshotSlice(10, offset, data, is_last), bench.now)
        if bench.core.snapshots.index == 10:
            return bench.now, bench.core.snapshots.log_bytes, longest
        bench.now += turn_seconds
        bench.core.snapshots.log_bytes += int(turn_seconds * log_bytes_per_second)
        bench.keeper.on_time(bench.now)
    raise AssertionError("the snapshot was never finished")


@pytest.mark.parametrize("turn_seconds", [0.001, 0.010, 0.030, 0.060, 0.096])
def test_a_busy_node_finishes_its_snapshot_before_the_log_outgrows_it(turn_seconds: float) -> None:
    """Its turns are long. With one slice a turn the log would grow many times as large as the state."""
    seconds, log_bytes, longest = busy_snapshot(turn_seconds, 9_000_000)
    assert seconds < 3.2
    assert log_bytes < 29_000_000  # the snapshot has 20
    assert longest <= MAX_SLICES_PER_TURN * SLICE_BYTES
    assert busy_snapshot(turn_seconds, 4_000_000)[1] < 13_000_000


def test_a_turn_has_one_slice_as_long_as_the_log_does_not_outgrow_the_snapshot() -> None:
    """Turns are long as well where others have the processor: to do more in them would make them longer."""
    assert busy_snapshot(0.030, 500_000)[2] == SLICE_BYTES
    assert busy_snapshot(0.001, 4_000_000)[2] == SLICE_BYTES  # and where there are turns enough
    assert busy_snapshot(5.0, 100_000_000)[2] == MAX_SLICES_PER_TURN * SLICE_BYTES


def test_a_long_turn_does_not_give_the_next_one_more_time_for_slices() -> None:
    """On a starved machine, the turns would grow until the leader is deposed."""
    bench = Bench()
    bench.keeper.take_if_due()
    bench.keeper.take_slice(SnapshotSlice(10, 0, b"a", False), bench.now)
    bench.take()
    bench.keeper.on_time(bench.now + 5)
    assert [message.seconds for message in bench.take()] == [MAX_TURN_SECONDS]


def test_what_was_handed_out_while_a_snapshot_was_written_counts_for_the_next_one() -> None:
    """Under load that is more than the snapshot. Not counted, it would lie in the log forever so long."""
    bench = Bench()
    snapshots = bench.core.snapshots
    before = snapshots.log_bytes
    bench.keeper.take_if_due()
    snapshots.log_bytes += 5000
    bench.keeper.take_slice(SnapshotSlice(10, 0, b"abc", True), bench.now)
    assert before > 0 and (snapshots.index, snapshots.log_bytes) == (10, 5000)


def test_slices_have_one_size_and_nothing_is_read_ahead() -> None:
    asked: list[int] = []

    def given() -> object:
        for number in range(4):
            asked.append(number)
            yield bytes([number]) * 5

    slices = Slices(given(), 8)  # type: ignore[arg-type]
    assert slices.next_slice() == (bytes([0] * 5 + [1] * 3), False)
    assert asked == [0, 1] and slices.offset == 8
    assert slices.next_slice() == (bytes([1] * 2 + [2] * 5 + [3]), False)
    assert slices.next_slice() == (bytes([3] * 4), True)
    assert Slices(iter([])).next_slice() == (b"", True)
    assert Slices(iter([b"12345678"]), 8).next_slice() in ((b"12345678", True), (b"12345678", False))


def test_a_slice_ends_where_the_machine_has_worked_long_enough() -> None:
    slices = Slices(iter([b"", b"ab", b"", b"", b"cdefgh", b"i", b""]), 4)
    found = [(slices.offset, *slices.next_slice()) for _ in range(6)]
    assert found == [
        (0, b"ab", False),
        (2, b"", False),
        (2, b"cdef", False),
        (6, b"ghi", False),
        (9, b"", True),
        (9, b"", True),
    ]


def test_a_fenced_node_begins_no_snapshot() -> None:
    """It would give its log up for a state that is wrong."""
    bench = Bench()
    bench.keeper.fence()
    bench.keeper.take_if_due()
    assert bench.take() == []


def test_a_node_that_comes_to_rest_takes_a_snapshot_sooner_so_that_a_restart_is_short() -> None:
    """A snapshot is due when the log is a quarter as large as the last one, or an eighth at low load."""
    bench = Bench()
    snapshots, keeper = bench.core.snapshots, bench.keeper

    def rest(seconds: int) -> list[object]:
        for _ in range(seconds):
            bench.now += 1.0
            keeper.check_room(False, 1 << 40, 0, bench.now)
        return bench.take()

    keeper.take_if_due()
    bench.take()
    keeper.take_slice(SnapshotSlice(10, 0, bytes(80_000), True), bench.now)
    hand_out(bench, 10, size_bytes=1500)
    assert 80_000 / 8 < snapshots.log_bytes < 80_000 / 4
    assert rest(int(LOW_LOAD_SECONDS) - 1) == []
    assert rest(2) == [TakeSnapshot()]


def test_the_few_entries_of_an_idle_cluster_count_as_low_load() -> None:
    low_load, few = LowLoadPolicy(), MAX_LOW_LOAD_ENTRIES_PER_SECOND
    assert not any(low_load.lasts(1000 * second, 0, float(second)) for second in range(1, 20))
    assert low_load.lasts(20_000 + few, 0, 20.0) is False
    quiet = [low_load.lasts(20_000 + few * second, 0, 20.0 + second) for second in range(1, 8)]
    assert quiet == [False] * 4 + [True] * 3
    assert not low_load.lasts(40_000, 0, 28.0)


def test_a_few_large_entries_are_no_low_load() -> None:
    low_load = LowLoadPolicy()
    assert not any(low_load.lasts(10 * second, second * (4 << 20), second) for second in range(1, 20))


def hand_out(bench: Bench, count: int, size_bytes: int) -> None:
    """So many more entries, committed and handed out."""
    core = bench.core
    first = core.last_index + 1
    batch = EntryBatch(first, [(1, EntryKind.COMMAND, bytes(size_bytes))] * count)
    core.step("b", AppendEntries(1, first - 1, 1, first + count - 1, batch))
    while core.has_ready():
        ready = core.ready()
        bench.storage.append(ready.hard_state, ready.batch)
        bench.storage.sync()
        core.advance()
