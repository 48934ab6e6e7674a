"""A node without data asks the other members before it takes part."""

import pytest

from raft.core import Core, Role
from raft.core.blank import QUESTION, note_refused
from raft.core.entries import EntryBatch, HardState, Recovered
from raft.core.membership import Configuration
from raft.core.messages import AppendEntries, PreVoteResponse, RequestPreVote, RequestVote
from raft.core.ready import Right
from tests.unit.raft.core.network import drain

OWN, OTHER = 1, 2
ANSWER = PreVoteResponse(0, True)
PROBE = AppendEntries(3, 0, 0, 0, EntryBatch(1, []))


def started(voters: str = "abc", term: int = 0, storage_id: int | None = OWN) -> Core:
    return Core("a", Configuration(voters), Recovered(HardState(term), 1, []), storage_id=storage_id)


def turn(core: Core, *steps: tuple[str, object], in_reach: str = "bcd") -> list:
    for sender, message in steps:
        core.step(sender, message, OTHER)
    if core.blank is not None:
        core.blank.release(in_reach.__contains__)
    ready = drain(core)
    return [*ready.messages, *ready.messages_after_sync]


def test_a_vote_is_held_until_all_in_reach_have_answered():
    core = started()
    core.blank.ask()
    assert turn(core) == [("b", QUESTION), ("c", QUESTION)]
    assert not turn(core, ("b", ANSWER), ("b", RequestVote(1, 0, 0)))
    turn(core, ("c", ANSWER))
    assert (core.voted_for, core.blank) == ("b", None)


def test_a_campaign_is_held_until_the_silent_are_out_of_reach():
    core = started()
    core.campaign()
    assert not turn(core, ("b", ANSWER))
    turn(core, in_reach="b")
    assert core.role is Role.PRE_CANDIDATE


def test_nothing_is_founded_beside_a_node_of_an_earlier_release_until_it_shows_an_empty_log():
    core = Core("a", Configuration("abc"), Recovered(HardState(), 1, []), storage_id=OWN, right=Right.NEW)
    core.campaign()
    assert not turn(core, ("b", ANSWER), ("c", PreVoteResponse(4, False)), ("c", RequestPreVote(5, 9, 4)))
    assert turn(core, ("c", RequestPreVote(5, 0, 0))) == [("c", PreVoteResponse(5, True))]


def test_a_single_node_only_asks_a_leader_of_an_earlier_release():
    core = Core("a", Configuration("a"), Recovered(HardState(), 1, []), storage_id=OWN, right=Right.NEW)
    core.campaign()
    turn(core)
    assert (turn(core, ("b", PROBE)), core.role) == ([("b", QUESTION)], Role.LEADER)


def test_a_stranger_that_speaks_must_answer_too():
    core = started()
    turn(core, ("b", ANSWER), ("c", ANSWER), ("d", RequestVote(1, 0, 0)))
    assert (core.voted_for, core.blank.unheard) == (None, {"d"})


@pytest.mark.parametrize("voters", ["abc", ""])
def test_a_leader_is_followed_as_soon_as_it_has_answered(voters):
    core = started(voters)
    assert not turn(core, ("b", PROBE))
    turn(core, ("b", ANSWER))
    assert (core.leader_id, core.blank) == ("b", None)


def test_a_refused_node_drops_what_it_has_held_and_answers_nobody():
    core = started()
    turn(core, ("b", RequestVote(1, 0, 0)))
    core.campaign()
    note_refused(core)
    assert not turn(core, ("b", QUESTION), in_reach="")
    assert (core.term, core.role, core.blank.waits) == (0, Role.FOLLOWER, True)


def test_a_node_that_waits_lets_the_first_members_begin_without_its_vote():
    core = started("")
    assert turn(core, ("b", QUESTION), ("b", ANSWER), ("b", RequestVote(1, 0, 0))) == [("b", ANSWER)]


def test_a_replacement_that_restarts_in_its_transfer_gives_no_vote():
    """It has the leader's term, and no part of the snapshot yet."""
    core = started("", term=3)
    assert not turn(core, ("c", RequestPreVote(4, 9, 2)), ("c", RequestVote(4, 9, 2)))


@pytest.mark.parametrize(("storage_id", "voted_for"), [(OWN, "b"), (OTHER, None)])
def test_a_node_that_waits_votes_once_a_member_has_its_directory_as_a_voter(storage_id, voted_for):
    core = started("")
    core.note_named(Configuration("abc", addresses={"a": f"a#{storage_id:016x}"}))
    turn(core, ("b", RequestVote(1, 0, 0)))
    assert core.voted_for == voted_for


def test_a_node_without_a_storage_id_or_without_others_asks_nobody():
    assert started(storage_id=None).blank is started("a").blank is None
