"""Who is there: members that join, leave and are lost."""

from __future__ import annotations

import pytest

from kvstore.client import NotHeld
from kvstore.recipes import Barrier, Party
from tests.harness.waiting import wait_for


def test_members_see_each_other_in_the_order_of_joining_until_they_leave(face):
    first, second = (Party(face.client(), "/party", value=value) for value in ("a", b"b"))
    assert face.do(first.members) == []
    joined = [face.do(party.acquire) for party in (second, first, first)]  # at once, whoever is there
    members = face.do(first.members)
    assert [item.value for item in members] == [b"b", b"a", b"a"]
    assert [(item.key, item.create_revision) for item in members] == [(one.key, one.token) for one in joined]
    face.do(joined[1].release)
    assert [item.value for item in face.do(second.members)] == [b"b", b"a"]


def test_a_member_learns_that_it_is_none_any_more(face):
    party = Party(face.client(), "/party")
    member = face.do(party.acquire)
    face.do(face.client().revoke_lease, member._lease.id)  # as the cluster does if nobody renews it
    assert face.do(party.members) == []
    wait_for(member.lost.is_set)
    with pytest.raises(NotHeld):
        face.do(member.release)


@pytest.mark.parametrize("below", ["/party/read", "/party/write"])
def test_a_party_or_barrier_does_not_count_one_below_its_name(face, below):
    client = face.client()
    with face.holding(Barrier(client, below)):
        assert face.do(Party(client, "/party").members) == []
        assert face.do(Barrier(client, "/party").wait, wait_seconds=0)


@pytest.mark.parametrize("name", ["/party", "/party/read"])
def test_a_party_or_barrier_counts_its_own_members_beside_others(face, name):
    client = face.client()
    with face.holding(Barrier(client, name)) as own, face.holding(Barrier(client, name + "/write")):
        assert [item.key for item in face.do(Party(client, name).members)] == [own.key]
        assert not face.do(Barrier(client, name).wait, wait_seconds=0)
