"""Who is there: members that join, leave and are lost."""

import pytest

from kvstore.client import NotHeld
from kvstore.recipes import Barrier, Party
from tests.harness.waiting import wait_for


def test_members_see_each_other_in_the_order_of_joining_until_they_leave(either):
    first, second = (Party(either.client(), "/party", value=value) for value in ("a", b"b"))
    assert either.do(first.members) == []
    joined = [either.do(party.acquire) for party in (second, first, first)]  # at once, whoever is there
    members = either.do(first.members)
    assert [item.value for item in members] == [b"b", b"a", b"a"]
    assert [(item.key, item.create_revision) for item in members] == [(one.key, one.token) for one in joined]
    either.do(joined[1].release)
    assert [item.value for item in either.do(second.members)] == [b"b", b"a"]


def test_a_member_learns_that_it_is_none_any_more(either):
    party = Party(either.client(), "/party")
    member = either.do(party.acquire)
    either.do(either.client().revoke_lease, member._lease.id)  # as the cluster does if nobody renews it
    assert either.do(party.members) == []
    wait_for(member.lost.is_set)
    with pytest.raises(NotHeld):
        either.do(member.release)


@pytest.mark.parametrize("below", ["/party/read", "/party/write"])
def test_a_party_or_barrier_does_not_count_one_below_its_name(either, below):
    client = either.client()
    with either.holding(Barrier(client, below)):
        assert either.do(Party(client, "/party").members) == []
        assert either.do(Barrier(client, "/party").wait, wait_seconds=0)


@pytest.mark.parametrize("name", ["/party", "/party/read"])
def test_a_party_or_barrier_counts_its_own_members_beside_others(either, name):
    client = either.client()
    with either.holding(Barrier(client, name)) as own, either.holding(Barrier(client, name + "/write")):
        assert [item.key for item in either.do(Party(client, name).members)] == [own.key]
        assert not either.do(Barrier(client, name).wait, wait_seconds=0)
