"""The decisions of empty nodes, on words that come late, twice or never, and on disks that are exchanged."""

from random import Random

import pytest

from kvstore.seeds.founding import Found, Join, Promise, Redraw, View, Wait, decide, founders_of
from kvstore.seeds.hello import Hello, Plan, State
from kvstore.seeds.sources import SourceEnd
from raft import Configuration
from tests.harness.draws import draws

NAMES = ("a", "b", "c")


def empty(name: str, storage_id: int, **changes) -> Hello:
    at = f"tcp://{name}:7101"
    return Hello(name, at, State.EMPTY, offered_id=storage_id, founders=NAMES, answers=(at,))._replace(
        **changes
    )


def view(own: Hello, *others: Hello, **changes) -> View:
    return View(own, others, listened_seconds=60, named=NAMES, new_id=77)._replace(**changes)


A, B, C = (empty(name, number) for number, name in enumerate(NAMES, 1))
PLAN = Plan(1, 77, NAMES, (1, 2, 3))


def test_the_first_founder_proposes_the_others_promise_and_then_it_founds():
    assert decide(view(A, B, C)) == Promise(PLAN)
    assert decide(view(B, A.promising(PLAN), C)) == Promise(PLAN)
    assert isinstance(decide(view(A.promising(PLAN), B.promising(PLAN), C)), Wait)
    found = decide(view(*(each.promising(PLAN) for each in (A, B, C))))
    assert isinstance(found, Found) and found.cluster_id == 77 and [*found.members] == [*NAMES]


@pytest.mark.parametrize(
    ("seen", "reason"),
    [
        (view(A, B), "waits for c"),
        (view(A, B, C, empty("d", 4, cluster_id=9, state=State.WELL)), "on d, but no leader"),
        (view(A, B, C._replace(cluster_id=9, state=State.DAMAGED)), "on c, but no leader"),
        (view(A, B), "the same cluster.key"),
        (view(A, B, C, witnesses={"d": 9}), "d had data"),
        (view(A._replace(cluster_id=9, state=State.DAMAGED)), "snapshot salvage"),
        (
            view(A._replace(cluster_id=9, state=State.DAMAGED), B._replace(cluster_id=8, leads=True)),
            "another",
        ),
        (view(A, B, C, C._replace(offered_id=8)), "two nodes are named c"),
        (view(A, B, C._replace(founders=("c",))), "c has the founders c"),
        (view(A, B, C._replace(restores=True)), "--restore-from"),
        (view(A, B, C._replace(answers=())), "does not reach c"),
        (view(*(each._replace(may_lead=False) for each in (A, B, C))), "--priority 0"),
        (view(A, B, C, listened_seconds=3), "listens"),
        (view(A, B, C, listened_seconds=14, at_seeds={"all": ["a", "b", "c", ""]}), "listens"),
        (view(empty("d", 4), A, B, C), "no founder"),
        (view(A, B, C, named=()), "assent cluster init"),
    ],
)
def test_a_node_says_why_it_founds_nothing(seen, reason):
    assert reason in decide(seen).reason


def test_founders_that_await_the_command_promise_once_any_node_has_it():
    asked = {"awaits_init": True}
    assert isinstance(decide(view(A, B, C, **asked)), Wait)
    assert isinstance(decide(view(B, A.promising(PLAN), C, **asked)), Wait)
    assert decide(view(A._replace(is_init=True), B, C, **asked)) == Promise(PLAN)
    assert decide(view(A, B, C._replace(is_init=True), **asked)) == Promise(PLAN)
    assert "waits for c" in decide(view(A._replace(is_init=True), B, **asked)).reason
    assert isinstance(decide(view(*(each.promising(PLAN) for each in (A, B, C)), **asked)), Found)


@pytest.mark.parametrize(
    ("seen", "reason"),
    [
        (view(A, B, C), "volume is mounted"),
        (view(A, B, C, listened_seconds=0), "volume is mounted"),
        (view(A, B), "waits for c"),
        (view(A, named=(), is_list=True, at_seeds={"tcp://b:7101": [""]}), "waits for b:7101"),
        (view(empty("d", 4), A, B, C), "no founder"),
        (view(A, B, C, named=()), "many hosts"),
    ],
)
def test_a_node_that_awaits_the_command_names_it_beside_any_other_reason(seen, reason):
    waits = decide(seen._replace(awaits_init=True))
    assert reason in waits.reason and waits.reason.count("`assent cluster init`") == 1
    assert waits.needs_operator


def test_the_very_first_start_listens_briefly_and_still_yields_to_data():
    first = view(A, B, C, listened_seconds=1, is_first_start=True)
    assert decide(first) == Promise(PLAN)
    assert isinstance(decide(first._replace(witnesses={"d": 9})), Wait)


def ends_at(cluster_id: str, position: int, **changes) -> SourceEnd:
    return SourceEnd("", False, True, cluster_id, (), position, position)._replace(**changes)


@pytest.mark.parametrize(
    ("first", "other", "reason"),
    [
        (ends_at("x", 5), ends_at("x", 5), ""),
        (ends_at("x", 5), ends_at("x", 4), ""),
        (ends_at("x", 5), ends_at("x", 6, first_position=5), ""),
        (ends_at("x", 5), ends_at("", 0), ""),
        (ends_at("x", 5), SourceEnd(""), ""),
        (SourceEnd(""), ends_at("x", 5), ""),
        (ends_at("y", 1, replaced=("x",)), ends_at("x", 5), ""),
        (ends_at("x", 5), ends_at("x", 6), "older than that of c"),
        (ends_at("x", 5), ends_at("y", 1, replaced=("x",)), "older than that of c"),
        (ends_at("", 0), ends_at("x", 1), "empty"),
        (ends_at("x", 5), ends_at("y", 1), "of cluster y"),
        (ends_at("x", 5), SourceEnd("", is_reading=True), "read on c"),
    ],
)
def test_founders_wait_only_for_a_newer_source_or_that_of_another_cluster(first, other, reason):
    a, b, c = (each.promising(PLAN) for each in (A, B, C))
    ends = {"a": first._replace(name="a"), "c": other._replace(name="c")}  # b is of 0.6, and tells nothing
    if reason:
        assert reason in decide(view(a, b, c, ends=ends)).reason
        assert reason in decide(view(c, a, b, ends=ends)).reason
    else:
        assert isinstance(decide(view(a, b, c, ends=ends)), Found)


def test_two_seeds_that_lead_to_one_node_are_no_list_of_founders():
    seen = view(A, named=(), is_list=True, at_seeds={"tcp://x:1": ["a"], "tcp://y:1": ["a"]})
    assert "two seeds" in founders_of(seen).reason


def test_a_promise_binds_if_the_cluster_may_have_had_a_majority_elsewhere():
    later = Plan(2, 78, NAMES, (5, 6, 3))
    seen = view(C.promising(PLAN), empty("a", 5).promising(later), empty("b", 6))
    assert "has promised" in decide(seen).reason


def test_a_ticket_whose_id_has_had_a_vote_is_not_used_again():
    addresses = {"b": "tcp://b:7101#0000000000000002"}
    leader = empty("a", 0, state=State.WELL, cluster_id=9, leads=True, committed_index=5)
    as_voter, as_learner = (
        Configuration("ab", addresses=addresses),
        Configuration("a", "b", addresses=addresses),
    )
    assert decide(view(B, leader._replace(committed=as_voter.encode()))) == Redraw()
    assert decide(view(B, leader._replace(committed=as_learner.encode()))) == Join(9, {})


@pytest.mark.parametrize("seed", draws(range(300)))
def test_two_clusters_that_share_a_disk_never_both_get_a_majority(seed):
    """Each name has two disks at first, except one. Any node hears any words that were ever said."""
    rng = Random(seed)
    names = [*NAMES, *rng.sample(NAMES, rng.choice([1, 2]))]
    nodes = [empty(name, number) for number, name in enumerate(names, 1)]
    said, members = [[each] for each in nodes], {}
    for _ in range(250):
        at = rng.randrange(len(nodes))
        own = nodes[at]
        if own.cluster_id:
            continue
        speakers = (rng.choice([i for i, each in enumerate(names) if each == name]) for name in NAMES)
        heard = [rng.choice(said[i][-rng.choice([1, 1, 9]) :]) for i in speakers if names[i] != own.name]
        match decide(view(own, *heard, new_id=rng.getrandbits(60))):
            case Promise(plan):
                own = own.promising(plan)
            case Found(cluster_id, addresses) | Join(cluster_id, addresses):
                members.setdefault(cluster_id, []).append(own.name)
                committed = Configuration(addresses, addresses=addresses).encode()
                own = own._replace(cluster_id=cluster_id, state=State.WELL, committed=committed)
        if own != nodes[at]:
            nodes[at] = own
            said[at].append(own)
    assert sum(len(each) >= 2 for each in members.values()) <= 1


def test_a_promise_in_the_last_round_leads_to_no_plan_that_cannot_be_sent():
    last = Plan(2**63 - 1, 5, NAMES, (1, 2, 3))
    assert decide(view(A, B.promising(last), C)) == Promise(last._replace(cluster_id=77))
