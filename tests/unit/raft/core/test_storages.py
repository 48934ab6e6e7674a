"""A voter is a name and a storage id: answers from another data directory count for nothing."""

import pytest

from raft.core import Core
from raft.core.entries import EntryBatch, HardState, Recovered
from raft.core.errors import ConfigurationRefused
from raft.core.membership import Configuration
from raft.core.messages import (
    AppendEntries,
    AppendResponse,
    Heartbeat,
    HeartbeatResponse,
    PreVoteResponse,
    ReadIndexRequest,
    RequestPreVote,
    RequestVote,
    VoteResponse,
)
from raft.core.ready import Right, Role
from tests.unit.raft.core.network import drain

A, B, C, NEW = 1, 2, 3, 99


def members(voters="abc", learners="", **ids) -> Configuration:
    ids = {"a": A, "b": B, "c": C} | ids
    return Configuration(voters, learners, addresses={name: f"{name}#{ids[name]:016x}" for name in "abc"})


def core_of(configuration: Configuration, storage_id: int | None = A, term: int = 0) -> Core:
    return Core("a", configuration, Recovered(HardState(term), 1, []), storage_id=storage_id)


def leader(*, has_committed: bool = True) -> Core:
    core = core_of(members())
    core.start_election()
    core.step("b", VoteResponse(1, True), B)
    drain(core)
    if has_committed:
        core.step("b", AppendResponse(1, 1), B)
        drain(core)
    return core


def sent(core: Core) -> list:
    ready = drain(core)
    return [*ready.messages, *ready.messages_after_sync]


def test_votes_count_only_from_the_known_storage():
    core = core_of(members())
    core.campaign()
    core.step("c", PreVoteResponse(1, True), NEW)
    assert core.role is Role.PRE_CANDIDATE
    core.step("c", PreVoteResponse(1, True), C)
    core.step("c", VoteResponse(1, True), NEW)
    assert core.role is Role.CANDIDATE
    core.step("c", VoteResponse(1, True), C)
    assert core.role is Role.LEADER


def test_an_acknowledgement_counts_only_from_the_known_storage():
    core = leader(has_committed=False)
    core.step("c", AppendResponse(1, 1), NEW)
    assert core.commit_index == 0
    core.step("c", AppendResponse(1, 1), C)
    assert core.commit_index == 1


def test_a_read_is_confirmed_only_by_the_known_storage():
    core = leader()
    core.step("c", ReadIndexRequest(1, 5), NEW)
    assert not sent(core)
    core.read_index(7)
    drain(core)
    core.step("c", HeartbeatResponse(1, 1), NEW)
    assert not drain(core).reads
    core.step("c", HeartbeatResponse(1, 1), C)
    assert drain(core).reads == [(7, 1)]


def test_without_an_id_in_the_configuration_the_first_that_answered_counts():
    core = core_of(Configuration("abc"), term=1)
    core.campaign()
    core.step("c", PreVoteResponse(2, True), C)
    core.step("c", VoteResponse(2, True), NEW)
    assert core.role is Role.CANDIDATE


def test_a_stale_node_votes_for_and_follows_a_member_whose_disk_was_replaced():
    core = core_of(members())
    core.step("c", RequestVote(4, 9, 3), NEW)
    core.step("c", AppendEntries(4, 0, 0, 0, EntryBatch(1, [])), NEW)
    assert (core.voted_for, core.leader_id) == ("c", "c")


def test_a_blank_node_with_another_storage_is_not_told_that_it_is_the_member():
    core = core_of(members())
    core.step("c", RequestPreVote(0, 0, 0), NEW)
    assert not sent(core)
    core.step("c", RequestPreVote(0, 0, 0), C)
    assert sent(core)


@pytest.mark.parametrize(
    ("configuration", "right", "is_named_voter", "votes"),
    [
        (members(a=NEW), Right.BY_NAME, True, False),
        (members(), Right.JOINED, False, True),
        (Configuration("abc"), Right.JOINED, True, False),
        (Configuration("abc"), Right.BY_NAME, False, True),
        (Configuration(), Right.BY_NAME, False, False),
        (Configuration(), Right.JOINED, True, True),
    ],
)
def test_a_node_that_is_being_rebuilt_gives_no_vote(configuration, right, is_named_voter, votes):
    core = core_of(configuration, term=1)
    core.storages.right, core.storages.is_named_voter = right, is_named_voter
    core.step("b", RequestVote(4, 9, 3), B)
    assert (core.voted_for == "b") is votes


def test_a_voter_gets_another_storage_only_as_a_learner_and_begins_from_nothing():
    core = leader()
    with pytest.raises(ConfigurationRefused, match="learners first"):
        core.propose_configuration(members(b=NEW), force=True)
    core.propose_configuration(members("ac", "b", b=NEW), force=True)
    assert core.progress["b"].match_index == 0


def test_a_new_storage_gets_no_heartbeat_that_was_made_for_the_old_one():
    core = leader()
    core.heartbeat()
    core.propose_configuration(members("ac", "b", b=NEW), force=True)
    assert [to for to, message in sent(core) if type(message) is Heartbeat] == ["c"]


def test_not_even_force_makes_a_voter_of_a_node_that_would_give_no_vote():
    core = leader()
    index = core.propose_configuration(members("ab", "c", c=NEW), force=True)
    drain(core)
    core.step("b", AppendResponse(1, index), B)
    drain(core)
    with pytest.raises(ConfigurationRefused, match="get the log"):
        core.propose_configuration(members(c=NEW), force=True)
    core.step("c", AppendResponse(1, index), NEW)
    core.propose_configuration(members(c=NEW), force=True)
    assert "c" in core.configuration.voters


def test_a_core_without_a_storage_id_counts_by_name_whatever_the_addresses_look_like():
    core = core_of(members(a=NEW), storage_id=None)
    core.campaign()
    core.step("c", PreVoteResponse(1, True), NEW)
    core.step("c", VoteResponse(1, True), NEW)
    assert core.role is Role.LEADER
