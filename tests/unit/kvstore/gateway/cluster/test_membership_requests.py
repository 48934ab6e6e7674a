"""The answers of a gateway's membership for changes of membership, without the cluster around it."""

import msgpack
import pytest

from kvstore import protocol
from kvstore.gateway.cluster.membership_requests import MembershipRequests
from kvstore.protocol.admin import (
    AddMember,
    AdminRequest,
    MoveLeader,
    RemoveMember,
    ReplaceMember,
    SetMembers,
    WantVoters,
    join_address,
)
from kvstore.protocol.member_notes import Note, with_note
from raft import Configuration
from raft.actor_messages import ConfigurationChanged, LeadershipTransferred
from raft.changes import Verb


class Asked:
    """The membership of n1, which leads n1, n2 and n3, with one request that has a second."""

    def __init__(self, request: AdminRequest, now: Configuration | None = None) -> None:
        self.answers: list[list[object]] = []
        self.sent: list[object] = []
        self.membership = MembershipRequests(
            "n1",
            7,
            send=self.sent.append,
            answer=lambda _, result: self.answers.append(msgpack.unpackb(result)),
            repairs=False,
            client_endpoint=lambda _: None,
        )
        self.membership.repairs = True
        self.follow(now or Configuration(["n1", "n2", "n3"]))
        self.membership.open(5, request, now=0.0, expires_at=1.0)

    def follow(self, configuration: Configuration, *, is_committed: bool = True) -> None:
        self.membership.follow(configuration, is_committed=is_committed, is_removed=False)


def test_a_node_waits_to_be_added_only_once_its_log_says_so() -> None:
    """A client leaves a node that waits. One that has just started does not know its members yet."""
    membership = MembershipRequests(
        "n1", 7, send=lambda _: None, answer=lambda *_: None, repairs=False, client_endpoint=lambda _: None
    )
    assert membership.role_of("n1") == "voter"
    membership.follow(Configuration(["n2"]), is_committed=True, is_removed=False)
    assert membership.role_of("n1") == "waiting"


def test_a_move_of_leadership_that_another_node_wins_is_refused_and_says_who_leads() -> None:
    asked = Asked(MoveLeader("n2"))
    asked.membership.on_transferred(LeadershipTransferred(5, "n3"))
    assert asked.answers == [[protocol.CHANGE_REFUSED, "n3 took over, and not n2", "called_off"]]


@pytest.mark.parametrize("target", ["n3", ""])
def test_a_move_of_leadership_succeeds_at_its_target_or_anywhere_if_it_has_none(target: str) -> None:
    asked = Asked(MoveLeader(target))
    asked.membership.on_transferred(LeadershipTransferred(5, "n3"))
    [[code, _, leader, *_]] = asked.answers
    assert (code, leader) == (protocol.OK, "n3")


def test_a_change_that_waits_for_newcomers_does_not_say_that_they_are_late() -> None:
    """n4 may have the whole log, and n3 be dead: of the voters to be no majority is alive then."""
    asked = Asked(SetMembers((("n3", ""), ("n4", "tcp://n4:1")), is_forced=True))
    asked.follow(Configuration(["n1", "n2", "n3"], ["n4"], incoming=["n4"], retiring=["n1", "n2"]))
    asked.membership.sweep(1.0)
    [[code, text]] = asked.answers
    assert code == protocol.CHANGE_UNFINISHED
    assert "(n4 will vote once caught up and with a majority of the new voters alive)" in str(text)


def test_a_change_that_nobody_confirms_says_that_it_takes_a_majority() -> None:
    asked = Asked(RemoveMember("n2", is_forced=True))
    asked.follow(Configuration(["n1", "n3"], removed=["n2"]), is_committed=False)
    asked.membership.sweep(1.0)
    [[code, text]] = asked.answers
    assert code == protocol.CHANGE_UNFINISHED
    assert "(its last step is not committed, which takes a majority)" in str(text)


def test_a_voter_that_learns_of_its_lost_disk_is_not_told_to_be_added(
    caplog: pytest.LogCaptureFixture,
) -> None:
    asked = Asked(MoveLeader("n2"))
    asked.membership.repairs = False
    asked.follow(Configuration())
    assert asked.membership.role_of("n1") == "waiting"
    assert "member add" not in caplog.text


def test_a_node_that_starts_without_members_is_told_once_which_command_is_for_which_case(
    caplog: pytest.LogCaptureFixture,
) -> None:
    membership = MembershipRequests(
        "n1", 7, send=lambda _: None, answer=lambda *_: None, repairs=False, client_endpoint=lambda _: None
    )
    for _ in range(2):
        membership.follow(Configuration(), is_committed=True, is_removed=False)
    [said] = caplog.messages
    assert "its volume is mounted. If n1 is new, run `assent member add n1 ENDPOINT`" in said
    assert "lost its disk, run `assent member replace n1`" in said


def five(voters: str, **of_n2: int) -> Configuration:
    notes = {f"n{number}": Note(voters=3, auto=1, founder=number <= 3) for number in range(1, 6)}
    notes["n2"] = notes["n2"]._replace(**of_n2)
    addresses = {name: with_note(f"tcp://{name}:1", note) for name, note in notes.items()}
    return Configuration(voters.split(), notes.keys() - voters.split(), addresses=addresses)


@pytest.mark.parametrize(
    ("request_", "now", "text"),
    [
        (WantVoters(3), five("n1 n2 n3"), ""),
        (WantVoters(3), five("n1 n3 n4"), "do not stop n4"),
        (WantVoters(3), five("n1 n3 n4", retired=1), "n2 must run"),
        (WantVoters(3), five("n1 n3"), "n2 must run"),
        (ReplaceMember("n2", "n2", ""), five("n1 n3 n4"), ""),
        (ReplaceMember("n2", "n2", ""), five("n1 n3 n4", retired=1), "n2 has not caught up"),
        (ReplaceMember("n2", "n2", ""), five("n1 n3 n4", rebuilding=1), "n2 has not caught up"),
    ],
)
def test_a_change_succeeds_only_in_the_state_that_lasts(
    request_: AdminRequest, now: Configuration, text: str
) -> None:
    asked = Asked(request_)
    asked.follow(now)
    asked.membership.on_changed(ConfigurationChanged(5, 9, now.encode(), is_complete=True))
    asked.membership.sweep(1.0)
    [[code, told, *_]] = asked.answers
    assert code == (protocol.CHANGE_UNFINISHED if text else protocol.OK) and text in str(told)


def with_n4(address: str = "tcp://n4:1", **change: list[str]) -> Configuration:
    return Configuration(["n1", "n2", "n3"], ["n4"], addresses={"n4": address}, **change)


def test_adding_a_learner_cancels_its_pending_vote_and_then_corrects_its_address() -> None:
    asked = Asked(AddMember("n4", "tcp://n4:1", True), with_n4("tcp://typo:1", incoming=["n4"]))
    asked.follow(with_n4("tcp://typo:1"))
    asked.membership.sweep(0.5)
    assert [each.verb for each in asked.sent] == [Verb.DEMOTE, Verb.MOVE] and not asked.answers
    asked.follow(with_n4())
    asked.membership.sweep(0.5)
    assert [code for code, *_ in asked.answers] == [protocol.OK]


@pytest.mark.parametrize(
    "now",
    [with_n4(join_address("tcp://n4:1", 9), incoming=["n4"]), with_n4(incoming=["n4"], retiring=["n3"])],
    ids=["a voter that is being rebuilt", "the new member of a replacement"],
)
def test_adding_a_learner_leaves_other_pending_votes(now: Configuration) -> None:
    asked = Asked(AddMember("n4", "tcp://n4:1", True), now)
    assert [code for code, *_ in asked.answers] == [protocol.OK] and not asked.sent


def test_a_replacement_by_a_voter_is_refused_and_names_the_removal() -> None:
    asked = Asked(ReplaceMember("n3", "n2", ""))
    [[code, text, _]] = asked.answers
    assert code == protocol.CHANGE_REFUSED and "`assent member remove n3`" in str(text) and not asked.sent


def test_a_replacement_may_be_repeated_in_its_joint_step() -> None:
    joint = Configuration(["n1", "n2", "n4"], outgoing=["n1", "n2", "n3"])
    asked = Asked(ReplaceMember("n3", "n4", ""), joint)
    asked.follow(Configuration(["n1", "n2", "n4"], removed=["n3"]))
    asked.membership.sweep(0.5)
    assert [code for code, *_ in asked.answers] == [protocol.OK]
