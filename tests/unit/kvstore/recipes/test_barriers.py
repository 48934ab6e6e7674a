"""What several clients wait for: that others are ready, or that all of them are."""

import threading
from contextlib import suppress
from functools import partial
from itertools import product

import pytest

from kvstore import protocol
from kvstore.client import NotHeld
from kvstore.errors import Unreachable
from kvstore.recipes import Barrier, DoubleBarrier, RoundNotBegun
from kvstore.recipes.double_barrier import _Member
from tests.harness.waiting import wait_for
from tests.unit.kvstore.client.lock_contenders import Stepper, Store
from tests.unit.kvstore.recipes.either_client import WAIT_SECONDS

SIZE = 3
ROUNDS = 4


def end(either, held):
    """The cluster ends the lease of a client that was killed."""
    held._lease.release()
    either.do(either.client().revoke_lease, held._lease.id)


def test_a_barrier_is_closed_while_anybody_holds_it(either, cluster):
    barrier = Barrier(either.client(), "/barrier", value="the schema changes")
    assert either.do(barrier.wait)
    first, second = either.do(barrier.acquire), either.do(barrier.acquire)
    assert [item.value for item in either.do(barrier.members)] == [b"the schema changes"] * 2
    assert not either.do(barrier.wait, wait_seconds=0)

    def looks():
        return sum(request.kind == protocol.READ for node in cluster.nodes.values() for request in node.seen)

    before = looks()
    waiting = [either.begin(Barrier(either.client(), "/barrier").wait) for _ in range(5)]
    wait_for(lambda: looks() == before + 5)
    either.do(second.release)
    # The change wakes them all, and each looks whether anybody is left.
    wait_for(lambda: looks() == before + 10 or any(each.done() for each in waiting))
    cluster.kill("n1")
    cluster.lead("n2")
    assert not either.do(barrier.wait, wait_seconds=0.05)
    assert not any(each.done() for each in waiting)
    end(either, first)  # nobody is left who could open it
    assert all(each.result(WAIT_SECONDS) for each in waiting)


def test_rounds_begin_and_end_together(either):
    """A member that has finished joins the next round at once, while others have not left the former one."""
    inside, finished, lock = [0] * ROUNDS, [0] * ROUNDS, threading.Lock()

    def take_part(number):
        def body(held):
            with lock:
                inside[number] += 1
            wait_for(lambda: inside[number] == SIZE)
            assert number == 0 or finished[number - 1] == SIZE
            with lock:
                finished[number] += 1
            return held.token

        return body

    barriers = [DoubleBarrier(either.client(), "/rounds", SIZE) for _ in range(SIZE)]
    for number in range(ROUNDS):
        done = [either.within(barrier, take_part(number)) for barrier in barriers]
        assert len({each.result(WAIT_SECONDS) for each in done}) == SIZE
        assert finished[number] == SIZE
    assert either.do(either.client().prefix, "/rounds").count == 0


def test_rounds_go_on_whichever_answer_is_lost(either, unanswered):
    clients = [either.client() for _ in range(2)]
    for client in clients:
        either.do(client.put, "/a", "1")  # opens its session
    for write in range(7):  # two leases, two members, the round, and the ends of the members
        with unanswered(write):
            barriers = [DoubleBarrier(client, "/rounds", 2) for client in clients]
            done = [either.within(barrier, lambda held: held.token) for barrier in barriers]
            assert len({each.result(WAIT_SECONDS) for each in done}) == 2
        assert either.do(clients[0].prefix, "/rounds").count == 0


def test_no_member_leaves_its_block_before_all_have_finished(either):
    goes_on = threading.Event()
    quick = either.within(DoubleBarrier(either.client(), "/rounds", 2), lambda held: held.token)
    slow = either.within(DoubleBarrier(either.client(), "/rounds", 2), lambda _: goes_on.wait(WAIT_SECONDS))
    client = either.client()
    wait_for(lambda: either.do(client.get, "/rounds/round") is not None)
    wait_for(lambda: either.do(client.prefix, "/rounds/members/").count == 1)
    assert not quick.done()
    goes_on.set()
    assert quick.result(WAIT_SECONDS) and slow.result(WAIT_SECONDS)


def test_a_round_with_too_few_members_does_not_begin(either):
    barrier = DoubleBarrier(either.client(), "/rounds", 2, wait_seconds=0)
    with pytest.raises(RoundNotBegun, match="no round of /rounds has begun"):
        either.do(barrier.acquire)
    assert either.do(either.client().prefix, "/rounds").count == 0


@pytest.mark.nightly
def test_a_killed_member_holds_up_the_others_no_longer_than_leases_last(either):
    """Nobody is left who deletes the key of the round. Those that leave do it, or those that come."""
    killed = either.begin(DoubleBarrier(either.client(), "/rounds", 2, ttl_seconds=2).acquire)
    other = either.within(
        DoubleBarrier(either.client(), "/rounds", 2, ttl_seconds=2), lambda held: held.token
    )
    end(either, killed.result(WAIT_SECONDS))
    assert other.result(WAIT_SECONDS)
    last = either.do(DoubleBarrier(either.client(), "/rounds", 1).acquire)
    end(either, last)
    assert either.do(either.client().get, "/rounds/round") is not None
    assert either.within(DoubleBarrier(either.client(), "/rounds", 1), lambda held: True).result(WAIT_SECONDS)


@pytest.mark.nightly
def test_a_member_that_was_killed_while_it_waited_does_not_count(either):
    client = either.client()

    def waiting(count):
        wait_for(lambda: either.do(client.prefix, "/rounds/members/").count == count)

    killed = either.begin(DoubleBarrier(either.client(), "/rounds", 2).acquire)
    waiting(1)
    [member] = either.do(client.prefix, "/rounds/members/").items
    either.do(client.revoke_lease, member.lease)
    with pytest.raises(NotHeld):
        killed.result(WAIT_SECONDS)
    second = either.within(DoubleBarrier(either.client(), "/rounds", 2), lambda held: held.token)
    waiting(1)
    assert either.do(client.get, "/rounds/round") is None
    third = either.within(DoubleBarrier(either.client(), "/rounds", 2), lambda held: held.token)
    assert second.result(WAIT_SECONDS) < third.result(WAIT_SECONDS)


def test_an_exception_ends_the_part_of_one_member(either):
    def fail(_):
        raise ZeroDivisionError

    barrier = DoubleBarrier(either.client(), "/rounds", 1)
    for _ in range(2):
        with pytest.raises(ZeroDivisionError):
            either.within(barrier, fail).result(WAIT_SECONDS)
    assert either.do(either.client().prefix, "/rounds").count == 0


def member_of(store, size, wait_seconds=60.0):
    return Stepper(store, wait_seconds, b"/step", partial(_Member, size=size))


def take_steps(member, count=100):
    with suppress(RoundNotBegun):
        for _ in range(count):
            member.go_on()
        return
    member.step = None


def test_nobody_runs_a_round_alone_whenever_its_partner_gives_up():
    outcomes = set()
    for first, second in product(range(10), repeat=2):
        store = Store()
        hasty, patient = member_of(store, 2, 0.0), member_of(store, 2)
        take_steps(hasty, first)
        take_steps(patient, second)
        take_steps(hasty)
        take_steps(patient)
        outcomes.add((hasty.holds, patient.holds))
    assert outcomes == {(True, True), (False, False)}


def test_a_round_begins_with_more_members_than_a_transaction_can_compare():
    store, size = Store(), 140
    members = [member_of(store, size) for _ in range(size)]
    for member in members * 2:
        member.go_as_far_as_it_can()
    assert all(member.holds for member in members)


def test_a_member_that_gives_up_in_an_outage_is_told_that_no_round_has_begun():
    hasty = member_of(Store(), 2, 0.0)
    while not (hasty.contender.token and hasty.step.call.kind == protocol.WRITE):
        hasty.go_on()
    with pytest.raises(RoundNotBegun):
        hasty.steps.throw(Unreachable(()))
