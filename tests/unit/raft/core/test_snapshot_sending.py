"""A leader that sends snapshots, and a node that decides when to take one and how far to compact."""

from collections import deque
from dataclasses import replace
from random import Random

import pytest

from raft.core.entries import SnapshotMeta
from raft.core.errors import InvariantBroken
from raft.core.invariants import check_log
from raft.core.log import ENTRY_OVERHEAD_BYTES
from raft.core.messages import (
    AppendEntries,
    AppendResponse,
    Heartbeat,
    HeartbeatResponse,
    InstallSnapshot,
    InstallSnapshotResponse,
)
from raft.core.progress import STALLED_TIMEOUTS, ProgressState
from raft.core.raft_config import RaftConfig
from raft.core.ready import Role
from raft.core.snapshot_schedule import TAIL_SHARE
from raft.core.snapshot_sender import BURST_CHUNKS, SLOW_INTERVALS, SnapshotSender
from tests.unit.raft.core.network import drain, make_core, outgoing
from tests.unit.raft.core.snapshot_network import (
    BODIES,
    SMALL,
    SnapshotNetwork,
    behind,
    chunks_of,
    converge,
    fall_silent,
    find_out,
    install,
)

# -- the sender ------------------------------------------------------------------------------------------


def sent_offsets(network: SnapshotNetwork) -> list[int]:
    return [message.offset for message in network.sent(InstallSnapshot, "a", "c")]


def test_a_window_of_chunks_is_on_the_way_and_after_a_loss_one_asks() -> None:
    network = behind()
    a = network["a"]
    a.progress["c"].become_probe(1)

    def chunks() -> list[tuple[int, bool]]:
        work = drain(a).snapshots
        return [] if work is None else [(each.offset, bool(each.configuration)) for _, each in work.chunks]

    assert chunks() == [(0, True), (20, False), (40, False)]
    a.step("c", InstallSnapshotResponse(1, 11, 40, 20))  # it has a part from an earlier leader
    assert chunks() == [(60, False), (80, False)]
    a.step("c", InstallSnapshotResponse(1, 11, 60, 60))
    assert chunks() == [(100, False)]
    a.step("c", InstallSnapshotResponse(1, 11, 40, 40))  # late
    assert chunks() == []
    a.step("c", InstallSnapshotResponse(1, 11, 60, 100))  # to the third: the second was lost
    assert chunks() == [(60, False)]
    a.step("c", InstallSnapshotResponse(1, 11, 60, 120))  # to the fourth: as good as the third's
    assert chunks() == []
    a.step("c", InstallSnapshotResponse(1, 11, 80, 80))
    assert chunks() == [(80, False), (100, False), (120, False)]
    a.step("c", InstallSnapshotResponse(1, 11, 0, 100))  # it was restarted
    assert chunks() == [(0, True)]


def transfer(chunks: int, round_trip: float, chunks_per_interval: float) -> tuple[int, int]:
    """Sends a snapshot to a peer that takes chunks at this rate. Times are in heartbeat intervals.

    Returns how long it takes, and how many chunks are on the way at most.
    """
    config = RaftConfig(snapshot_chunk_bytes=20)
    sender = SnapshotSender(SnapshotMeta(11, 1, b"members", chunks * 20, 0), config)
    answered_at: deque[float] = deque()  # for each chunk that is on its way
    now, intervals, taken, most, free_at = 0.0, 0, 0, 0, 0.0
    while taken < chunks:
        while sender.wants_chunk():
            sender.next_chunk(1)
            free_at = max(free_at, now + round_trip / 2) + 1 / chunks_per_interval
            answered_at.append(free_at + round_trip / 2)
        most = max(most, len(answered_at))
        if answered_at[0] <= intervals + 1:
            now = answered_at.popleft()
            taken += 1
            sender.acknowledge(taken * 20, taken * 20)
        else:
            intervals += 1
            now = float(intervals)
            sender.end_interval()
    return intervals, most


@pytest.mark.parametrize(("round_trip", "intervals"), [(0.7, 12), (2.5, 36)])
def test_a_distant_peer_soon_has_as_much_of_a_snapshot_on_the_way_as_of_the_log(
    round_trip: float, intervals: int
) -> None:
    """90 MiB, 35 and 125 ms away. With a larger window every 0.8 s they took twice as long at 35 ms."""
    config = RaftConfig()
    assert transfer(360, round_trip, 100) == (intervals, config.max_inflight_snapshot_chunks)
    assert config.max_inflight_snapshot_chunks * config.snapshot_chunk_bytes == config.max_inflight_bytes


@pytest.mark.parametrize("chunks_per_interval", [4, 20, 100])
def test_a_near_peer_has_few_chunks_on_the_way(chunks_per_interval: float) -> None:
    """It takes no more from a larger window, and all else on the link would wait behind the chunks."""
    assert transfer(2000, 0.01, chunks_per_interval)[1] == 2 * BURST_CHUNKS


def test_a_peer_with_a_slow_link_has_few_chunks_on_the_way() -> None:
    assert transfer(100, 0.7, 0.1)[1] == BURST_CHUNKS


def test_chunks_that_a_window_has_room_for_leave_over_several_turns() -> None:
    """To read all of them from the disk would hold up a heartbeat."""
    network = behind(replace(SMALL, snapshot_chunk_bytes=2, max_inflight_snapshot_chunks=32))
    find_out(network)
    a = network["a"]

    def turns() -> list[int]:
        """How many chunks leave in each."""
        left = []
        while a.has_ready():
            work = drain(a).snapshots
            left.append(0 if work is None else len(work.chunks))
        return left

    a.step("c", InstallSnapshotResponse(1, 11, 40, 2))
    assert sum(turns()) == 4
    a.step("c", InstallSnapshotResponse(1, 11, 48, 48))
    for _ in range(SLOW_INTERVALS):
        a.heartbeat()
    assert turns() == [4, 4]


def test_a_peer_that_owes_answers_is_asked_behind_the_chunks_and_sent_none_twice() -> None:
    """Its answer to a heartbeat says nothing of chunks, which are slower on their way: each of them was sent
    again and again over a slow link."""
    network = behind()
    a = network["a"]
    a.progress["c"].become_probe(1)
    assert drain(a).snapshots is not None
    for _ in range(3):
        a.step("c", HeartbeatResponse(1, 0))
        ready = drain(a)
        (question,) = outgoing(ready, InstallSnapshot, to="c")
        assert ready.snapshots is None and (question.offset, question.data) == (60, b"")
    a.step("c", InstallSnapshotResponse(1, 11, 0, 60))
    work = drain(a).snapshots
    assert work is not None and work.chunks[0][1].offset == 0  # it was lost indeed


def test_a_peer_that_is_connected_again_is_asked_at_once() -> None:
    """What it was sent before is lost. It waited for the next heartbeat, and for the answer to that."""
    network = behind()
    a = network["a"]
    a.progress["c"].match_index = 0
    a.progress["c"].become_probe(a.last_index + 1)
    assert outgoing(drain(a), AppendEntries, to="c")
    assert not a.has_ready()
    a.peer_found("c")
    (question,) = outgoing(drain(a), AppendEntries, to="c")
    assert question.prev_index == a.last_index
    a.peer_found("nobody")
    assert not outgoing(drain(a), AppendEntries)


def test_a_peer_that_is_connected_again_first_hears_what_it_has_acknowledged() -> None:
    """It may run on an old copy of its disk. A snapshot that came sooner would hide that."""
    a = behind()["a"]
    assert a.progress["c"].match_index == 1
    a.progress["c"].become_probe(2)
    drain(a)
    a.peer_found("c")
    ready = drain(a)
    assert [beat.commit_index for beat in outgoing(ready, Heartbeat, to="c")] == [1]
    assert not outgoing(ready, AppendEntries) and ready.snapshots is None


def test_others_are_served_while_a_snapshot_is_sent() -> None:
    """Raft §7: who lags far behind is sent a snapshot; the log goes on for the others."""
    network = behind(replace(SMALL, snapshot_chunk_bytes=10))
    find_out(network)
    for number in range(3):
        network.cores["a"].propose([b"%d" % number])
        network.pump(2)
    assert network["a"].progress["c"].state is ProgressState.SNAPSHOT
    assert network["a"].commit_index >= 13 and len(network.applied["b"]) >= 12


def test_lost_chunks_are_sent_again_after_a_heartbeat() -> None:
    """Every chunk on the way is lost, twice; then the transfer goes on where the peer is."""
    network = behind()
    find_out(network)
    network.pump(3)
    for _ in range(10):
        network.are_chunks_lost = True
        network.cores["a"].heartbeat()
        network.pump()
    assert network["a"].progress["c"].state is ProgressState.SNAPSHOT
    network.are_chunks_lost = False
    for _ in range(3):
        network.beat("a")
    assert network.applied["c"] == network.applied["a"]


@pytest.mark.parametrize("rounds", range(2, 16))
def test_the_receiver_is_restarted_in_the_middle(rounds: int) -> None:
    """Raft §7, figure 13: it has forgotten what it received, says so, and is sent all of it again."""
    network = behind()
    find_out(network)
    network.pump(rounds)
    network.restart("c")
    converge(network)


@pytest.mark.parametrize("rounds", range(2, 12, 2))
def test_the_leader_changes_in_the_middle(rounds: int) -> None:
    """Dissertation 5.1.3: another leader begins its own snapshot anew."""
    network = behind()
    network.snapshot("b")
    find_out(network)
    network.pump(rounds)
    network.isolate("a")
    network.elect("b")
    network.heal()
    converge(network)
    shared = [m for m in network.sent(InstallSnapshot, "b", "c") if m.offset == 0]
    assert len(shared) <= 1


def test_who_has_what_comes_before_the_log_needs_no_newer_snapshot() -> None:
    """It was silent while it synced the one before: a whole new one was sent after that, and so on."""
    network = behind(replace(SMALL, trailing_entries=5))
    find_out(network)
    a = network["a"]
    assert a.log.snapshot_index == 6 and a.progress["c"].sender is not None
    a.step("c", AppendResponse(1, 5))
    assert a.progress["c"].state is ProgressState.SNAPSHOT
    a.step("c", AppendResponse(1, 6))
    assert (a.progress["c"].state, a.progress["c"].next_index) == (ProgressState.REPLICATE, 7)


def test_a_snapshot_is_not_kept_for_a_peer_that_is_there_and_does_not_get_it() -> None:
    network = behind()
    find_out(network)
    a = network["a"]
    for _ in range(STALLED_TIMEOUTS):
        assert a.progress["c"].sender is not None
        for name in ("b", "c"):
            a.step(name, HeartbeatResponse(1, 0))
        drain(a)
        a.check_quorum()
    assert a.progress["c"].sender is None and a.role is Role.LEADER


def test_late_answers_of_an_earlier_transfer_move_nothing() -> None:
    network = behind()
    find_out(network)
    network.pump()
    a = network["a"]
    sender = a.progress["c"].sender
    assert sender is not None
    before = sender.received_bytes
    a.step("c", InstallSnapshotResponse(1, 5, before + 20, before + 20))
    assert sender.received_bytes == before and not sender.wants_chunk()
    a.step("c", InstallSnapshotResponse(1, 11, 1 << 40, 20))
    drain(a)
    assert sender.wants_chunk() is False


# -- when to take one, and how far to compact ------------------------------------------------------------


def test_a_snapshot_is_due_when_the_log_is_long_and_a_quarter_as_large_as_the_last_one() -> None:
    """Dissertation 5.1.2: and whatever the count, when it is too large to be kept."""
    config = replace(SMALL, snapshot_interval_entries=5, max_log_bytes=2000)
    network = SnapshotNetwork("a", config=config)
    network.elect("a")
    snapshots = network["a"].snapshots
    network.propose("a", *BODIES[:3])
    assert not snapshots.is_due()
    network.propose("a", b"x")
    assert snapshots.is_due()
    network.propose("a", bytes(300))
    meta = network.snapshot("a")
    assert meta.size_bytes > 300 and not snapshots.is_due()
    network.propose("a", *BODIES[:6])
    assert snapshots.log_bytes < meta.size_bytes / 4
    assert not snapshots.is_due()  # six entries are less than a quarter of its bytes
    network.propose("a", bytes(meta.size_bytes // 4))
    assert snapshots.log_bytes < meta.size_bytes / 2
    assert snapshots.is_due()
    network.snapshot("a")
    network.propose("a", bytes(2000))
    assert snapshots.is_due()  # one entry


def test_none_is_due_while_a_leader_is_about_to_replace_everything() -> None:
    config = replace(SMALL, snapshot_interval_entries=1)
    core = make_core(log=[1, 1, 1], commit_index=3, config=config)
    drain(core)
    assert core.snapshots.is_due()
    install(core, chunks_of([1, 1, 1, 1, 2], term=4)[:2])
    assert not core.snapshots.is_due()


def test_trailing_entries_stay_and_what_live_peers_need_but_no_more_than_since_the_snapshot_before() -> None:
    config = replace(SMALL, trailing_entries=3)
    network = SnapshotNetwork(config=config)
    network.elect("a")
    network.propose("a", *BODIES)
    network.beat("a")
    network.snapshot("a")
    a = network["a"]
    assert a.log.first_index == 9  # 8 = 11 - 3 and all before it went
    network.isolate("c")
    network.propose("a", *BODIES)
    network.snapshot("a")
    assert a.log.first_index == 12  # c was heard not long ago, and has 11
    network.propose("a", *BODIES)
    network.snapshot("a")
    assert a.log.first_index == 22  # 21 is where the snapshot before was
    fall_silent(network)
    network.propose("a", *BODIES)
    network.snapshot("a")
    assert a.log.first_index == 39  # c is silent: nothing is kept for it
    with pytest.raises(InvariantBroken, match="no snapshot stands"):
        a.compact(42)


def test_trailing_entries_that_are_large_are_fewer() -> None:
    """Ten thousand of a megabyte each stayed, in memory and on the disk, whatever the log was allowed."""
    size_bytes = 100 + ENTRY_OVERHEAD_BYTES
    network = SnapshotNetwork(
        config=replace(SMALL, trailing_entries=50, max_log_bytes=TAIL_SHARE * 5 * size_bytes)
    )
    network.elect("a")
    network.propose("a", *[bytes(100)] * 40)
    network.beat("a")
    network.snapshot("a")
    log = network["a"].log
    assert log.snapshot_index == network["a"].snapshots.index - 5


def test_a_snapshot_that_is_being_sent_is_in_use_until_its_peer_has_it() -> None:
    network = behind()
    find_out(network)
    a = network["a"]
    assert a.snapshots.in_use(a.progress) == frozenset({11})
    network.cores["a"].propose([b"x"])
    while len(network.applied["a"]) == 11:
        network.pump()
    network.snapshot("a")
    assert a.snapshots.in_use(a.progress) == frozenset({11})
    assert network.storages["a"].read_snapshot(11, 0, 1)
    converge(network)
    assert a.snapshots.in_use(a.progress) == frozenset()


def test_a_log_that_is_longer_than_it_may_be_stays_for_the_receiver_of_a_snapshot_too() -> None:
    """As it does for who lags: since the snapshot before the newest."""
    network = behind(replace(SMALL, max_log_bytes=50))
    find_out(network)
    while network["a"].progress["c"].state is ProgressState.SNAPSHOT:
        network["a"].propose([b"load"])
        network.pump()
    assert network["a"].snapshots.log_bytes > 50
    network.snapshot("a")
    converge(network)
    assert {message.index for message in network.sent(InstallSnapshot, "a", "c")} == {11}


def test_what_came_since_a_snapshot_stays_until_its_receiver_has_that_too() -> None:
    """Two more were taken under load, and the log before them went: it needed another one at once."""
    network = behind(replace(SMALL, snapshot_chunk_bytes=10))
    find_out(network)
    a, progress = network["a"], network["a"].progress["c"]
    while progress.state is ProgressState.SNAPSHOT:
        a.propose([b"load"])
        network.pump()
        if a.snapshots.index == 11 and len(network.applied["a"]) > 14:
            network.snapshot("a")
    network.snapshot("a")
    assert (a.snapshots.index > 15, progress.match_index) == (True, 11)
    converge(network)
    assert {message.index for message in network.sent(InstallSnapshot, "a", "c")} == {11}


# -- everything at once ----------------------------------------------------------------------------------


@pytest.mark.parametrize("seed", range(30))
def test_random_snapshots_losses_restarts_and_elections(seed: int) -> None:
    """Every node applies one and the same history, whatever is lost, and all agree in the end."""
    chance = Random(seed)
    config = replace(
        SMALL, snapshot_chunk_bytes=chance.choice([10, 60, 1000]), trailing_entries=chance.choice([0, 3])
    )
    network = SnapshotNetwork(config=config)
    network.elect("a")
    history: list[object] = []
    for step in range(150):
        name = chance.choice("abc")
        core = network[name]
        action = chance.randrange(12)
        if action < 4 and core.role is Role.LEADER:
            core.propose([b"%d" % step] * chance.randrange(1, 4))
        elif action == 4 and len(network.applied[name]) > core.snapshots.index:
            network.snapshot(name)
        elif action == 5:
            network.restart(name)
        elif action == 6:
            for each in network.cores.values():
                each.leader_silent()
            core.campaign()
        elif action == 7:
            network.heal() if network.cut_links else network.isolate(name)
        elif action == 8:
            network.mail = [mail for mail in network.mail if chance.random() < 0.7]
        elif action == 9:
            chance.shuffle(network.mail)
        core.heartbeat()
        network.pump()
        for applied in network.applied.values():
            shared = min(len(applied), len(history))
            assert applied[:shared] == history[:shared]
            history += applied[shared:]
    network.heal()
    network.settle()
    for name in "abc":
        if not any(core.role is Role.LEADER for core in network.cores.values()):
            for core in network.cores.values():
                core.leader_silent()
            network[name].campaign()
            network.settle()
    converge(network)
    for core in network.cores.values():
        check_log(core)
