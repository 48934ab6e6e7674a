"""A limit for how often something begins, on a store and a clock that is told: no time passes."""

from __future__ import annotations

import asyncio
import random

import pytest

from kvstore.client import AsyncClient, Client
from kvstore.client.steps import Ask
from kvstore.recipes import RateExceeded, RateLimit
from tests.kvstore.client.lock_contenders import Store
from tests.kvstore.recipes.at_once import carry_out
from tests.kvstore.recipes.faces import NoClient

LIMIT = 5
PERIOD_MS = 1000


class Caller:
    """One that always wants another turn. Owned by its test."""

    def __init__(self, store):
        self.store = store
        self.limit = RateLimit(NoClient(), "/rate", LIMIT)
        self.wakes_at_ms = 0
        self.turns_ms = []
        self.requests = 0
        self._begin()

    def _begin(self):
        self.steps = self.limit._take_turn()
        self.step = next(self.steps)

    def go_on(self, now_ms):
        """Takes one step, unless it waits."""
        if self.wakes_at_ms > now_ms:
            return False
        if isinstance(self.step, Ask):
            answer = self.store.answer(self.step)
            self.requests += 1
        elif self.step.seconds and not self.wakes_at_ms:
            self.wakes_at_ms = now_ms + round(1000 * self.step.seconds)
            return True
        else:
            answer, self.wakes_at_ms = now_ms / 1000, 0
        try:
            self.step = self.steps.send(answer)
        except StopIteration as end:
            assert end.value
            self.turns_ms.append(now_ms)
            self._begin()
        return True


@pytest.mark.parametrize("seed", range(3))
def test_there_are_never_more_turns_in_any_period_and_no_fewer_than_allowed(seed):
    rng, store = random.Random(seed), Store()
    callers = [Caller(store) for _ in range(20)]
    for now_ms in range(1_000_000, 1_010_000, 10):
        while sum(caller.go_on(now_ms) for caller in rng.sample(callers, len(callers))):
            assert sum(len(caller.turns_ms) for caller in callers) <= LIMIT * 10
    turns_ms = sorted(turn for caller in callers for turn in caller.turns_ms)
    assert all(later - turn >= PERIOD_MS for turn, later in zip(turns_ms, turns_ms[LIMIT:], strict=False))
    assert len(turns_ms) == LIMIT * 10


@pytest.mark.full
@pytest.mark.parametrize("waiting", [20, 200])
def test_a_turn_costs_no_more_requests_if_many_wait(waiting):
    """Each waits by its own clock, so only those that had their turn ask for the next one."""
    rng, store = random.Random(1), Store()
    callers = [Caller(store) for _ in range(waiting)]
    for now_ms in range(1_000_000, 1_010_000, 10):
        if now_ms == 1_005_000:  # all have asked for their first turn
            before = sum(caller.requests for caller in callers)
        while sum(caller.go_on(now_ms) for caller in rng.sample(callers, len(callers))):
            pass
    asked = sum(caller.requests for caller in callers) - before
    assert asked / (LIMIT * 5) < 5


@pytest.mark.parametrize(("callers", "most_requests"), [(20, 7), (200, 13)])
def test_those_that_ask_for_their_first_turn_at_once_need_few_requests(callers, most_requests, monkeypatch):
    limit = RateLimit(NoClient(), "/rate", LIMIT)
    requests = carry_out([limit._take_turn() for _ in range(callers)], monkeypatch)
    assert requests / callers < most_requests


def test_a_turn_that_would_come_too_late_is_not_taken(face):
    limit = RateLimit(face.client(), "/rate", 2, 3600)
    assert face.do(limit.acquire) and face.do(limit.acquire, wait_seconds=0)
    before = face.do(face.client().get, "/rate")
    assert not face.do(limit.acquire, wait_seconds=3000)
    assert face.do(face.client().get, "/rate") == before


def test_each_call_of_a_function_waits_for_its_turn(cluster):
    with Client(cluster.endpoints) as client:
        limit = RateLimit(client, "/rate", 1000)

        @limit
        def work(number):
            return number

        with limit:
            assert work(3) == 3
        assert len(client.get("/rate").value.split()) == 2

    async def main():
        async with AsyncClient(cluster.endpoints) as client:
            limit = RateLimit(client, "/rate", 1000)

            @limit
            async def work(number):
                return number

            async with limit:
                assert await work(3) == 3
            return len((await client.get("/rate")).value.split())

    assert asyncio.run(main()) == 4


def test_wrong_limits(face):
    client = face.client()
    for limit in (0, 1001, 1.5, True):
        with pytest.raises(ValueError, match="limit"):
            RateLimit(client, "/rate", limit)
    for seconds in (0, -1, float("inf"), float("nan")):
        with pytest.raises(ValueError, match="seconds"):
            RateLimit(client, "/rate", 1, seconds)


@pytest.mark.parametrize("seed", range(3))
def test_turns_that_are_given_back_go_to_others_and_never_exceed_the_limit(seed):
    """Ten times as many callers come as may pass, and each gives up after a while."""
    rng, store, callers, turns_ms = random.Random(seed), Store(), {}, []
    for now_ms in range(1_000_000, 1_010_000, 20):
        callers[Caller(store)] = now_ms + rng.randrange(200, 2000)
        for caller, gives_up_at_ms in list(callers.items()):
            if gives_up_at_ms <= now_ms < caller.wakes_at_ms:
                caller.step, caller.wakes_at_ms = caller.steps.throw(KeyboardInterrupt()), 0
            try:
                while not caller.turns_ms and caller.go_on(now_ms):
                    pass
            except KeyboardInterrupt:
                del callers[caller]
            if caller.turns_ms:
                turns_ms += caller.turns_ms
                del callers[caller]
    assert all(later - turn >= PERIOD_MS for turn, later in zip(turns_ms, turns_ms[LIMIT:], strict=False))
    assert len(turns_ms) >= LIMIT * 9


@pytest.mark.parametrize("seed", range(20))
def test_a_free_turn_is_the_earliest_that_keeps_the_limit(seed):
    rng = random.Random(seed)
    limit, times = rng.randrange(1, 5), []
    rate = RateLimit(NoClient(), "/rate", limit, 0.01)

    def fits(turn):
        both = sorted([*times, turn])
        return all(later - each >= 10 for each, later in zip(both, both[limit:], strict=False))

    for now in sorted(rng.choices(range(100), k=60)):
        turn = rate._free_turn(rate._kept(times, now), now)
        assert turn == next(filter(fits, range(now, 10_000)))
        times = sorted([*times, turn])
        if rng.random() < 0.4 and times[-1] > now:
            times.remove(rng.choice([each for each in times if each > now]))


def test_a_cancelled_task_gives_its_turn_back(cluster, monkeypatch):
    monkeypatch.setattr("kvstore.recipes.rate_limit._GIVE_BACK_SECONDS", 20.0)

    async def main():
        async with AsyncClient(cluster.endpoints) as client, asyncio.timeout(20):
            limit = RateLimit(client, "/rate", 1, 3600)
            await limit.acquire()
            before = await client.get("/rate")
            waiting = asyncio.ensure_future(limit.acquire())
            while await client.get("/rate") == before:
                pass
            await client.get("/rate")  # it has its answer, too
            waiting.cancel()
            await asyncio.wait([waiting])
            assert waiting.cancelled() and (await client.get("/rate")).value == before.value

    asyncio.run(main())


def test_a_block_that_may_not_wait_is_refused_and_a_lower_limit_hides_no_turns(face):
    client = face.client()
    five, one = (RateLimit(client, "/rate", limit, 3600, wait_seconds=0) for limit in (5, 1))
    assert all(face.do(five.acquire) for _ in range(5))
    assert one._kept(list(range(5)), 5) == list(range(5))
    with pytest.raises(RateExceeded, match="/rate has no free turn"):
        face.within(five, lambda _: None).result(20)
