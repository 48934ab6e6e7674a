"""Clients that name different sizes for one recipe: the later one is refused, and the others go on."""

from __future__ import annotations

import pytest

from kvstore.client import HeldByAnother
from kvstore.recipes import DoubleBarrier, Partitioner, Party, Semaphore, SizesDiffer
from tests.harness.waiting import wait_for
from tests.kvstore.client.lock_contenders import Contender, Store
from tests.kvstore.recipes.faces import WAIT_SECONDS, NoClient


@pytest.mark.parametrize(("first", "second"), [(1, 3), (3, 1)])
def test_a_semaphore_changes_its_size_only_when_nobody_holds_it(face, first, second):
    client = face.client()
    later = Semaphore(client, "/slots", second)
    with face.holding(Semaphore(client, "/slots", first)):
        with pytest.raises(SizesDiffer, match=f"/slots is in use with size {first}, .* names {second}"):
            face.do(later.acquire)
        assert len(face.do(client.prefix, "/slots/").items) == 1
    with face.holding(later):
        pass


def test_a_client_that_is_about_to_be_refused_gets_no_other_one_refused():
    store = Store()
    places = (Semaphore(NoClient(), "/slots", size)._places() for size in (3, 5, 3))
    first, wrong, right = (Contender(store, 60.0, *place) for place in places)
    first.go_as_far_as_it_can()
    with pytest.raises(SizesDiffer):
        wrong.go_as_far_as_it_can()  # its key stays until it revokes its lease
    right.go_as_far_as_it_can()
    store.revoke(wrong.id)
    right.go_as_far_as_it_can()
    assert first.holds and right.holds


def test_a_member_with_another_number_of_partitions_cannot_join(face):
    client = face.client()
    share = face.do(Partitioner(client, "/parts", 4).join)
    with pytest.raises(SizesDiffer):
        face.do(Partitioner(client, "/parts", 8).join)
    assert len(face.do(share.partitions)) == 4
    face.do(share.leave)
    assert len(face.do(face.do(Partitioner(client, "/parts", 8).join).partitions)) == 8


def test_a_member_with_another_size_begins_no_round(face):
    client = face.client()
    barrier = DoubleBarrier(client, "/rounds", 2)
    first = face.within(barrier, lambda _: "done")
    wait_for(lambda: bool(face.do(Party(client, "/rounds/members").members)))
    with pytest.raises(SizesDiffer):
        face.do(DoubleBarrier(client, "/rounds", 1).acquire)
    assert face.do(client.get, "/rounds/round") is None
    assert face.within(barrier, lambda _: "done").result(WAIT_SECONDS) == first.result(WAIT_SECONDS)


def test_no_slot_is_given_beside_a_lock_of_the_same_name(face):
    client = face.client()
    slots = Semaphore(client, "/slots", 3, wait_seconds=0)
    lock = face.do(client.lock("/slots").acquire)
    with pytest.raises(HeldByAnother):
        face.do(slots.acquire)
    face.do(lock.release)
    assert face.do(slots.acquire).token
