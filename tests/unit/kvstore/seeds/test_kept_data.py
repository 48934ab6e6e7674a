"""A node with seeds asks for no rebuild while it may have the only copy of some writes."""

from unittest.mock import Mock

import pytest

from kvstore.seeds.hello import Hello, State
from kvstore.seeds.member import Facts, Member, Seeding
from raft import Configuration

CLUSTER, OURS, THEIRS = 7, "a" * 16, "b" * 16


def members(founding, own_id):
    return Configuration(["n1", "n2"]).with_storage_ids({"n1": own_id}, in_addresses=True).founded(founding)


def asks(of_leader, **facts):
    member = Member(
        Mock(),
        Hello("n1", "tcp://a:1", State.WELL, CLUSTER, 1),
        Seeding(Mock(), lambda: 9, Mock(), Mock(), str, (), 0, False, False),
    )
    leader = Hello(
        "n2", "tcp://b:1", State.WELL, CLUSTER, 2, leads=True, committed_index=9, committed=of_leader.encode()
    )
    member.neighbours = Mock(others=lambda now: [leader])
    own = members(OURS, 1)
    usual = Facts(own, 1, own.encode(), None, False, True, True, (), 0)
    return member.tend(usual._replace(**facts), 0.0).hellos[0].asks == CLUSTER


@pytest.mark.parametrize("is_disputed", [False, True])
def test_a_fenced_node_asks_unless_it_is_contradicted(is_disputed):
    assert asks(members(OURS, 1), is_fenced=True, is_disputed=is_disputed) is not is_disputed


@pytest.mark.parametrize("founding", [OURS, THEIRS, ""])
def test_only_a_leader_of_its_own_founding_can_tell_a_node_that_it_was_replaced(founding):
    assert asks(members(founding, 5)) is (founding == OURS)


@pytest.mark.parametrize("own_id", [1, 5])
def test_a_higher_index_speaks_against_the_leader_only_if_its_configuration_names_this_directory(own_id):
    """The configuration from a snapshot has the snapshot's index, so it may be the leader's own."""
    committed = members(OURS, own_id).encode()
    assert asks(members(OURS, 5), committed_index=20, committed=committed) is (own_id == 5)
