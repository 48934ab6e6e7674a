"""The order of things in a turn of replication: what leaves before the disk has it, and what must not.

The core is real and leads or follows in a cluster of three; the disk writes down when it was called.
"""

from dataclasses import replace

import pytest

from actors import Address
from actors.transport import TransportLimits
from raft import Configuration, RaftConfig
from raft.actor_messages import (
    Campaign,
    CheckQuorumDue,
    Committed,
    HeartbeatDue,
    LeaderContact,
    LeaderSilent,
    Propose,
    Read,
    ReadReady,
    Refused,
    RoleChanged,
)
from raft.core.messages import (
    Heartbeat,
    HeartbeatResponse,
    InstallSnapshot,
    PreVoteResponse,
    RequestPreVote,
    RequestVote,
)
from raft.core.ready import Role
from raft.replication.pending_reads import READ_TIMEOUT_SECONDS
from raft.storage import MemoryStorage, StorageFailed
from tests.unit.raft.replication.replication_node import Disk, Node, append


def test_a_leaders_appends_leave_before_its_own_sync() -> None:
    """Dissertation 10.2.1: the peers write while this node writes."""
    node = Node().lead()
    node.hear("a", Propose([1], [2], [b"x", b"y"]))
    assert node.diary() == ["AppendEntries", "AppendEntries", "append", "sync"]


def test_an_acknowledgement_leaves_after_the_sync() -> None:
    node = Node()
    node.hear("b", append(1, 1, 1))
    assert node.diary() == ["append", "sync", "AppendResponse"]


def test_an_acknowledgement_waits_for_nothing_but_the_sync(monkeypatch: pytest.MonkeyPatch) -> None:
    """Its leader's client does; what is committed by the same append can be handed out later."""
    node = Node()
    advance = node.core.advance

    def go_on() -> None:
        node.disk.diary.append("go on")
        advance()

    monkeypatch.setattr(node.core, "advance", go_on)
    # On the same machine there may be the leader, and there is the thread that carries the answer.
    monkeypatch.setattr(node.world, "give_way", lambda: node.disk.diary.append("give way"))
    node.hear("b", append(1, 1, 1))
    assert node.diary() == ["append", "sync", "AppendResponse", "give way", "go on"]


def test_what_a_sync_entails_comes_after_the_answers(monkeypatch: pytest.MonkeyPatch) -> None:
    """Nobody waits for the durable end of the log, and it is never more than a turn behind."""
    monkeypatch.setattr(Disk, "follow_up", lambda disk: disk.diary.append("follow up"), raising=False)
    follower, leader = Node(), Node().lead()
    follower.hear("b", append(1, 1, 1))
    assert follower.diary() == ["append", "sync", "AppendResponse", "follow up"]
    leader.hear("a", Propose([1], [1], [b"x"]))
    assert leader.diary() == ["AppendEntries", "AppendEntries", "append", "sync", "follow up"]


def test_entries_have_come_when_they_were_appended_however_long_their_sync_takes(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Leases are counted from it."""
    node = Node("a")
    node.hear("a", Campaign(0))
    node.told(Committed)
    node.world.seconds = began_at = 7.0

    def sync(disk: Disk) -> None:
        node.world.seconds += 1
        MemoryStorage.sync(disk)

    monkeypatch.setattr(Disk, "sync", sync)
    node.hear("a", Propose([1], [1], [b"x"]))
    [committed] = node.world.take(Committed)
    assert committed.arrivals[-1] == (node.core.last_index, began_at)


def test_a_vote_leaves_after_the_sync() -> None:
    """Raft §5.2, figure 2: stored before the answer."""
    node = Node()
    node.hear("b", RequestVote(1, 0, 0))
    assert node.diary() == ["append", "sync", "VoteResponse"]


def test_votes_are_asked_for_after_the_own_vote_is_stored() -> None:
    node = Node()
    node.hear("a", Campaign(0))
    assert node.diary() == ["RequestPreVote", "RequestPreVote"]
    node.hear("b", PreVoteResponse(1, True))
    assert node.diary() == ["append", "sync", "RequestVote", "RequestVote"]


def test_a_commit_index_alone_costs_no_sync() -> None:
    node = Node()
    node.hear("b", append(1, 1))
    node.diary()
    node.hear("b", Heartbeat(1, 1, 1))
    assert node.diary() == ["HeartbeatResponse"]
    assert node.core.commit_index == 1


def test_a_failed_sync_lets_no_answer_leave_and_ends_the_actor() -> None:
    """What is not on the disk is not promised, and who cannot promise must not go on."""
    node = Node()
    node.disk.is_broken = True
    with pytest.raises(StorageFailed):
        node.hear("b", append(1, 1))
    node.world.flush(node.world.actor)
    assert node.diary() == ["append"]


@pytest.mark.parametrize("order", [Campaign, LeaderSilent, HeartbeatDue, CheckQuorumDue])
def test_an_order_of_election_for_another_term_is_not_carried_out(
    order: type[Campaign | LeaderSilent | HeartbeatDue | CheckQuorumDue],
) -> None:
    """It was given in view of a term that is over by the time it is read."""
    node = Node()
    if order in (HeartbeatDue, CheckQuorumDue):
        node.lead()
    else:
        node.hear("b", append(1, 1))
    node.diary()
    node.hear("a", order(node.core.term - 1))
    node.hear("c", RequestPreVote(node.core.term + 1, 9, 9))
    assert node.diary() == ["PreVoteResponse"]
    assert node.core.role is (Role.LEADER if order in (HeartbeatDue, CheckQuorumDue) else Role.FOLLOWER)
    assert not node.core.is_gate_open


def test_orders_of_election_are_carried_out_in_their_term() -> None:
    node = Node().lead()
    node.hear("a", HeartbeatDue(1))
    assert node.diary() == ["Heartbeat", "Heartbeat"]
    node.hear("a", CheckQuorumDue(1))
    assert node.world.take(RoleChanged) == []
    node.hear("a", CheckQuorumDue(1))
    assert node.world.take(RoleChanged) == [RoleChanged("follower", 1, None, 1)] * 3


def test_a_leader_heard_in_the_same_turn_is_not_stood_against() -> None:
    node = Node()
    node.hear("b", append(1, 1))
    sender = node.world.actor
    node.world.happened.clear()
    beat = (Address("b", "replication"), Heartbeat(1, 0, 1))
    order = (Address("a", "election"), Campaign(1))
    sender.receive([order, beat])
    node.world.flush(sender)
    assert node.core.role is Role.FOLLOWER
    assert node.diary() == ["HeartbeatResponse"]


def test_election_hears_of_the_leader_at_a_coarse_grain() -> None:
    node = Node()
    node.hear("b", append(1, 1))
    node.told(LeaderContact)
    for _ in range(10):
        node.world.seconds += 0.002
        node.hear("b", Heartbeat(1, 0, 1))
    assert 1 <= len(node.told(LeaderContact)) <= 3


def test_a_chunk_of_a_snapshot_is_contact_with_the_leader() -> None:
    """On a slow link it is all that comes for a while: a heartbeat waits behind the chunks."""
    node = Node()
    node.hear("b", append(1, 1))
    node.told(LeaderContact)
    chunk = InstallSnapshot(1, 9, 1, Configuration("abc").encode(), 0, 20, 0, b"", 0).with_data(b"0123456789")
    for offset, sender, contacts in [(0, "b", 1), (10, "b", 1), (10, "c", 0)]:
        node.world.seconds += 0.2
        part = replace(chunk, offset=offset, configuration=b"" if offset else chunk.configuration)
        node.hear(sender, part.with_data(chunk.data))
        assert node.told(LeaderContact) == [LeaderContact(1, "b")] * contacts
    assert node.core.role is Role.FOLLOWER


def test_a_chunk_heard_in_the_same_turn_keeps_the_follower_from_campaigning() -> None:
    node = Node()
    node.hear("b", append(1, 1))
    chunk = InstallSnapshot(1, 9, 1, Configuration("abc").encode(), 0, 20, 0, b"", 0).with_data(b"0123456789")
    sender = node.world.actor
    sender.receive([(Address("a", "election"), Campaign(1)), (Address("b", "replication"), chunk)])
    node.world.flush(sender)
    assert node.core.role is Role.FOLLOWER


def test_a_heartbeat_behind_a_full_window_confirms_reads_in_time_at_100_megabits() -> None:
    """And yet a peer has what keeps it busy: as much is on its way as it takes in a turn, and writes."""
    config = RaftConfig()
    bits = 8 * (config.max_inflight_bytes + config.max_append_bytes)  # the last append may pass the window
    assert bits / 100_000_000 < READ_TIMEOUT_SECONDS
    assert config.max_inflight_bytes >= 2 * TransportLimits().drain_bytes


def test_a_read_is_released_with_its_index_when_the_round_is_confirmed() -> None:
    node = Node().lead()
    node.hear("a", Read([4], [1], [b"key"]))
    node.disk.diary.clear()
    node.hear("c", HeartbeatResponse(1, 1))
    [ready] = node.world.take(ReadReady)
    assert (ready.read_index, ready.tickets) == (1, [4])


def test_a_read_that_nobody_confirms_is_refused_after_a_while() -> None:
    node = Node().lead()
    node.hear("a", Read([4], [1], [b"key"]))
    while node.world.seconds < READ_TIMEOUT_SECONDS:
        node.world.wait()
    assert [each.tickets for each in node.world.take(Refused)] == [[4]]
    node.hear("c", HeartbeatResponse(1, 1))
    assert node.told(ReadReady) == []


def test_reads_beyond_the_bounds_are_refused_as_too_many(monkeypatch: pytest.MonkeyPatch) -> None:
    """Of the core, and of this actor: each read that waits is remembered, so there is a most of them."""
    node = Node(config=RaftConfig(max_waiting_reads=1)).lead()
    node.hear("a", *(Read([ticket], [1], [b"key"]) for ticket in (1, 2)))
    assert [(each.tickets, each.reason) for each in node.world.take(Refused)] == [([2], "overloaded")]
    monkeypatch.setattr("raft.replication.pending_reads.MAX_PENDING_READS", 1)
    node.hear("a", Read([3], [1], [b"key"]))
    assert [(each.tickets, each.reason) for each in node.world.take(Refused)] == [([3], "overloaded")]


def test_reads_and_proposals_are_refused_where_nobody_leads() -> None:
    node = Node()
    node.hear("a", Read([1], [1], [b"key"]), Propose([2], [1], [b"x"]))
    refused = node.world.take(Refused)
    assert [(each.tickets, each.reason, each.leader_id) for each in refused] == [
        ([1], "no_leader", None),
        ([2], "no_leader", None),
    ]


def test_a_follower_names_its_leader() -> None:
    node = Node()
    node.hear("b", append(1, 1))
    node.world.take(Refused)
    node.hear("a", Propose([2], [1], [b"x"]))
    [refused] = node.world.take(Refused)
    assert (refused.reason, refused.leader_id) == ("not_leader", "b")


def test_a_change_of_role_is_told_to_all_neighbours() -> None:
    node = Node(voters="a")
    node.hear("a", Campaign(0))
    told = [each for each in node.disk.diary if not isinstance(each, str)]
    to = {address.actor for address, message in told if message == RoleChanged("leader", 1, "a", 1)}
    assert to == {"election", "applier", "gateway"}
