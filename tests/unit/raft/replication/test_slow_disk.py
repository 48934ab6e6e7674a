"""A node whose syncs are slow makes few of them, and does not blame its peers for the time that they take."""

import pytest

from actors import Address
from raft.actor_messages import (
    Campaign,
    CheckQuorumDue,
    Committed,
    Propose,
    Read,
    ReadReady,
    Refused,
    TransferLeadership,
)
from raft.core.messages import AppendResponse, HeartbeatResponse, PreVoteResponse, VoteResponse
from raft.core.ready import Role
from raft.replication.slow_disk import SlowDisk
from tests.unit.raft.replication.replication_node import Node

SYNC_SECONDS = 2.4
PAUSE_SECONDS = 0.31  # a little more than the pause after such a sync


def slowed(node: Node) -> Node:
    sync = node.disk.sync

    def slow_sync() -> None:
        node.world.seconds += SYNC_SECONDS
        sync()

    node.disk.sync = slow_sync
    return node


def proposal(ticket: int) -> Propose:
    return Propose([ticket], [1], [b"x"])


def receive(node: Node, sender: str, *messages: object) -> None:
    """One round of a turn, which goes on."""
    node.world.actor.receive([(Address(sender, "replication"), message) for message in messages])


def slow_leader() -> Node:
    """Returns a leader that has just synced an entry, which no peer has acknowledged."""
    node = slowed(Node().lead())
    node.hear("a", proposal(1))
    node.diary()
    return node


def acknowledge(node: Node) -> None:
    node.hear("b", AppendResponse(node.core.term, node.core.last_index))


def test_the_proposals_of_both_rounds_of_a_turn_share_one_sync() -> None:
    node = slow_leader()
    node.world.seconds += PAUSE_SECONDS
    last_index = node.core.last_index
    receive(node, "a", proposal(2))
    receive(node, "a", proposal(3))
    node.world.end_turn()
    assert node.diary().count("sync") == 1 and node.core.log.stable_index == last_index + 2


def test_a_commit_is_handed_over_before_the_next_sync_begins() -> None:
    node = slow_leader()
    node.hear("a", proposal(2))
    node.world.seconds += PAUSE_SECONDS
    acknowledge(node)
    steps = [each if isinstance(each, str) else type(each[1]) for each in node.disk.diary]
    assert [each for each in steps if each in (Committed, "sync")] == [Committed, "sync"]


def test_a_short_pause_for_other_work_follows_a_slow_sync() -> None:
    node = slow_leader()
    acknowledge(node)
    node.hear("a", proposal(2))
    assert "sync" not in node.diary()
    began_at = node.world.seconds
    while "sync" not in node.diary():
        node.world.wait()
    assert node.world.seconds - began_at < PAUSE_SECONDS + SYNC_SECONDS


def test_a_quick_sync_ends_the_waiting_of_proposals() -> None:
    node = slow_leader()
    node.world.seconds += PAUSE_SECONDS
    del node.disk.sync
    node.hear("a", proposal(2))
    node.diary()
    receive(node, "a", proposal(3))
    assert "sync" in node.diary()


def test_a_commit_index_that_entries_have_just_stored_gets_no_sync_of_its_own() -> None:
    node = Node("a")
    node.hear("a", Campaign(0))
    node.hear("a", proposal(1))
    assert node.core.saved_commit_index < node.core.commit_index
    slowed(node).diary()
    receive(node, "a", proposal(2))
    node.world.actor.on_deadline()
    assert node.diary().count("sync") == 1


@pytest.mark.parametrize(("is_cut_off", "role"), [(False, Role.LEADER), (True, Role.FOLLOWER)])
def test_only_one_check_of_the_quorum_is_skipped_after_a_slow_sync(is_cut_off: bool, role: Role) -> None:
    node = slowed(Node().lead())
    node.hear("a", CheckQuorumDue(node.core.term), proposal(1))
    node.hear("a", CheckQuorumDue(node.core.term))
    assert node.core.role is Role.LEADER
    if not is_cut_off:
        acknowledge(node)
    node.hear("a", CheckQuorumDue(node.core.term))
    assert node.core.role is role


def slow_candidate() -> Node:
    node = slowed(Node())
    node.hear("a", Campaign(0))
    node.hear("b", PreVoteResponse(1, True))
    assert node.core.role is Role.CANDIDATE
    return node


def test_a_candidate_waits_for_a_vote_that_takes_as_long_as_its_own() -> None:
    node = slow_candidate()
    node.world.seconds += SYNC_SECONDS
    node.hear("a", Campaign(1))
    node.hear("b", VoteResponse(1, True))
    assert node.core.role is Role.LEADER


def test_a_candidate_without_votes_campaigns_again() -> None:
    node = slow_candidate()
    node.world.seconds += 3 * SYNC_SECONDS
    node.hear("a", Campaign(1))
    assert node.core.role is Role.PRE_CANDIDATE


@pytest.mark.parametrize(("is_confirmed", "kind"), [(True, ReadReady), (False, Refused)])
def test_a_slow_sync_does_not_count_toward_the_timeout_of_a_read(is_confirmed: bool, kind: type) -> None:
    node = slowed(Node().lead())
    node.hear("a", Read([7], [1], [b"q"]), proposal(1))
    node.world.wait()
    assert not node.told(Refused)
    if is_confirmed:
        node.hear("b", HeartbeatResponse(node.core.term, 1, 1, False))
    else:
        node.world.wait()
    assert [each.tickets for each in node.told(kind)] == [[7]]


def test_a_node_that_does_not_lead_refuses_proposals_at_once() -> None:
    node = slow_leader()
    receive(node, "a", proposal(2))
    node.hear("b", AppendResponse(node.core.term + 1, 0))
    node.hear("a", proposal(3))
    assert node.core.role is Role.FOLLOWER
    assert [ticket for each in node.told(Refused) for ticket in each.tickets][-2:] == [2, 3]


def test_the_pause_after_one_long_stall_is_short() -> None:
    disk = SlowDisk(slow_leader().core)
    disk.note_sync(0.0, 90.0)
    assert disk.puts_off(proposal(2))
    assert disk.due_at() <= 90.0 + PAUSE_SECONDS


def test_a_candidate_campaigns_again_soon_after_one_long_stall() -> None:
    disk = SlowDisk(slow_candidate().core)
    disk.note_sync(0.0, 90.0)
    assert disk.awaits_votes(91.0) and not disk.awaits_votes(99.0)


@pytest.mark.parametrize("step", ["stop", "transfer"])
def test_a_proposal_that_was_put_off_is_not_overtaken(step: str) -> None:
    node = slow_leader()
    node.hear("a", proposal(2))
    last_index = node.core.last_index
    if step == "stop":
        node.world.actor.may_stop()
    else:
        node.hear("a", TransferLeadership(3, "b"))
    assert node.core.last_index == last_index + 1
