"""What a newcomer tries first: `async with`, durations with units, loops over results, and print()."""

import asyncio
import io
from datetime import timedelta
from zoneinfo import ZoneInfo

import pytest

from kvstore.client import AsyncClient, Client, HeldByAnother, TooLarge
from kvstore.recipes import (
    Barrier,
    Cache,
    Partitioner,
    Queue,
    QueueEmpty,
    RateLimit,
    Registry,
    Schedule,
    Semaphore,
)

CALLS = {
    "take": lambda client: Queue(client, "/it").take(),
    "campaign": lambda client: client.election("/it").campaign("me"),
    "join": lambda client: Partitioner(client, "/it", 2).join(),
    "register": lambda client: Registry(client, "/it").register("web", "h:80"),
    "acquire": lambda client: client.lock("/it").acquire(),
    "acquire a slot": lambda client: Semaphore(client, "/it", 2).acquire(),
}


@pytest.mark.parametrize("way", ["entered", "awaited", "in a task", "with a timeout"])
@pytest.mark.parametrize("name", CALLS)
def test_a_call_whose_result_has_a_block_can_be_entered_or_awaited(cluster, name, way):
    async def main():
        async with AsyncClient(cluster.endpoints) as client:
            if name == "take":
                await Queue(client, "/it").put("mail")
            call = CALLS[name](client)
            if way == "in a task":
                task = asyncio.create_task(call)
                assert repr(task) and task.get_stack()
                call = await task
            elif way != "entered":
                call = await (call if way == "awaited" else asyncio.wait_for(call, 60))
            async with call as held:
                assert held.token and (await client.prefix("/it/")).count
            assert (await client.prefix("/it/")).count == 0

    asyncio.run(main())


def test_an_exception_in_async_with_take_fails_the_job(cluster):
    async def main():
        async with AsyncClient(cluster.endpoints) as client:
            jobs = Queue(client, "/it", max_attempts=1)
            await jobs.put("mail")
            with pytest.raises(ZeroDivisionError):
                async with jobs.take():
                    raise ZeroDivisionError
            async with jobs.dead.take() as job:
                return job.last_error

    assert asyncio.run(main()) == "ZeroDivisionError"


@pytest.mark.parametrize(
    "minute, instant", [("1m", "10ms"), (timedelta(minutes=1), timedelta(milliseconds=10))]
)
def test_seconds_may_have_a_unit(either, minute, instant):
    client = either.client(timeout_seconds=minute)
    either.do(client.put, "/a", "1", ttl_seconds=minute, timeout_seconds=minute)
    assert either.do(client.grant_lease, minute).ttl_seconds == 60
    assert either.do(client.prefix, "/a", timeout_seconds=minute).count == 1
    assert either.do(client.watch, "/a", timeout_seconds=minute).cancel() is None
    assert 50 < either.do(client.lock("/lock", ttl_seconds=minute).acquire).remaining() <= 60
    with pytest.raises(HeldByAnother):
        either.do(Semaphore(client, "/lock", 1, ttl_seconds=minute, wait_seconds=instant).acquire)
    assert not either.do(Barrier(client, "/lock").wait, wait_seconds=instant)
    jobs = Queue(client, "/jobs", retry_seconds=minute, max_retry_seconds=minute, max_seconds=minute)
    either.do(jobs.put, "mail", delay_seconds=minute)
    with pytest.raises(QueueEmpty):
        either.do(jobs.take, wait_seconds=instant)
    rate = RateLimit(client, "/rate", 1, minute)
    assert either.do(rate.acquire) and not either.do(rate.acquire, wait_seconds=instant)
    assert either.do(either.do(Cache(client, "/a").start).catch_up, timeout_seconds=minute)
    schedule = Schedule(
        client, "/job", minute, zone=ZoneInfo("UTC"), grace_seconds=minute, ttl_seconds=minute
    )
    assert schedule._plan == Schedule(client, "/job", 60)._plan


def test_a_text_that_is_no_duration_is_refused_by_its_name(cluster):
    with Client(cluster.endpoints) as client:
        with pytest.raises(ValueError, match=r"timeout_seconds: 'soon' is no duration.*5m"):
            client.get("/a", timeout_seconds="soon")
        with pytest.raises(ValueError, match="timeout_seconds: '5 fortnights' has the unit"):
            client.cluster.save_snapshot(io.BytesIO(), timeout_seconds="5 fortnights")


def test_results_can_be_iterated_and_objects_say_what_they_are(cluster):
    with Client(cluster.endpoints[0]) as client:
        assert not client.prefix("/app/") and list(client.prefix("/app/")) == []
        client.put("/app/a", "1")
        assert [item.value for item in client.prefix("/app/")] == [b"1"]
        assert repr(client) == f"<Client {cluster.endpoints[0]} connected>"
        with client.lock("/lock") as lock:
            assert repr(lock) == f"<Lock '/lock' held with token {lock.token}>"
        assert repr(lock) == "<Lock '/lock' not held>"
        [job_id] = (jobs := Queue(client, "/jobs")).put("mail")
        assert repr(jobs) == "<Queue '/jobs'>"
        with jobs.take() as job:
            assert repr(job) == f"<Job '{job_id}' of <Queue '/jobs'>, attempt 1>"


def test_a_loop_gets_all_keys_that_were_asked_for_or_an_error(cluster):
    with Client(cluster.endpoints) as whole:
        client = whole.under("/app")
        for number in range(6):
            client.put(f"/{number}", bytes(1_000_000))
        assert len([*client.prefix("/")]) == len([*client.prefix("/", limit=6)]) == 6
        with pytest.raises(TooLarge, match=r"only \d of these keys: use prefix"):
            [item for page in client.pages("/", sort_by="mod") for item in page]
        assert [item.key for item in client.prefix("/", limit=2)] == [b"/0", b"/1"]
        assert len([item for page in client.pages("/") for item in page]) == 6
