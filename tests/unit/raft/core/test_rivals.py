"""Nodes that campaign at the same time: which one makes way for the other, and when none does.

Without this rule of PreCandidate their votes split, most often where a message takes long."""

from collections.abc import Iterator

import pytest

from raft.core.messages import PreVoteResponse, RequestPreVote
from raft.core.raft_config import RaftConfig
from raft.core.ready import Role
from tests.unit.raft.core.cores import disk_of
from tests.unit.raft.core.network import Disk, Network, drain, make_core, outgoing

Order = tuple[tuple[str, str], ...]  # each node campaigns once: (node, node); each (sender, receiver) is mail


def play(order: Order, logs: dict[str, list[int]]) -> tuple[Network, list[tuple[str, str]]]:
    """Two of three nodes without a leader, and what may happen next. Mail of one link keeps its order."""
    network = Network("abc", disks={name: disk_of(log, 1) for name, log in logs.items()})
    network.isolate("c")
    network.mail = []
    for sender, receiver in order:
        if sender == receiver:
            network[sender].campaign()
        else:
            mail = next(each for each in network.mail if each[:2] == (sender, receiver))
            network.mail.remove(mail)
            network.deliver(mail)
        while network[receiver].has_ready():
            network.turn(receiver)
    begun = {sender for sender, receiver in order if sender == receiver}
    return network, [(name, name) for name in "ab" if name not in begun] + sorted(
        {each[:2] for each in network.mail}
    )


def every_end(logs: dict[str, list[int]], order: Order = ()) -> Iterator[Network]:
    """Each order of events, until somebody leads or nothing is left to happen."""
    network, steps = play(order, logs)
    if not steps or any(core.role is Role.LEADER for core in network.cores.values()):
        yield network
        return
    for step in steps:
        yield from every_end(logs, (*order, step))


@pytest.mark.parametrize("logs", [([1], [1]), ([1, 1], [1]), ([1], [1, 1])], ids=["equal", "a", "b"])
def test_two_nodes_that_need_each_other_elect_one_in_the_first_term_whatever_the_order(
    logs: tuple[list[int], list[int]],
) -> None:
    """The third is down. The one with the longer log leads, or either of two with equal logs."""
    ends = list(every_end({"a": logs[0], "b": logs[1], "c": [1]}))
    assert len(ends) >= 20
    for network in ends:
        [leader] = [core for core in network.cores.values() if core.role is Role.LEADER]
        assert leader.term == 2
        assert leader.last_index == max(map(len, logs)) + 1


def test_the_answer_to_a_rival_is_that_of_any_node() -> None:
    """Dissertation 9.6: granted to a log that is as new, also by a node that asks itself and stays."""
    core = make_core("b", log=[1, 1])
    core.campaign()
    core.step("a", RequestPreVote(2, 2, 1))
    assert core.role is Role.PRE_CANDIDATE
    core.step("a", RequestPreVote(2, 1, 1))
    assert core.role is Role.PRE_CANDIDATE
    core.step("c", RequestPreVote(2, 2, 1))
    assert (core.role, core.term, core.voted_for, core.leader_id) == (Role.FOLLOWER, 1, None, None)
    answers = [PreVoteResponse(2, True), PreVoteResponse(1, False), PreVoteResponse(2, True)]
    assert outgoing(drain(core), PreVoteResponse) == answers


def test_a_node_makes_way_for_a_newer_log_whatever_the_names() -> None:
    core = make_core("b", log=[1])
    core.campaign()
    core.step("a", RequestPreVote(2, 2, 1))
    assert core.role is Role.FOLLOWER


def test_a_rival_that_reaches_no_quorum_keeps_nobody_from_leading() -> None:
    """Of five nodes two are down. Only a reaches the other two, which have higher names and campaign, too.

    If they refused a, no node could ever lead."""
    network = Network("abcde")
    network.isolate("d")
    network.isolate("e")
    network.cut_links |= {("b", "c"), ("c", "b")}
    for name in "bc":
        network[name].campaign()
        network.settle()
        assert network[name].role is Role.PRE_CANDIDATE
    network["a"].campaign()
    network.settle()
    assert (network["a"].role, network["a"].term) == (Role.LEADER, 1)


def test_a_node_that_made_way_for_one_that_died_asks_again() -> None:
    network = Network("abc")
    network["c"].campaign()
    network["a"].campaign()
    network.turn("a")
    network.turn("c")
    network.deliver(next(each for each in network.mail if each[:2] == ("c", "a")))
    assert network["a"].role is Role.FOLLOWER
    network.isolate("c")
    network.mail = []
    network["a"].campaign()
    network.settle()
    assert (network["a"].role, network["a"].term) == (Role.LEADER, 1)


@pytest.mark.parametrize(
    "question", [RequestPreVote(0, 0, 0), RequestPreVote(3, 9, 3)], ids=["blank", "behind"]
)
def test_a_question_about_no_later_term_calls_no_campaign_off(question: RequestPreVote) -> None:
    """New nodes ask for term 0 whether others know them; a node that is behind asks for a term that began."""
    core = make_core("a", term=question.term)
    core.campaign()
    core.step("b", question)
    assert outgoing(drain(core), PreVoteResponse) == [PreVoteResponse(question.term, True)]
    assert core.role is Role.PRE_CANDIDATE


def test_a_learner_or_stranger_calls_no_campaign_off() -> None:
    """The learner may have been a voter until a moment ago. It cannot win by the configuration here."""
    core = make_core("a", learners="l")
    core.campaign()
    for sender in ("l", "stranger"):
        core.step(sender, RequestPreVote(1, 9, 0))
        assert core.role is Role.PRE_CANDIDATE


def test_a_node_that_never_leads_makes_way_for_nobody_and_answers() -> None:
    core = make_core("a", config=RaftConfig(priority=0))
    core.campaign()
    core.step("b", RequestPreVote(1, 0, 0))
    ready = drain(core)
    assert outgoing(ready, PreVoteResponse) == [PreVoteResponse(1, True)]
    assert ready.role_change is None


def test_a_node_of_another_version_that_never_makes_way_costs_nothing_more() -> None:
    """In a rolling upgrade a is old and stands, too. Votes may split as before, and the next term decides."""
    network = Network("abc", disks={name: Disk() for name in "abc"})
    network.isolate("c")
    for name in "ab":
        network[name].campaign()
        network[name].start_election()  # as after a grant of each for the other
    network.settle()
    assert [network[name].role for name in "ab"] == [Role.CANDIDATE, Role.CANDIDATE]
    assert (network.elect("a").term, network["b"].leader_id) == (2, "a")
