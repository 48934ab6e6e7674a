"""Clients that name different sizes for one recipe: the later one is refused, and the others go on."""

import pytest

from kvstore.client import HeldByAnother
from kvstore.recipes import DoubleBarrier, Partitioner, Party, Semaphore, SizesDiffer
from tests.harness.waiting import wait_for
from tests.unit.kvstore.client.lock_contenders import Stepper, Store
from tests.unit.kvstore.recipes.either_client import WAIT_SECONDS, NoClient


@pytest.mark.parametrize(("first", "second"), [(1, 3), (3, 1)])
def test_a_semaphore_changes_its_size_only_when_nobody_holds_it(either, first, second):
    client = either.client()
    later = Semaphore(client, "/slots", second)
    with either.holding(Semaphore(client, "/slots", first)):
        with pytest.raises(SizesDiffer, match=f"/slots is in use with size {first}, .* names {second}"):
            either.do(later.acquire)
        assert len(either.do(client.prefix, "/slots/").items) == 1
    with either.holding(later):
        pass


def test_a_client_that_is_about_to_be_refused_gets_no_other_one_refused():
    store = Store()
    places = (Semaphore(NoClient(), "/slots", size)._contenders() for size in (3, 5, 3))
    first, wrong, right = (Stepper(store, 60.0, *place) for place in places)
    first.go_as_far_as_it_can()
    with pytest.raises(SizesDiffer):
        wrong.go_as_far_as_it_can()  # its key stays until it revokes its lease
    right.go_as_far_as_it_can()
    store.revoke(wrong.id)
    right.go_as_far_as_it_can()
    assert first.holds and right.holds


def test_a_member_with_another_number_of_partitions_cannot_join(either):
    client = either.client()
    share = either.do(Partitioner(client, "/parts", 4).join)
    with pytest.raises(SizesDiffer):
        either.do(Partitioner(client, "/parts", 8).join)
    assert len(either.do(share.partitions)) == 4
    either.do(share.leave)
    assert len(either.do(either.do(Partitioner(client, "/parts", 8).join).partitions)) == 8


def test_a_member_with_another_size_begins_no_round(either):
    client = either.client()
    barrier = DoubleBarrier(client, "/rounds", 2)
    first = either.within(barrier, lambda _: "done")
    wait_for(lambda: bool(either.do(Party(client, "/rounds/members").members)))
    with pytest.raises(SizesDiffer):
        either.do(DoubleBarrier(client, "/rounds", 1).acquire)
    assert either.do(client.get, "/rounds/round") is None
    assert either.within(barrier, lambda _: "done").result(WAIT_SECONDS) == first.result(WAIT_SECONDS)


def test_no_slot_is_given_beside_a_lock_of_the_same_name(either):
    client = either.client()
    slots = Semaphore(client, "/slots", 3, wait_seconds=0)
    lock = either.do(client.lock("/slots").acquire)
    with pytest.raises(HeldByAnother):
        either.do(slots.acquire)
    either.do(lock.release)
    assert either.do(slots.acquire).token
