"""The guarantees of counters and rate limits, against plain models, while programs are paused and cut off."""

import asyncio
from collections import defaultdict
from itertools import pairwise

import pytest

from kvstore.client.errors import is_outage
from kvstore.errors import AssentError, NotApplied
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


@pytest.mark.nightly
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
        with pytest.raises(AssentError) as failure:
            await method()
        assert is_outage(failure.value)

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


def test_a_caller_that_is_cancelled_while_it_books_leaves_no_turn_behind(world):
    program = world.program()
    rate = RateLimit(program.client, "/it", 1, 60)
    program.do(rate.acquire)
    before = program.do(program.client.get, "/it").value
    for number in range(15):
        task = program.start(rate.acquire)
        world.run(0.001 * (number + 1))
        task.cancel()
        world.run(0.2)
    assert program.do(program.client.get, "/it").value == before


def test_a_line_that_outlasts_the_timeout_refuses_no_free_turn(world):
    world.patch.setattr("tests.harness.client_world.DELAY_SECONDS", (0.03, 0.04))
    program = world.program()
    rate = RateLimit(program.client, "/it", 30, 3600, wait_seconds=0)
    assert sum(world.finish(*(program.start(rate.acquire) for _ in range(35)))) == 30


def test_deleting_the_key_resets_the_limit_beside_a_caller_that_waits(world):
    program = world.program()
    rate = RateLimit(program.client, "/it", 2, 3600)
    tasks = [program.start(rate.acquire) for _ in range(3)]
    world.run(1)
    program.do(program.client.delete, "/it")
    assert [program.do(lambda: rate.acquire(wait_seconds=1)) for _ in range(3)] == [True, True, False]
    world.finish(*(task for task in tasks if task.cancel()))


def test_a_missed_turn_hides_no_turn_of_a_client_with_a_shorter_period(world):
    slow, quick = world.program(), world.program()
    rate, other = RateLimit(slow.client, "/it", 2, 3), RateLimit(quick.client, "/it", 2, 0.1)
    assert slow.do(rate.acquire) and slow.do(rate.acquire)
    task = slow.start(rate.acquire)
    world.run(2.5)
    slow.pause(1.5)
    first = world.now()
    quick.do(other.acquire)
    world.run(1)
    quick.do(other.acquire)
    assert world.finish(task) == [True] and world.now() >= first + 3


def test_a_far_client_does_not_lose_the_turn_for_which_it_has_slept(world):
    world.patch.setattr("tests.harness.client_world.DELAY_SECONDS", (0.07, 0.08))
    far, other = world.program(), world.program()
    assert other.do(RateLimit(other.client, "/it", 1, 3).acquire)
    task = far.start(RateLimit(far.client, "/it", 1, 3, wait_seconds=5).acquire)
    world.run(1.5)
    behind = other.start(RateLimit(other.client, "/it", 1, 3).acquire)
    assert world.finish(task, behind) == [True, True]


def test_the_callers_of_a_client_get_their_turns_in_order(world):
    program, begun = world.program(), []
    rate = RateLimit(program.client, "/it", 10, 0.1)

    async def call(number):
        async with rate:
            begun.append(number)

    tasks = []
    for number in range(300):
        tasks.append(program.start(call, number))
        world.run(0.003)
    world.finish(*tasks)
    assert max(number - place for place, number in enumerate(begun)) < 10


def test_a_caller_is_refused_at_once_if_those_before_it_want_the_turns_in_its_reach(world):
    program = world.program()
    rate, tasks = RateLimit(program.client, "/it", 4, 8), []
    for pause in (0.3, 3.7, 0, 2.5):
        program.do(rate.acquire)
        world.run(pause)
    for _ in range(4):
        tasks.append(program.start(lambda: rate.acquire(wait_seconds=2)))
        world.run(0.05)
    assert [task.done() for task in tasks] == [False, False, True, True]
    assert world.finish(*tasks) == [True, True, False, False]


@pytest.mark.parametrize("limit", [10, 100])
def test_a_line_that_is_merely_slow_keeps_nobody_from_a_free_turn(world, limit):
    world.patch.setattr("tests.harness.client_world.DELAY_SECONDS", (0.02, 0.021))
    program, begun = world.program(), []
    rate, until = RateLimit(program.client, "/it", limit, limit / 500), world.now() + 2

    async def work():
        while world.now() < until:
            async with rate:
                begun.append(world.now())

    burst = [program.start(rate.acquire) for _ in range(limit)]
    world.finish(*burst, *(program.start(work) for _ in range(16)))
    assert sum(each > until - 1 for each in begun) > 50  # a line serves 24 a second
