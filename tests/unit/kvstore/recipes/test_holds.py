"""What a hold is, and which mistakes with locks do not pass in silence."""

import asyncio
import functools
import gc
import io
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from contextvars import copy_context

import pytest

from kvstore import errors, protocol
from kvstore.client import AsyncClient, Client, HeldByAnother, Lock, NotHeld
from kvstore.client.locks import shared_hold
from kvstore.recipes import Queue, RateLimit, ReadLock, WriteLock
from tests.harness.waiting import wait_for
from tests.unit.kvstore.client.fake_server import Plan
from tests.unit.kvstore.recipes.either_client import WAIT_SECONDS

ALL_KINDS = pytest.mark.parametrize("reentrant", [None, False, True])


def enter(lock):
    with lock as held:
        return held.token


@ALL_KINDS
def test_a_hold_stays_itself_and_the_lock_object_shows_the_present_one(client, reentrant):
    lock = client.lock("/it", reentrant=reentrant)
    lost = lock.lost
    with lock.acquire() as first, first:
        token = first.token
    second = lock.acquire()
    with pytest.raises(NotHeld):
        first.release()
    assert first.token == token < second.token == lock.token and type(first) is type(lock)
    assert not client.txn().when(first.is_held()).commit()
    client.delete(lock.key)
    assert second.lost.wait(WAIT_SECONDS) and lost.is_set() and not first.lost.is_set()


@ALL_KINDS
def test_a_hold_is_entered_by_one_thread_and_never_after_its_end(client, reentrant):
    lock, election = client.lock("/it", reentrant=reentrant), client.election("/it")
    with ThreadPoolExecutor(1) as pool:
        for acquire in (lock.acquire, lambda: election.campaign("me", reentrant=reentrant)):
            held = acquire()
            assert pool.submit(enter, held).result() == held.token
            for again in (held.acquire, held.__enter__):
                with pytest.raises(NotHeld):
                    again()
        with lock as held, pytest.raises(RuntimeError, match="share the lock object"):
            pool.submit(enter, held).result()


def test_another_thread_waits_for_a_lock_that_its_holder_may_not_enter(client):
    lock = client.lock("/it", wait_seconds=0)
    with lock.acquire(), ThreadPoolExecutor(1) as pool:
        with pytest.raises(RuntimeError, match="reentrant"):
            enter(lock)
        with pytest.raises(HeldByAnother, match=r"thread .* of this process"):
            pool.submit(enter, lock).result()
    assert client.prefix("/it/").count == 0


def test_the_block_of_a_hold_releases_it_in_a_function_that_the_acquirer_calls(client):
    held = client.lock("/it").acquire()
    enter(held)
    assert not held.remaining() and client.prefix("/it/").count == 0


def test_a_block_nests_through_a_copy_of_its_context(client):
    with (lock := client.lock("/it", wait_seconds=0, reentrant=True)):
        assert copy_context().run(enter, lock) == lock.token


def test_a_lost_job_does_not_come_back(client):
    jobs = Queue(client, "/jobs")
    jobs.put("first", "second")
    late = jobs.take()
    client.revoke_lease(late._held._lease.id)
    assert late.lost.wait(WAIT_SECONDS)
    with pytest.raises(NotHeld):
        enter(late)
    with jobs.take() as job:
        assert job.id == late.id


def test_a_decorated_function_may_not_return_a_coroutine(client):
    with pytest.raises(TypeError, match="would run after the lock is released"):
        client.lock("/it")(lambda: asyncio.sleep(0))()
    assert client.prefix("/it/").count == 0


def rows():
    yield 1


async def async_rows():
    yield 1


@pytest.mark.parametrize("make", [Client.lock, WriteLock])
@pytest.mark.parametrize(
    "function", [lambda: rows(), lambda: (each for each in [1]), lambda: async_rows(), contextmanager(rows)]
)
def test_a_decorated_function_may_not_return_work_for_later(client, make, function):
    with pytest.raises(TypeError, match="would run after the lock is released"):
        make(client, "/it")(function)()
    assert client.prefix("/it/").count == 0


def test_a_decorated_coroutine_function_may_not_return_a_generator(cluster):
    async def main():
        async with AsyncClient(cluster.endpoints) as client:

            @client.lock("/it")
            async def stream():
                return async_rows()

            with pytest.raises(TypeError, match="would run after the lock is released"):
                await stream()

    asyncio.run(main())


def test_finished_work_is_returned_and_a_rate_limit_returns_anything(client):
    assert client.lock("/it")(functools.wraps(rows)(lambda: [*rows()]))() == [1]
    assert client.lock("/it")(lambda: io.StringIO("a context manager"))().read()
    assert [*RateLimit(client, "/rate", 10)(lambda: rows())()] == [1]


@ALL_KINDS
def test_a_dropped_lock_is_told_of_and_stays_held(client, reentrant, caplog):
    enter(client.lock("/it", reentrant=reentrant))
    release = (lambda: client.lock("/it", reentrant=reentrant).acquire().release)()
    assert "lock_dropped" not in caplog.text
    del release
    gc.collect()
    assert "event=lock_dropped name=b'/it'" in caplog.text and client.prefix("/it/").count == 1


def test_who_waits_for_itself_through_another_object_is_told(client, caplog):
    with ReadLock(client, "/it"), ReadLock(client, "/it"):
        assert "lock_held_by_caller" not in caplog.text
    with client.lock("/it") as held, pytest.raises(HeldByAnother) as raised:
        enter(client.lock("/it", wait_seconds=0.001))
    assert "event=lock_held_by_caller name=b'/it'" in caplog.text and raised.value.name in held.key


def campaign(client, name, **options):
    return client.election(name).campaign("me", **options)


@pytest.mark.parametrize(
    ("outer", "inner"),
    [(ReadLock, WriteLock), (WriteLock, ReadLock), (Client.lock, WriteLock), (campaign, campaign)],
)
def test_a_reader_writer_or_leader_that_waits_for_itself_is_told(client, outer, inner, caplog):
    with outer(client, "/it", reentrant=True):
        enter(inner(client, "/it/other", reentrant=True))
        assert "lock_held_by_caller" not in caplog.text
        with pytest.raises(HeldByAnother):
            enter(inner(client, "/it", reentrant=True, wait_seconds=0.001))
    assert "event=lock_held_by_caller name=b'/it'" in caplog.text


def test_the_error_names_the_holder(client, monkeypatch):
    monkeypatch.setattr("kvstore.client.locks.contenders.NAMING_SECONDS", WAIT_SECONDS)
    with client.lock("/it") as held, pytest.raises(HeldByAnother) as raised:
        enter(client.lock("/it", wait_seconds=0))
    assert f"key {held.key.decode()}, token {held.token}" in raised.value.holder in str(raised.value)


def test_a_request_of_another_event_loop_is_refused_and_changes_nothing(cluster):
    async def main():
        async with AsyncClient(cluster.endpoints) as client:
            async with (lock := client.lock("/it")):
                for refused in (lock.__aenter__, lock.release):
                    with pytest.raises(RuntimeError, match="another event loop"):
                        await asyncio.to_thread(asyncio.run, refused())
            return (await client.prefix("/it/")).count

    assert asyncio.run(main()) == 0


def test_a_free_lock_takes_two_frames(cluster, client, monkeypatch):
    monkeypatch.setattr("kvstore.client.blocking.locks.UNWATCHED_SECONDS", 600)
    client.put("/session", "is open")
    requests = cluster.nodes["n1"].seen
    before = len(requests)
    enter(client.lock("/it", ttl_seconds=600))
    kinds = [each.kind for each in requests[before:] if each.kind in (protocol.READ, protocol.WRITE)]
    assert kinds == [protocol.WRITE] * 2


@pytest.mark.parametrize("name", ["/it", "/other"])
def test_a_lease_of_another_is_neither_used_nor_revoked(client, monkeypatch, name):
    monkeypatch.setattr(shared_hold, "_random_id", lambda: 77)
    with client.lock("/it") as held:
        with pytest.raises(errors.LeaseExists):
            enter(client.lock(name))
        assert [item.key for item in client.prefix("/")] == [held.key]


def test_a_claim_whose_grant_gets_no_answer_is_taken_back(cluster, client):
    client.put("/session", "is open")
    cluster.do(lambda: cluster.nodes["n1"].plan.extend([Plan.COMMIT_ONLY] * 100))
    with ThreadPoolExecutor(1) as pool, Client(cluster.endpoints) as other:
        attempt = pool.submit(enter, client.lock("/it", ttl_seconds=600))
        wait_for(lambda: other.prefix("/it/").count)
        cluster.do(cluster.nodes["n1"].plan.clear)
        client.close()
        assert isinstance(attempt.exception(WAIT_SECONDS), errors.AssentError)
        wait_for(lambda: not other.prefix("/it/").count)


@pytest.mark.parametrize("reentrant", [None, False, True])
def test_a_subclass_finds_at_its_release_what_it_has_noted_in_the_block(client, reentrant):
    class Noting(Lock):
        def __enter__(self):
            super().__enter__()
            self.entered = self.token
            return self

        def release(self):
            self.released = self.entered
            super().release()

    with Noting(client, "/it", ttl_seconds=60, wait_seconds=0, on_lost=None, reentrant=reentrant) as lock:
        token = lock.token
    assert lock.released == token and client.prefix("/it/").count == 0


class Logged(Lock):
    __slots__ = ("tag",)

    def __init__(self, client):
        super().__init__(client, "/it", ttl_seconds=60, wait_seconds=0, on_lost=None)
        self.tag = "mine"


def test_a_hold_has_the_slots_of_a_subclass(client):
    with Logged(client) as held:
        assert held.tag == "mine"
