"""A limit for how often something begins: its key and its arguments. `promises/` tests many callers."""

import asyncio
import copy
import time

import pytest

from kvstore.client import AsyncClient, Client
from kvstore.recipes import RateExceeded, RateLimit
from tests.unit.kvstore.recipes.either_client import WAIT_SECONDS, in_thread


def test_a_turn_that_would_come_too_late_is_not_taken(either):
    limit = RateLimit(either.client(), "/rate", 2, 3600)
    assert either.do(limit.acquire) and either.do(limit.acquire, wait_seconds=0)
    before = either.do(either.client().get, "/rate")
    assert not either.do(limit.acquire, wait_seconds=3000)
    assert either.do(either.client().get, "/rate") == before


def test_each_call_of_a_function_waits_for_its_turn(cluster):
    with Client(cluster.endpoints) as client:
        limit = RateLimit(client, "/rate", 1000)

        @limit
        def work(number):
            return number

        with limit:
            assert work(3) == 3
        assert len(client.get("/rate").value.split()[1:]) == 2

    async def main():
        async with AsyncClient(cluster.endpoints) as client:
            limit = RateLimit(client, "/rate", 1000)

            @limit
            async def work(number):
                return number

            async with limit:
                assert await work(3) == 3
            return len((await client.get("/rate")).value.split()[1:])

    assert asyncio.run(main()) == 4


def test_wrong_limits(either):
    client = either.client()
    for limit in (0, 10**9 + 1, 1.5, True):
        with pytest.raises(ValueError, match="limit"):
            RateLimit(client, "/rate", limit)
    for seconds in (0, -1, float("inf"), float("nan")):
        with pytest.raises(ValueError, match="seconds"):
            RateLimit(client, "/rate", 1, seconds)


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


def test_a_block_that_may_not_wait_is_refused_and_a_lower_limit_hides_no_turns(either):
    client = either.client()
    five, one = (RateLimit(client, "/rate", limit, 3600, wait_seconds=0) for limit in (5, 1))
    assert all(either.do(five.acquire) for _ in range(5))
    with pytest.raises(RateExceeded, match="/rate has no free turn") as refused:
        either.within(one, lambda _: None).result(20)
    assert 0 < refused.value.retry_after_seconds <= 3600
    assert copy.copy(refused.value).retry_after_seconds == refused.value.retry_after_seconds
    assert not either.do(five.acquire)


def test_a_key_of_an_earlier_version_counts_and_stays_a_sorted_list_of_numbers(either):
    client, now_ms = either.client(), round(time.time() * 1000)
    either.do(client.put, "/rate", f"{now_ms - 2} {now_ms - 1}")
    rate = RateLimit(client, "/rate", 3, 3600, wait_seconds=0)
    assert [either.do(rate.acquire), either.do(rate.acquire)] == [True, False]
    *earlier, own = map(int, either.do(client.get, "/rate").value.split())
    assert earlier == [-3, now_ms - 2, now_ms - 1] and own >= now_ms


def test_threads_of_one_client_get_all_free_turns_and_no_more(cluster):
    with Client(cluster.endpoints, timeout_seconds=20) as client:
        asked = [in_thread(RateLimit(client, "/rate", 12, 3600).acquire, wait_seconds=60) for _ in range(20)]
        assert sum(each.result(WAIT_SECONDS) for each in asked) == 12


@pytest.mark.parametrize("used", [0, 4, 5])
def test_a_flood_is_refused_without_a_second_look_for_each_caller(cluster, used):
    async def main():
        async with AsyncClient(cluster.endpoints) as client:
            limit = RateLimit(client, "/rate", 5, 3600, wait_seconds=0)
            for _ in range(used):
                await limit.acquire()
            ask, calls = client._ask, []
            client._ask = lambda *arguments: (calls.append(None), ask(*arguments))[1]
            assert sum(await asyncio.gather(*(limit.acquire() for _ in range(200)))) == 5 - used
            assert 200 <= len(calls) < 250

    asyncio.run(main())


def test_a_key_with_another_value_is_named(either):
    client = either.client()
    either.do(client.put, "/rate", "abc")
    with pytest.raises(ValueError, match="/rate is not of this recipe"):
        either.do(RateLimit(client, "/rate", 1).acquire)


def test_a_key_without_a_lease_gets_none_since_its_writer_may_have_a_longer_period(either):
    client = either.client()
    either.do(client.put, "/rate", f"-2 {round(time.time() * 1000)}")
    assert either.do(RateLimit(client, "/rate", 100).acquire)
    assert not either.do(client.get, "/rate").lease
