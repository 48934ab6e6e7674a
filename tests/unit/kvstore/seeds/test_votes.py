"""Who gets a vote, and who knows that beforehand. Each letter is a node."""

import pytest

from kvstore.protocol.admin import join_address
from kvstore.protocol.member_notes import Note, with_note
from kvstore.seeds.autopilot import ClusterView, steps
from kvstore.seeds.hello import Hello, State
from kvstore.seeds.member import Member, Seeding
from raft import Configuration


def members(voters, learners="", founders="", wanted=3, auto=1):
    addresses = {
        name: with_note(join_address(f"tcp://{name}:1", 1), Note(wanted, founder=name in founders, auto=auto))
        for name in voters + learners
    }
    return Configuration(voters, learners, addresses=addresses)


def hello(name):
    return Hello(name, f"tcp://{name}:1", State.WELL, 7, 1, has_seeds=True)


def settled(now, seeds="", silent=""):
    for _ in range(9):
        live, gone = now.members - set(silent), set(silent)
        view = ClusterView(
            now, 7, [*map(hello, live)], live, live - now.voters, gone, gone, 1, seeds={*seeds}
        )
        if (step := next(steps(view), None)) is None:
            return now
        now = step.target
    raise AssertionError("the votes keep moving")


@pytest.mark.parametrize(
    ("now", "seeds", "voters"),
    [
        pytest.param(members("xyz", "ab", "x"), "", "xyz", id="newcomers take no vote"),
        pytest.param(members("abx", "yz", "x"), "xyz", "abx", id="nor does an upgrade"),
        pytest.param(members("abx", "y", "xy"), "", "axy", id="a founder returns"),
        pytest.param(members("xy", "az"), "xyz", "xyz", id="a free vote goes to a seed"),
        pytest.param(members("abxyz", "", "x"), "xyz", "xyz", id="shrinking keeps the seeds"),
        pytest.param(members("abxyz", "", "abx"), "xyz", "xyz", id="also against founders"),
        pytest.param(members("abxyz", "", "xyz"), "abxyz", "xyz", id="of many seeds, the founders"),
    ],
)
def test_the_order(now, seeds, voters):
    assert settled(now, seeds).voters == set(voters)


def test_a_seed_gets_its_vote_back_from_the_node_that_stood_in():
    now = settled(members("xyz", "a", "x"), "xy", silent="z")
    assert now.voters == set("axy") and settled(now, "xyz").voters == set("xyz")


@pytest.mark.parametrize(
    ("now", "leader", "is_due"),
    [
        (members("xy", "c"), {}, True),
        (members("xy", "ac"), {}, True),  # a is silent
        (members("xy", "bc"), {}, False),
        (members("xyz", "c"), {}, False),
        (members("xyz", "c", "c"), {}, True),
        (members("x", "bc", wanted=1), {}, False),
        (members("xy", "c", auto=0), {}, False),
        (members("xy", "c"), {"no_repair": True}, False),
        (members("xy", "c"), {"has_seeds": False}, False),
        (members("cxy"), {}, False),
    ],
)
def test_a_learner_is_due_only_a_vote_that_will_come(now, leader, is_due):
    member = Member(None, hello("c"), Seeding(None, None, None, None, str, (), 0, False, False))
    member._others = [hello("b"), hello("x")._replace(**leader)]
    assert member.is_due_vote(now, "x", frozenset()) == is_due


def test_a_replaced_machine_that_returns_with_its_old_seeds_waits_for_no_vote():
    now = settled(settled(members("cxy", "z", "xy"), "xyz", silent="c"), "xyz")
    assert now.voters == set("xyz")
    member = Member(None, hello("c"), Seeding(None, None, None, None, str, (), 0, False, False))
    assert not member.is_due_vote(now, "x", frozenset("cxy"))
