"""The cached lines of slots and of workers against the plain walk, and what a long line costs."""

from collections import Counter
from dataclasses import dataclass
from random import Random

import pytest

from kvstore import protocol
from kvstore.protocol import leases
from kvstore.protocol.command_decoding import decode_read
from kvstore.protocol.locks import line_of, place_body
from kvstore.protocol.transaction_encoding import encode_list, transaction_body
from kvstore.state_machine import locks
from raft.state_machine import restore_all
from tests.harness.counted_calls import lines_of
from tests.harness.draws import draws
from tests.unit.kvstore.state_machine.plain_locks import GONE, HELD, WAITING
from tests.unit.kvstore.state_machine.recipes.plain_places import OTHER_SIZE, UNCLAIMED, place_of
from tests.unit.kvstore.state_machine.recipes.recipe_log import START_MS, RecipeLog

LEASES = range(0xA0, 0xAC)
VALUES = [b"size=4"] * 12 + [b"size=2", b"size=7", b""]


@dataclass(eq=False)
class Waiter:
    name: bytes
    key: bytes
    place: tuple
    sources: tuple


class World:
    """Plays the gateway's part: a waiter looks when it has joined or is woken, and leaves with an answer."""

    def __init__(self, numbers=LEASES):
        self.log, self.waiters, self.counts = RecipeLog(), {}, Counter()
        self.store, self.lines = lambda: self.log.machine.store, self.log.machine.watch_hub.lines
        self.apply(*(leases.grant_body(0, 0, 0, 60, lease) for lease in numbers))

    def apply(self, *bodies):
        self.log.apply(*bodies)
        self.log.machine._tell_watchers()

    def join(self, size, lease):
        key = key_of(size, lease)
        sources = () if size else (b"/q/jobs", b"/q/jobs-later")
        waiter = Waiter(line_of(b"/q", size), key, (b"/q", size, lease, self.store().get(key)[2]), sources)
        self.waiters[waiter] = None
        self.lines.add(waiter)
        return waiter

    def look(self, waiter):
        answer = tuple(self.log.place(*waiter.place))
        self.counts[answer[0]] += 1
        if answer[0] not in (WAITING, UNCLAIMED):
            self.leave(waiter)
        return answer

    def leave(self, waiter):
        del self.waiters[waiter]
        self.lines.remove(waiter)

    def woken(self):
        while self.lines.woken:
            yield self.lines.woken.popitem()[0]

    def plain(self, waiter):
        records = {record[0]: record for record in self.store().range(b"\0", b"\0").records}
        return place_of(records, *waiter.place, START_MS)


def key_of(size, lease):
    return b"%b/%x" % (line_of(b"/q", size), lease)


def put(key, value=b"", lease=0):
    return protocol.put_body(0, 0, 0, key, value, lease=lease)


def delete(key, end=b""):
    return protocol.delete_body(0, 0, 0, key, end)


def change_of_line(rng, size):
    lease, draw = rng.choice(LEASES), rng.random()
    key = key_of(size, lease) if rng.random() < 0.95 else b"%b/read/%x" % (line_of(b"/q", size), lease)
    if draw < 0.5:
        return put(key, rng.choice(VALUES), rng.choice([lease] * 15 + [0]))
    if draw < 0.6:  # contenders with the same token
        puts = [(protocol.PUT, key_of(size, it), rng.choice(VALUES), it, 0) for it in rng.sample(LEASES, 3)]
        return transaction_body(0, 0, 0, b"", encode_list(puts), b"")
    return delete(key) if draw < 0.97 else delete(key.rpartition(b"/")[0] + b"/", b"/r")


def change_of_jobs(rng):
    job = b"100-%x-" % rng.randrange(rng.choice([8, 8, 80]))
    later = b"/q/jobs-later/%015d-%b" % (START_MS + rng.choice([0, 500]), job[:5] + b"-")
    key = rng.choice([b"/q/jobs/" + job] * 3 + [b"/q/jobs/%b/claim" % job] * 3 + [b"/q/jobs/odd", later])
    if rng.random() < 0.02:
        return delete(b"/q/jobs", b"/q/jobs0")
    return rng.choice([put, delete])(key)


@pytest.mark.parametrize("sizes", [(4, 4, 4, 2, 7), (0,)], ids=["slots", "jobs"])
@pytest.mark.parametrize("seed", draws(range(8)))
def test_each_look_agrees_with_the_plain_walk_and_the_first_waiter_never_oversleeps(seed, sizes, monkeypatch):
    monkeypatch.setattr("kvstore.watch.locks._LONG_KEYS", 2)
    monkeypatch.setattr("kvstore.watch.places._SPARE_JOBS", 32 * (seed % 2) - 30)
    world, rng = World(), Random(seed)

    def check(waiter):
        assert world.plain(waiter) == world.look(waiter), waiter

    for _ in range(400):
        changes = [change_of_jobs(rng) for _ in range(0 if sizes[0] else rng.choice([0, 1, 1, 9]))]
        world.apply(*changes, *(change_of_line(rng, sizes[0]) for _ in range(rng.choice([0, 1, 1, 3]))))
        if rng.random() < 0.01:
            restore_all(world.log.machine, list(world.log.machine.snapshot()))
        for lease in rng.sample(LEASES, 2):
            if world.store().get(key_of(sizes[0], lease)):
                check(world.join(rng.choice(sizes), lease))
        if len(world.waiters) > rng.randrange(9):
            world.leave(rng.choice([*world.waiters]))
        if rng.random() < 0.7:  # otherwise more changes come before the woken ones look
            for waiter in world.woken():
                check(waiter)
            states = [
                world.plain(each)[0] for each in sorted(world.waiters, key=lambda it: (it.place[3], it.key))
            ]
            assert GONE not in states and states[:1] in ([], [WAITING], [UNCLAIMED])
    assert world.counts.keys() == {HELD, GONE, WAITING, OTHER_SIZE if sizes[0] else UNCLAIMED}


def long_line(count, size):
    """Returns a world in which each contender has put its key twice, and their leases."""
    world = World(numbers := range(0xA000, 0xA000 + count))
    world.apply(*[put(key_of(size, lease), b"size=%d" % size, lease) for lease in numbers] * 2)
    return world, numbers


def slots_of_a_large_semaphore(count):
    world, numbers = long_line(count, count)
    yield
    assert [world.look(world.join(count, lease)) for lease in numbers] == [(HELD, 0)] * count


def clearing_beside_a_waiter(count):
    world, numbers = long_line(count, count - 1)
    assert world.look(waiter := world.join(count - 1, numbers[-1])) == (WAITING, 0)
    yield
    for lease in reversed(numbers[:-1]):
        world.apply(delete(key_of(count, lease)))
    assert [*world.woken()] == [waiter] and world.look(waiter) == (HELD, 0)


def slow_workers(count, jobs_at_once=None):
    """No worker takes the job for which it is woken."""
    world, numbers = long_line(count, 0)
    assert {world.look(world.join(0, lease)) for lease in numbers} == {(WAITING, 0)}
    yield
    for first in range(0, count, jobs_at_once or count):
        world.apply(*(put(b"/q/jobs/100-%x-" % (first + each)) for each in range(jobs_at_once or count)))
        for waiter in world.woken():
            world.look(waiter)
    assert world.counts[HELD] == count


def slow_workers_of_single_jobs(count):
    return slow_workers(count, 1)


@pytest.mark.parametrize(
    "story", [slots_of_a_large_semaphore, clearing_beside_a_waiter, slow_workers, slow_workers_of_single_jobs]
)
def test_a_line_of_eight_times_the_length_costs_about_eight_times_as_much(story):
    def cost(count):
        next(steps := story(count))
        return lines_of(lambda: next(steps, None))

    assert cost(400) < 10 * cost(50)


def test_the_budget_of_a_look_has_the_jobs_that_it_counts():
    world, numbers = long_line(100, 0)
    world.apply(*(put(b"/q/jobs/100-%x-" % each) for each in range(300)))
    first, last = world.join(0, numbers[0]), world.join(0, numbers[-1])
    read = decode_read(place_body(*last.place, 0))
    assert locks.keys_of_place(world.store(), world.lines, read) > 100
    world.look(first)
    assert locks.keys_of_place(world.store(), world.lines, read) > 100
    world.look(last)
    assert locks.keys_of_place(world.store(), world.lines, read) == 1
