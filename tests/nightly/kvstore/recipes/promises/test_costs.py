"""Ten times the callers or the backlog cost about ten times the requests. A watch counts as a request."""

import asyncio
from contextlib import suppress

import pytest
from pydantic import BaseModel

from kvstore.recipes import (
    Barrier,
    Cache,
    Counter,
    DoubleBarrier,
    Jobs,
    Partitioner,
    Party,
    Queue,
    QueueEmpty,
    RateLimit,
    ReadLock,
    Registry,
    Schedule,
    Semaphore,
    Settings,
    WriteLock,
)
from tests.harness.client_world import SEEDS, new_world, pass_time

FEW = 10
ABOUT_TEN = 14


class Shop(BaseModel):
    price: int = 0


def enter(make, seconds=0.01):
    async def call(client, number):
        async with make(client, number):
            await asyncio.sleep(seconds)

    return call


async def hold_or_wait(client, number):
    if number % 2:
        await asyncio.sleep(0.2)
        await Barrier(client, "/it").wait()
    else:
        await enter(lambda *_: Barrier(client, "/it"), 0.5)(client, number)


async def wait_for_job(client, number):
    taking = asyncio.ensure_future(Queue(client, "/it").take())
    await asyncio.sleep(0.5)
    await Queue(client, "/it").put("job")
    await (await taking).done()


async def drain(client, number):
    queue = Queue(client, "/it")
    await queue.put("job", "job")
    with suppress(QueueEmpty):
        while True:
            await (await queue.take(wait_seconds=0)).done()


async def share(client, number):
    async with Partitioner(client, "/it", 16).join() as own:
        for _ in range(3):
            await asyncio.sleep(0.5)
            await own.partitions()


async def run_jobs(client, number):
    schedule = Schedule(client, "/it", 1)
    await schedule.start(lambda: None)
    await pass_time(3)
    await schedule.stop()


CALLS = {
    "lock": enter(lambda client, _: client.lock("/it")),
    "election": enter(lambda client, _: client.election("/it").campaign("me")),
    "semaphore": enter(lambda client, _: Semaphore(client, "/it", 2)),
    "read and write": enter(lambda client, number: (ReadLock if number % 3 else WriteLock)(client, "/it")),
    "party": enter(lambda client, _: Party(client, "/it")),
    "barrier": hold_or_wait,
    "double barrier": enter(lambda client, _: DoubleBarrier(client, "/it", 2)),
    "partitioner": share,
    "counter": lambda client, _: Counter(client, "/it").add(),
    "free rate limit": lambda client, _: RateLimit(client, "/it", 1000).acquire(),
    "full rate limit": lambda client, _: RateLimit(client, "/it", 5).acquire(),
    "waiting workers": wait_for_job,
    "draining workers": drain,
    "schedule": run_jobs,
    "registry": enter(lambda client, number: Registry(client, "/it").register("web", str(number))),
    "cache": enter(lambda client, _: Cache(client, "/it")),
    "settings": enter(lambda client, _: Settings(client, "/it", Shop)),
}


def requests_of(call, callers, clients, seed):
    with new_world(seed) as world:
        programs = [world.program() for _ in range(clients)]
        world.finish(*(each.start(each.client.put, "/warm", "") for each in programs))
        world.requests = 0
        begun = zip(range(callers), programs * callers)
        world.finish(*(each.start(call, each.client, number) for number, each in begun))
        return world.requests


@pytest.mark.parametrize("seed", SEEDS[::10])
@pytest.mark.parametrize("clients", ["one client", "a client each"])
@pytest.mark.parametrize("recipe", CALLS)
def test_ten_times_the_callers(recipe, clients, seed):
    few, many = (
        requests_of(CALLS[recipe], callers, 1 if clients == "one client" else callers, seed)
        for callers in (FEW, 10 * FEW)
    )
    assert many <= ABOUT_TEN * few


def delayed_jobs(count):
    async def call(client, _):
        queue = Queue(client, "/it")
        for _ in range(count):
            await queue.put("job", "job", delay_seconds=1)
        for _ in range(2 * count):
            await (await queue.take()).done()

    return call


def missed_runs(count):
    async def call(client, _):
        schedule = Schedule(client, "/it", 0.1, missed="all")
        await schedule.claim()
        await asyncio.sleep(count / 10)
        for _ in range(count):
            await (await schedule.claim()).finish()
        assert (await Jobs(client).get("/it")).counts["ok"] == count

    return call


@pytest.mark.parametrize("backlog", [delayed_jobs, missed_runs])
def test_ten_times_the_backlog(backlog):
    few, many = (requests_of(backlog(count), 1, 1, 0) for count in (FEW, 10 * FEW))
    assert many <= ABOUT_TEN * few
