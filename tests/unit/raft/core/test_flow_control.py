"""What may be under way to a peer, and what becomes of it when the peer is away (dissertation 10.2)."""

import pytest

from raft.core import Core
from raft.core.errors import Overloaded
from raft.core.messages import AppendEntries, AppendResponse, Heartbeat, HeartbeatResponse
from raft.core.progress import STALLED_TIMEOUTS, ProgressState
from raft.core.raft_config import RaftConfig
from raft.core.ready import Role
from tests.unit.raft.core.cores import settled_leader
from tests.unit.raft.core.network import Network, drain, outgoing


def test_a_peer_that_was_silent_for_an_election_timeout_is_probed() -> None:
    core = settled_leader()
    for _ in range(3):
        core.propose([b"lost"])
        drain(core)
    core.step("b", AppendResponse(1, 4))
    core.check_quorum()  # c was heard at the beginning, b just now
    core.step("b", HeartbeatResponse(1, 0))
    core.check_quorum()
    assert core.progress["b"].state is ProgressState.REPLICATE
    silent = core.progress["c"]
    assert (silent.state, silent.next_index, len(silent.inflights)) == (ProgressState.PROBE, 2, 0)
    assert len(outgoing(drain(core), AppendEntries, to="c")) == 1
    for _ in range(5):
        core.propose([b"more"])
        assert not outgoing(drain(core), AppendEntries, to="c")  # one question, not five
    core.step("c", AppendResponse(1, 4))  # late, and welcome
    assert silent.state is ProgressState.REPLICATE
    assert sum(len(message.batch) for message in outgoing(drain(core), AppendEntries, to="c")) == 5


def test_a_leader_that_had_told_all_probes_a_silent_peer_though_nothing_else_happens() -> None:
    core = settled_leader()
    core.check_quorum()
    core.step("b", HeartbeatResponse(1, 0))
    drain(core)
    assert not core.has_ready()
    core.check_quorum()
    assert core.has_ready()
    assert len(outgoing(drain(core), AppendEntries, to="c")) == 1


def test_a_leader_whose_heartbeats_arrive_and_whose_appends_do_not_gives_up_at_last() -> None:
    """Each has a connection of its own. It led forever, and committed nothing."""
    core = settled_leader()
    for _ in range(3 * STALLED_TIMEOUTS):  # nothing is owed while nothing is sent
        beat(core)
    assert core.progress
    core.propose([b"lost"])
    for _ in range(STALLED_TIMEOUTS):
        beat(core)
    assert core.progress
    beat(core)
    assert not core.progress  # it leads no more


def test_a_leader_whose_appends_are_answered_slowly_leads_on() -> None:
    core = settled_leader()
    for number in range(10):
        core.propose([b"late"])
        for _ in range(STALLED_TIMEOUTS - 1):
            beat(core)
        core.step("b", AppendResponse(1, 1 + number))
    assert core.role is Role.LEADER


def beat(core: Core) -> None:
    """Of an election timeout with one round of heartbeats."""
    drain(core)
    for name in ("b", "c"):
        core.step(name, HeartbeatResponse(1, 0))
    core.check_quorum()


def test_a_peer_that_comes_back_gets_no_more_than_one_append_before_it_answers() -> None:
    network = Network("abc", config=RaftConfig(max_append_entries=2))
    leader = network.elect("a")
    network.isolate("c")
    for _ in range(3):
        leader.propose([b"x"] * 10)
        network.settle()
        network.heartbeats()
        leader.check_quorum()
    sent_before = len(network.sent(AppendEntries, to="c"))
    for _ in range(4):
        leader.propose([b"y"])
        network.settle()
    assert len(network.sent(AppendEntries, to="c")) - sent_before <= 1
    network.heal()
    network.heartbeats(2)
    assert network["c"].commit_index == leader.commit_index == leader.last_index


def test_the_window_to_one_peer_does_not_bind_the_others() -> None:
    core = settled_leader(config=RaftConfig(max_inflight_messages=2))
    for index in range(2, 8):
        core.propose([b"x"])
        drain(core)
        core.step("b", AppendResponse(1, index))
    assert core.commit_index == 7
    assert core.progress["c"].next_index == 4 and len(core.progress["c"].inflights) == 2


def test_heartbeats_leave_before_the_entries_of_the_turn_and_need_no_window() -> None:
    core = settled_leader(config=RaftConfig(max_inflight_messages=1, max_inflight_bytes=100))
    core.propose([bytes(1000)])
    core.heartbeat()
    core.read_index(1)
    kinds = [type(message) for to, message in drain(core).messages if to == "b"]
    assert kinds[:2] == [Heartbeat, AppendEntries]
    core.propose([bytes(1000)])
    core.heartbeat()
    messages = [message for to, message in drain(core).messages if to == "b"]
    assert [type(message) for message in messages] == [Heartbeat]  # the window is closed, and it leaves


def test_uncommitted_bytes_are_bounded_and_refused_beyond() -> None:
    core = settled_leader(config=RaftConfig(max_uncommitted_bytes=1000))
    core.propose([bytes(900)])
    with pytest.raises(Overloaded) as refusal:
        core.propose([bytes(200)])
    assert refusal.value.amount > refusal.value.limit == 1000
    assert core.last_index == 2
    drain(core)
    core.step("b", AppendResponse(1, 2))
    core.propose([bytes(200)])
