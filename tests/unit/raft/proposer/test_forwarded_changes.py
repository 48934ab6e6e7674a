"""Changes of membership at a follower: they reach the leader once, and its answer returns."""

from dataclasses import replace

import pytest

from raft.actor_messages import ChangeConfiguration, ChangeRefused, ConfigurationChanged, Refused
from raft.actor_messages import TransferLeadership as Transfer
from raft.core.errors import ConfigurationRefused, NotLeader, OutcomeUnknown
from raft.core.membership import Configuration
from raft.proposer.commands_in_flight import Errand
from raft.replica_messages import ChangeOutcome, ForwardedChange
from tests.unit.raft.proposer.lone_proposer import REPEAT_SECONDS, RUN, LoneProposer

GROWN = Configuration("abcd")
DAY_SECONDS = 86_400


def change(ticket: int) -> ChangeConfiguration:
    return ChangeConfiguration(ticket, "add_voter", ["d"], {"d": "memory://d"}, True)


def forwarded(ticket: int, timeout_ms: int, run: bytes = RUN) -> ForwardedChange:
    return ForwardedChange(run, ticket, timeout_ms, "add_voter", ["d"], ["d"], ["memory://d"], True)


def asked(world: LoneProposer, leader_id: str | None = "b", seconds: float = 30) -> Errand:
    """A change that this node's replication has refused."""
    world.tell(errand := Errand(change(0), world.seconds + seconds))
    assert world.take(ChangeConfiguration) == [errand.question]
    world.tell(Refused.by_follower([errand.question.ticket], leader_id))
    return errand


def answer(world: LoneProposer, outcome: ChangeOutcome) -> None:
    world.tell(outcome, node="b", actor="gateway")


# -- at the sender ---------------------------------------------------------------------------------------


@pytest.mark.parametrize(("seconds", "timeout_ms"), [(30, 30_000), (2 * DAY_SECONDS, 1000 * DAY_SECONDS)])
def test_a_change_goes_to_the_leader_once_with_the_time_that_is_left(seconds, timeout_ms):
    world = LoneProposer()
    errand = asked(world, seconds=seconds)
    world.at(120)
    assert world.sent_to("b", ForwardedChange) == [forwarded(1, timeout_ms)]
    answer(world, ChangeOutcome(RUN, 1, GROWN.encode(), "", b""))
    assert (errand.outcome(), world.ended) == (GROWN, [errand])
    world.follow("c")
    assert not world.take(ForwardedChange)


def test_a_change_whose_time_has_just_run_out_gives_the_leader_none():
    world = LoneProposer()
    world.tell(Errand(change(0), 101))
    world.seconds = 102
    world.tell(Refused.by_follower([1], "b"))
    assert world.take(ForwardedChange) == [forwarded(1, 0)]


@pytest.mark.parametrize("leader_id", [None, "c"])
def test_a_change_is_tried_again_until_a_leader_is_in_reach(leader_id):
    world = LoneProposer()
    world.reaches = lambda node: node != "c"
    errand = asked(world, leader_id)
    assert not world.take(ForwardedChange)
    world.at(101)
    assert world.take(ChangeConfiguration) == [change(2)] and not errand.is_over
    world.tell(Refused.by_follower([2], "b"))
    assert world.sent_to("b", ForwardedChange) == [forwarded(2, 29_000)]


def test_other_errands_are_not_forwarded():
    world = LoneProposer()
    world.tell(errand := Errand(Transfer(0, None), 130))
    world.tell(Refused.by_follower([], "b"), Refused.by_follower([1], "b"))
    assert isinstance(errand.error, NotLeader) and not world.take(ForwardedChange)


def test_the_refusal_of_the_leader_is_raised_with_its_reason():
    world = LoneProposer()
    errand = asked(world)
    answer(world, ChangeOutcome(RUN, 1, b"", "in_flight", b"wait \xff"))
    assert isinstance(errand.error, ConfigurationRefused)
    assert (errand.error.reason, errand.error.detail) == ("in_flight", "wait \ufffd")


@pytest.mark.parametrize("reason", ["", "of a later release"])
def test_an_answer_without_members_or_a_known_reason_leaves_the_outcome_unknown(reason):
    world = LoneProposer()
    errand = asked(world)
    answer(world, ChangeOutcome(RUN, 1, b"", reason, b""))
    assert isinstance(errand.error, OutcomeUnknown)


def test_only_an_answer_to_this_run_and_to_a_forwarded_change_counts():
    world = LoneProposer()
    asked(world), asked(world, None)
    outcome = ChangeOutcome(bytes(bytearray(RUN)), 1, GROWN.encode(), "", b"")
    for wrong in ({"run": b"an earlier run"}, {"run": b"yet another"}, {"ticket": 2}):
        answer(world, replace(outcome, **wrong))
    assert not world.ended
    answer(world, outcome)
    assert len(world.ended) == 1


@pytest.mark.parametrize("seconds", [REPEAT_SECONDS / 2, 30])
def test_after_a_change_of_leader_the_answer_is_awaited_only_briefly(seconds):
    world = LoneProposer()
    errand = asked(world, seconds=seconds)
    world.take(ForwardedChange)
    world.follow("c")
    end = 100 + min(seconds, REPEAT_SECONDS)
    world.at(end - 0.1)
    assert not errand.is_over
    world.at(end)
    assert isinstance(errand.error, OutcomeUnknown) and not world.take(ForwardedChange)


# -- at the leader ---------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("result", "told"),
    [
        (ConfigurationChanged(1, 5, GROWN.encode(), True), (GROWN.encode(), "", b"")),
        (ChangeRefused(1, "in_flight", "wait"), (b"", "in_flight", b"wait")),
    ],
)
def test_the_leader_tells_the_sender_what_became_of_its_change(result, told):
    world = LoneProposer("a")
    world.tell(forwarded(9, 1000, b"theirs"), node="c", actor="gateway")
    assert world.take(ChangeConfiguration) == [change(1)]
    world.tell(result)
    assert world.sent_to("c", ChangeOutcome) == [ChangeOutcome(b"theirs", 9, *told)]


@pytest.mark.parametrize(("timeout_ms", "seconds"), [(600_500, 600.5), (2**40, DAY_SECONDS)])
def test_the_leader_waits_as_long_as_the_sender_but_at_most_a_day(timeout_ms, seconds):
    world = LoneProposer("a")
    world.tell(forwarded(9, timeout_ms), node="c", actor="gateway")
    world.at(100 + seconds - 0.1)
    assert not world.take(ChangeOutcome)
    world.at(100 + seconds)
    assert world.take(ChangeOutcome) == [ChangeOutcome(RUN, 9, b"", "", b"")]


def test_the_leader_takes_changes_only_from_members_and_only_so_many():
    world = LoneProposer("a")
    world.tell(forwarded(1, 1000), node="stranger", actor="gateway")
    assert not world.take(ChangeConfiguration)
    world.tell(*[forwarded(ticket, 1000) for ticket in range(1030)], node="c", actor="gateway")
    assert len(world.take(ChangeConfiguration)) == 1024
    world.tell(Errand(change(0), 130))  # its own are not counted against the bound
    world.tell(forwarded(2000, 1000), node="c", actor="gateway")
    assert len(world.take(ChangeConfiguration)) == 1
