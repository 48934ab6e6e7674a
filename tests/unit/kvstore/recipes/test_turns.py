"""Who has its turn when, step by step on a store, while contenders come and end at random. No time passes."""

import math
import random
from functools import partial
from types import SimpleNamespace

import pytest

from kvstore.client.steps import Change
from kvstore.recipes import Barrier, DoubleBarrier, ReadLock, Semaphore, SizesDiffer, WriteLock
from kvstore.recipes.queue_claim import Claim
from tests.unit.kvstore.client.lock_contenders import Stepper, Store
from tests.unit.kvstore.recipes.either_client import NoClient
from tests.unit.kvstore.recipes.stepping import go_on

CONTENDERS = 60
SIZE = 3
WORKER = partial(Claim, joins=True, last=math.inf)


def contend(seed, make, check):
    """Lets contenders take steps in any order. `check` sees the contenders in the order of their tokens each
    time that nobody can take a step. Returns how many wakes each end of a contender caused."""
    rng, store = random.Random(seed), Store()
    waiting = [make(rng) for _ in range(CONTENDERS)]
    alive, wakes, ends = [], 0, 0
    while waiting or alive:
        alive += [Stepper(store, name=name, make_contender=place) for name, place in waiting[:5]]
        del waiting[:5]
        wakes += go_on(rng, alive)
        alive.sort(key=lambda one: one.contender.token)
        check(alive)
        # Most of those that end are holders, and the others give up or die.
        holders = [one for one in alive if one.holds]
        for one in {rng.choice(holders), rng.choice(alive if rng.random() < 0.3 else holders)}:
            store.revoke(one.id)
            alive.remove(one)
            ends += 1
    return wakes / ends


@pytest.mark.parametrize("seed", range(4))
def test_as_many_hold_a_semaphore_as_it_has_slots_in_the_order_of_asking(seed):
    semaphore = Semaphore(NoClient(), "/slots", SIZE)

    def check(alive):
        assert [one.holds for one in alive] == [place < SIZE for place in range(len(alive))]

    assert contend(seed, lambda rng: semaphore._contenders(), check) < 2.0


@pytest.mark.parametrize("seed", range(4))
def test_readers_share_a_lock_writers_do_not_and_nobody_overtakes_a_writer(seed, monkeypatch):
    monkeypatch.setattr(Store, "waits_for_turns", seed % 2 == 1)
    together = []

    def check(alive):
        is_writer = [b"/write/" in one.contender.key for one in alive]
        expected = [not any(is_writer[:place]) for place in range(len(alive))]
        for place, writes in enumerate(is_writer):
            if writes and place:
                expected[place] = False
        assert [one.holds for one in alive] == expected
        together.append(sum(expected))

    kinds = [ReadLock(NoClient(), "/lock"), ReadLock(NoClient(), "/lock"), WriteLock(NoClient(), "/lock")]
    assert contend(seed, lambda rng: rng.choice(kinds)._contenders(), check) < 2.0
    assert max(together) > 1


@pytest.mark.parametrize("seed", range(4))
def test_each_job_has_one_worker_while_there_are_free_workers_and_no_job_is_lost(seed):
    rng, store = random.Random(seed), Store()
    workers, put, done = [], 0, set()
    while len(done) < CONTENDERS:
        for _ in range(rng.randrange(4)):
            if put < CONTENDERS:
                store.put(b"/queue/jobs/100-%04x-" % put)
                put += 1
        workers += [Stepper(store, name=b"/queue", make_contender=WORKER) for _ in range(rng.randrange(4))]
        go_on(rng, workers)
        busy = [one for one in workers if one.holds]
        jobs = {one.contender.taken.id for one in busy}
        assert len(jobs) == len(busy) == min(len(workers), put - len(done))
        for one in rng.sample(workers, len(workers) // 2):
            if one.holds and rng.random() < 0.5:
                store.delete(b"/queue/jobs/" + one.contender.taken.id)
                done.add(one.contender.taken.id)
            store.revoke(one.id)  # it is done, has given the job back, or was killed
            workers.remove(one)


def test_a_new_job_wakes_the_first_worker_that_waits_and_then_the_next_one():
    rng, store = random.Random(1), Store()
    workers = [Stepper(store, name=b"/queue", make_contender=WORKER) for _ in range(20)]
    go_on(rng, workers)
    wakes = []
    for number in range(20):
        store.put(b"/queue/jobs/100-%04x-" % number)
        wakes.append(go_on(rng, workers))
        assert sum(one.holds for one in workers) == number + 1
    assert max(wakes) <= 2


def contender(store, steps):
    """One that waits for what others do, and has no key of its own."""
    return Stepper(store, make_contender=lambda *_: SimpleNamespace(wait_for_turn=lambda _: steps))


def wakes_of(waiting, holders, order, monkeypatch):
    """Ends the holders, who stand in the order of their age. Returns how often each client that waits for all
    of them wakes, on average."""
    rng, wakes = random.Random(1), 0
    monkeypatch.setattr("kvstore.recipes.recipe_base.secrets", rng)
    go_on(rng, waiting)
    ordered = {
        "oldest first": holders,
        "latest first": holders[::-1],
        "random": rng.sample(holders, len(holders)),
    }
    for holder in ordered[order]:
        assert not any(one.holds for one in waiting)
        holder.store.revoke(holder.id)
        wakes += go_on(rng, waiting)
    assert all(one.holds for one in waiting)
    return wakes / len(waiting)


def in_turn(store, recipe, number):
    """Contenders that have joined one after the other."""
    [name, make_contender] = recipe._contenders()
    contenders = []
    for _ in range(number):
        contenders.append(Stepper(store, name=name, make_contender=make_contender))
        go_on(random.Random(1), contenders)
    return contenders


in_any_order = pytest.mark.parametrize(
    ("order", "most_wakes"), [("oldest first", 1), ("latest first", 6), ("random", 6)]
)


@in_any_order
def test_those_that_wait_for_a_barrier_wake_a_few_times_in_whatever_order_it_is_left(
    order, most_wakes, monkeypatch
):
    store, barrier = Store(), Barrier(NoClient(), "/barrier")
    holders = in_turn(store, barrier, 20)
    waiting = [contender(store, Barrier.wait.__wrapped__(barrier)) for _ in range(CONTENDERS)]
    assert wakes_of(waiting, holders, order, monkeypatch) <= most_wakes


@in_any_order
def test_readers_wake_a_few_times_in_whatever_order_the_writers_before_them_end(
    order, most_wakes, monkeypatch
):
    """Writers that wait may give up in any order."""
    store = Store()
    writers = in_turn(store, WriteLock(NoClient(), "/lock"), 20)
    readers = in_turn(store, ReadLock(NoClient(), "/lock"), CONTENDERS)
    assert 0 < wakes_of(readers, writers, order, monkeypatch) <= most_wakes


def test_members_wake_once_when_their_round_begins_and_once_when_it_ends():
    rng, store, barrier = random.Random(1), Store(), DoubleBarrier(NoClient(), "/rounds", SIZE)
    [name, make_contender] = barrier._contenders()
    members = [Stepper(store, name=name, make_contender=make_contender) for _ in range(SIZE)]
    for member in members:
        go_on(rng, [member])
    assert go_on(rng, members) == SIZE - 1, "the last one begins the round"
    assert all(one.holds for one in members)
    following = [Stepper(store, name=name, make_contender=make_contender) for _ in range(SIZE)]
    finished = []
    for member in members:
        assert go_on(rng, finished) == 0
        assert go_on(rng, following) <= 2, "the first gets a slot, and the next is first"
        store.revoke(member.id)
        leaves = contender(store, member.contender.leave())
        go_on(rng, [leaves])
        finished.append(contender(store, barrier._wait_for_end(member.contender.round)))
    assert go_on(rng, finished) <= SIZE - 1 and all(one.holds for one in finished)
    assert SIZE <= go_on(rng, following) < 2 * SIZE and all(one.holds for one in following)


def test_a_member_that_has_finished_waits_until_its_round_is_over():
    store = Store()
    member = Stepper(store, name=b"/rounds/members")
    member.go_on()
    [_, this_round, _] = store.put(b"/rounds/round")
    steps = DoubleBarrier(NoClient(), "/rounds", 2)._wait_for_end(this_round)
    look = next(steps)
    waits = steps.send(store.answer(look))
    assert isinstance(waits, Change) and not store.has_changed(waits)
    store.revoke(member.id)  # was killed: nobody deletes the key of the round
    look = steps.send(False)
    with pytest.raises(StopIteration):
        steps.send(store.answer(look))
    assert store.get(b"/rounds/round") is None


def test_a_slow_member_with_another_size_does_not_enter_a_round_that_the_others_have_left():
    rng, store = random.Random(1), Store()
    [first] = in_turn(store, DoubleBarrier(NoClient(), "/rounds", 2), 1)
    slow = Stepper(
        store, name=b"/rounds", make_contender=DoubleBarrier(NoClient(), "/rounds", 3)._contenders()[1]
    )
    while store.get(slow.contender.key) is None:
        slow.go_on()
    [second] = in_turn(store, DoubleBarrier(NoClient(), "/rounds", 2), 1)
    go_on(rng, [first])
    for member in (first, second):
        assert member.holds
        store.revoke(member.id)
    with pytest.raises(SizesDiffer):
        slow.go_as_far_as_it_can()
