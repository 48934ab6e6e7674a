"""What a type checker knows of recipes: `mypy --strict` checks this file, and runs nothing."""

from asyncio import Future, create_task
from collections.abc import AsyncIterator
from datetime import timedelta
from typing import assert_type

from pydantic import BaseModel

from kvstore.client import (
    AsyncClient,
    AsyncLeadership,
    AsyncLock,
    Attempt,
    Client,
    KeyValue,
    Limits,
    Lock,
    Plan,
)
from kvstore.client.range_results import RangeResult
from kvstore.client.results import TreeDeleted
from kvstore.recipes import Cache, Counter, Job, Partitioner, Queue, ReadLock, Registry
from kvstore.recipes.settings import Settings


def blocking(client: Client) -> None:
    assert_type(Counter(client, "/n").add(3), int)
    assert_type(ReadLock(client, "/lock").acquire(), Lock)
    with ReadLock(client, "/lock") as held:
        assert_type(held, Lock)
    with Cache(client, "/app") as cache:
        assert_type(cache.get("a"), bytes | None)
        assert_type(cache.catch_up(), bool)
    assert_type(Cache(client, "/app").start(), Cache[Client])
    assert_type(Registry(client, "/services").find("web").start().choose(), bytes | None)
    with Registry(client, "/services").register("web", "h:80") as registration:
        assert_type(registration.deregister(), None)
    with Registry(client, "/services").find("web") as instances:
        assert_type(instances.choose(), bytes | None)
    with Queue(client, "/jobs").take(wait_seconds=5) as job:
        assert_type(job, Job[Client])
        assert_type(job.done(), None)
    with Partitioner(client, "/shards", 16).join() as share:
        assert_type(share.partitions(), dict[int, int])
    assert_type(client.atomically(lambda store: store.get("/n")), KeyValue | None)
    assert_type(client.history.plan_undo(5), Plan)
    assert_type(client.history.as_of(5).get("/n"), KeyValue | None)
    assert_type(client.users.limits(), dict[str, Limits])


async def awaited(client: AsyncClient) -> None:
    assert_type(await Counter(client, "/n").add(3), int)
    assert_type(await ReadLock(client, "/lock").acquire(), AsyncLock)
    async with ReadLock(client, "/lock") as held:
        assert_type(held, AsyncLock)
    async with Cache(client, "/app") as cache:
        assert_type(cache["a"], bytes)
        assert_type(await cache.catch_up(), bool)
    assert_type((await Registry(client, "/services").find("web").start()).choose(), bytes | None)
    async with await Registry(client, "/services").register("web", "h:80") as instance:
        assert_type(await instance.deregister(), None)
    async with Registry(client, "/services").find("web") as instances:
        assert_type(instances.choose(), bytes | None)
    async with await Queue(client, "/jobs").take() as job:
        assert_type(job, Job[AsyncClient])
        assert_type(await job.done(), None)
    assert_type(await client.atomically(lambda store: store.get("/n")), KeyValue | None)
    assert_type(await client.atomically(replace), int)
    assert_type(await client.history.plan_undo(5), Plan)
    assert_type(await (await client.history.as_of(5)).get("/n"), KeyValue | None)
    assert_type(await client.users.limits(), dict[str, Limits])


async def shared(client: Client, other: AsyncClient) -> None:
    assert_type(client.under("/app").get("/n"), KeyValue | None)
    await assert_type(other.under("/app").get("/n"), Future[KeyValue | None])
    assert_type(other.pages("/app", sort_by="key"), AsyncIterator[RangeResult])
    assert_type(await create_task(other.delete_tree("/app")), TreeDeleted)
    await other.get("/n", revision="5")  # type: ignore[arg-type]


async def entered(client: AsyncClient) -> None:
    async with Queue(client, "/jobs").take(wait_seconds="5m") as job:
        assert_type(job, Job[AsyncClient])
    async with client.election("/chief", ttl_seconds=timedelta(minutes=1)).campaign("me") as leadership:
        assert_type(leadership, AsyncLeadership)
    async with Partitioner(client, "/shards", 16).join() as share:
        assert_type(await share.partitions(), dict[int, int])
    async with Registry(client, "/services").register("web", "h:80"), ReadLock(client, "/lock").acquire():
        assert_type([item.key for item in await client.prefix("/")], list[bytes])
    assert_type(await create_task(Queue(client, "/jobs").take()), Job[AsyncClient])


async def plain_awaited(jobs: Queue, lock: ReadLock, cache: Cache) -> int:
    """A plain annotation serves both clients."""
    await plain_awaited(Queue(AsyncClient(), "/jobs"), lock, cache)
    async with lock, cache, jobs.take() as job:
        await job.done()
    await (await lock.acquire()).release()
    return int(await jobs.length())


def plain_blocking(jobs: Queue, lock: ReadLock, cache: Cache) -> int:
    plain_blocking(Queue(Client(), "/jobs"), lock, cache)
    with lock, cache, jobs.take() as job:
        job.done()
    lock.acquire().release()
    return int(jobs.length())


async def plain_followers(settings: Settings, cache: Cache) -> None:
    settings.start().catch_up()
    cache.start().catch_up()
    async with settings, settings.start(), cache.start():
        await settings.catch_up()


class Shop(BaseModel):
    port: int


async def started_followers(client: AsyncClient) -> None:
    async with Settings(client, "/shop", Shop).start() as settings, Cache(client, "/app").start() as cache:
        assert_type(settings.current, Shop)
        assert_type(cache, Cache[AsyncClient])
        await plain_followers(settings, cache)


async def replace(store: Attempt[AsyncClient]) -> int:
    item = await store.get("/n")
    store.delete("/n")
    await store.put("/m", b"" if item is None else item.value)
    return store.revision


@ReadLock(Client(), "/lock")
def decorated(number: int) -> str:
    return str(number)


assert_type(decorated(3), str)
