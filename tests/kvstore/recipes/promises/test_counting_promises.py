"""The guarantees of counters and rate limits, against plain models, while programs are paused and cut off."""

import asyncio
from collections import defaultdict
from itertools import pairwise

import pytest

from kvstore.errors import NotApplied
from kvstore.recipes import Counter, RateLimit

LATE_SECONDS = 0.45  # a call may begin 0.1 s after its turn, and four times that after two missed turns


def test_a_counter_loses_no_addition_and_gives_no_sum_twice(world):
    spans, doubtful = [], []

    async def add(client):
        number, known = world.rng.randint(1, 9), max((end for _, end in spans), default=0)
        doubtful.append(number)
        try:
            total = await Counter(client, "/it").add(number)
        except NotApplied:
            doubtful.remove(number)
            raise
        doubtful.remove(number)
        assert total - number >= known
        spans.append((total - number, total))

    for program in [world.program() for _ in range(4)] * 3:
        program.repeat(add, program.client)
    world.storm(20)
    spans.sort()
    assert len(spans) > 50 and all(one[1] <= later[0] for one, later in pairwise(spans))
    certain = sum(end - start for start, end in spans)
    assert certain <= program.do(Counter(program.client, "/it").value) <= certain + sum(doubtful)


def assert_limit_is_kept(begun, limit, seconds):
    assert len(begun) > limit
    assert min(later - one for one, later in zip(begun, begun[limit:])) >= seconds - LATE_SECONDS


@pytest.mark.parametrize("terms", [[(3, 2)], [(2, 1), (4, 15)]], ids=["one limit", "two limits"])
def test_no_more_calls_begin_in_any_period_than_the_limit(world, terms):
    begun = defaultdict(list)

    async def call(client, limit, seconds):
        if await RateLimit(client, "/it", limit, seconds).acquire(wait_seconds=world.rng.choice([0, 2, 20])):
            begun[limit, seconds].append(world.now())

    for number, program in enumerate(world.program() for _ in range(3)):
        for _ in range(8 if len(terms) == 1 else 1):
            program.repeat(call, program.client, *terms[number % len(terms)], rest_seconds=2.0)
    world.storm(60)
    for limit, seconds in terms:
        for _ in range(limit + 1):  # a strict limit may have had no turn beside the other
            program.do(RateLimit(program.client, "/it", limit, seconds).acquire)
            begun[limit, seconds].append(world.now())
        assert_limit_is_kept(begun[limit, seconds], limit, seconds)


@pytest.mark.parametrize("end", ["cancelled", "killed"])
def test_a_backlog_that_has_ended_holds_up_nobody(world, end):
    busy, other = world.program(), world.program()
    tasks = []
    for _ in range(100):
        tasks.append(busy.start(RateLimit(busy.client, "/it", 2).acquire))
        world.run(0.02)
    if end == "killed":
        busy.pause(10**6)
    else:
        world.finish(*(task for task in tasks if task.cancel()))
    rate = RateLimit(other.client, "/it", 2, wait_seconds=2)
    assert all(other.do(rate.acquire) for _ in range(10))


def test_callers_that_give_up_leave_their_turns_to_others(world):
    """Twenty times as many callers come as may pass, and the first in line is about to give up."""
    programs, begun = [world.program(), world.program()], []

    async def call(client):
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(world.rng.uniform(0.5, 0.6)), RateLimit(client, "/it", 5):
                begun.append(world.now())
                raise TimeoutError

    for program in programs * 400:
        program.start(call, program.client)
        world.run(0.01)
    assert_limit_is_kept(begun, 5, 1)
    assert len(begun) >= 5 * 7


@pytest.mark.parametrize(("wait_seconds", "passing"), [(0, 5), (2.5, 15)])
def test_those_without_hope_of_a_turn_are_told_at_once(world, wait_seconds, passing):
    program = world.program()
    rate = RateLimit(program.client, "/it", 5, wait_seconds=wait_seconds)
    tasks = [program.start(rate.acquire) for _ in range(30)]
    world.run(0.7)
    tasks.append(program.start(lambda: rate.acquire(wait_seconds=wait_seconds / 2)))
    world.run(0.2)
    assert [task.result() for task in tasks[passing:]] == [False] * (31 - passing)
    assert all(world.finish(*tasks[:passing]))


def test_a_backlog_outlasts_an_outage_of_which_new_callers_are_told(world):
    program = world.program()
    rate, counter = RateLimit(program.client, "/it", 2), Counter(program.client, "/number")

    async def fails(method):
        with pytest.raises(NotApplied):
            await method()

    tasks = [program.start(rate.acquire) for _ in range(10)]
    world.run(1.5)
    program.cut(20, is_heard=False)
    world.finish(*(program.start(fails, each) for each in [rate.acquire, counter.add] * 20), seconds=10)
    assert all(world.finish(*tasks))


def test_a_client_with_a_slow_link_gets_its_turns(world):
    world.patch.setattr("tests.harness.client_world.DELAY_SECONDS", (0.2, 0.3))
    program = world.program()
    rate = RateLimit(program.client, "/it", 3, 3600, wait_seconds=0)
    assert [program.do(rate.acquire) for _ in range(4)] == [True, True, True, False]
