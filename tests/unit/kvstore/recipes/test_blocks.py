"""Requests begin and end their blocks in any thread or task, and the store always has just their places."""

import asyncio
import os
import queue
import threading
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import AsyncExitStack, ExitStack, asynccontextmanager, contextmanager, suppress
from contextvars import Context
from random import Random

import pytest

from kvstore.client import AsyncClient, Client, HeldByAnother, NotHeld
from kvstore.recipes import Barrier, DoubleBarrier, Partitioner, Party, Queue, ReadLock, Semaphore, WriteLock
from tests.harness.draws import draws
from tests.harness.systems import IS_POSIX
from tests.unit.kvstore.recipes.either_client import WAIT_SECONDS

# How to make one object that all requests share, and how many it lets in.
SHARED = {
    "lock": (lambda client: client.lock("/it", wait_seconds=0), 1),
    "write lock": (lambda client: WriteLock(client, "/it", wait_seconds=0), 1),
    "semaphore": (lambda client: Semaphore(client, "/it", 3, wait_seconds=0), 3),
    "read lock": (lambda client: ReadLock(client, "/it"), 100),
    "party": (lambda client: Party(client, "/it"), 100),
    "barrier": (lambda client: Barrier(client, "/it"), 100),
}
STEPS = 25
SEEDS = range(int(os.environ.get("ASSENT_BLOCK_SEEDS", 3)))


def keys_of(found):
    return {item.key for item in found}


def rows(shared):
    with shared as held:
        yield held


def begin(shared, way):
    """Returns the holder, and the function that ends its block."""
    if way == "dependency":
        dependency = contextmanager(rows)(shared)
        return dependency.__enter__(), lambda: dependency.__exit__(None, None, None)
    if way == "generator":
        generator = rows(shared)
        return next(generator), generator.close
    with ExitStack() as stack:
        held = stack.enter_context(shared)
        return held, stack.pop_all().close


@contextmanager
def own_pool():
    """One thread that calls each job with the same statement, as pools other than Python's do."""
    jobs = queue.SimpleQueue()

    def work():
        for future, job in iter(jobs.get, None):
            try:
                future.set_result(job())
            except BaseException as error:
                future.set_exception(error)

    def run(job):
        jobs.put((future := Future(), job))
        return future.result(WAIT_SECONDS)

    (thread := threading.Thread(target=work)).start()
    try:
        yield run
    finally:
        jobs.put(None)
        thread.join(WAIT_SECONDS)


def end_in_child(ends):
    if not (child := os.fork()):
        try:
            for end in ends:
                end()
        finally:
            os._exit(0)
    os.waitpid(child, 0)


@pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning")
@pytest.mark.parametrize("seed", draws(SEEDS))
@pytest.mark.parametrize("kind", SHARED)
def test_blocks_of_threads(client, kind, seed):
    rng, (make, most) = Random(f"{kind} {seed}"), SHARED[kind]
    shared, inside = make(client), {}  # the key of each request, or None if it holds nothing any more
    with ThreadPoolExecutor(1) as pool, own_pool() as in_own_pool:

        def in_new_thread(job):
            with ThreadPoolExecutor(1) as new:
                return new.submit(job).result(WAIT_SECONDS)

        runners = [
            lambda job: pool.submit(Context().run, job).result(WAIT_SECONDS),
            lambda job: in_own_pool(lambda: Context().run(job)),
            in_new_thread,
        ]
        for _ in range(STEPS):
            run, holding = rng.choice(runners), [request for request, key in inside.items() if key]
            step = rng.choice(["begin"] * 6 + ["end"] * 4 + ["release", "fork"])
            if step == "begin":
                way = rng.choice(["dependency", "generator", "stack"])
                try:
                    request = run(lambda way=way: begin(shared, way))
                except HeldByAnother:
                    assert len(holding) == most
                else:
                    assert len(holding) < most
                    inside[request] = request[0].key
            elif step == "end" and inside:
                request = rng.choice(list(inside))
                run(request[1])
                del inside[request]
            elif step == "release" and holding:
                request = rng.choice(holding)
                run(request[0].release)
                inside[request] = None
            elif step == "fork" and IS_POSIX:
                end_in_child([end for _, end in inside])
            assert keys_of(client.prefix("/it/")) == {*inside.values()} - {None}
        for _, end in inside:
            rng.choice(runners)(end)
    assert client.prefix("/it/").count == 0 and client.leases().ids == []


async def async_rows(shared):
    async with shared as held:
        yield held


async def async_begin(shared, way):
    if way == "dependency":
        dependency = asynccontextmanager(async_rows)(shared)
        return await dependency.__aenter__(), lambda: dependency.__aexit__(None, None, None)
    if way == "generator":
        generator = async_rows(shared)
        return await anext(generator), generator.aclose
    if way == "stack":
        stack = AsyncExitStack()
        held = await stack.enter_async_context(shared)
        return held, stack.aclose
    entered = asyncio.Future()

    async def stay():
        try:
            async with shared as held:
                entered.set_result(held)
                await asyncio.Event().wait()
        except HeldByAnother as error:
            entered.set_exception(error)

    async def cancel():
        task.cancel()
        await asyncio.wait([task])

    task = asyncio.create_task(stay())
    return await entered, cancel


@pytest.mark.parametrize("seed", draws(SEEDS))
@pytest.mark.parametrize("kind", SHARED)
def test_blocks_of_tasks(cluster, kind, seed):
    async def main(client):
        rng, (make, most) = Random(f"{kind} {seed}"), SHARED[kind]
        shared, inside = make(client), {}
        for _ in range(STEPS):
            holding = [request for request, key in inside.items() if key]
            step = rng.choice(["begin"] * 5 + ["end"] * 4 + ["release"])
            if step == "begin":
                way = rng.choice(["dependency", "generator", "stack", "cancelled"])
                try:
                    request = await asyncio.create_task(async_begin(shared, way))
                except HeldByAnother:
                    assert len(holding) == most
                else:
                    assert len(holding) < most
                    inside[request] = request[0].key
            elif step == "end" and inside:
                request = rng.choice(list(inside))
                await asyncio.ensure_future(request[1]())
                del inside[request]
            elif step == "release" and holding:
                request = rng.choice(holding)
                await request[0].release()
                inside[request] = None
            assert keys_of(await client.prefix("/it/")) == {*inside.values()} - {None}
        for _, end in inside:
            await end()
        assert (await client.prefix("/it/")).count == 0 and (await client.leases()).ids == []

    async def with_client():
        async with AsyncClient(cluster.endpoints) as client:
            await main(client)

    asyncio.run(with_client())


@pytest.mark.parametrize("kind", ["lock", "write lock", "semaphore"])
def test_a_second_stream_of_one_thread_is_refused(client, kind):
    shared = SHARED[kind][0](client)
    held = next(first := rows(shared))
    with pytest.raises(RuntimeError, match=r"^/it is held already.*reentrant=True.*reentrant=False"):
        next(rows(shared))
    assert held.remaining() and keys_of(client.prefix("/it/")) == {held.key}
    first.close()
    assert client.prefix("/it/").count == 0


@pytest.mark.parametrize("kind", ["lock", "write lock", "semaphore"])
def test_a_second_stream_of_one_task_is_refused(cluster, kind):
    async def main():
        async with AsyncClient(cluster.endpoints) as client:
            shared = SHARED[kind][0](client)
            held = await anext(first := async_rows(shared))
            with pytest.raises(RuntimeError, match="reentrant=True"):
                await anext(async_rows(shared))
            assert held.remaining() and keys_of(await client.prefix("/it/")) == {held.key}
            await first.aclose()
            return (await client.prefix("/it/")).count

    assert asyncio.run(main()) == 0


@pytest.mark.parametrize("kind", ["read lock", "party", "barrier"])
def test_blocks_that_exclude_no_peer_nest_and_end_in_any_order(client, kind):
    shared = SHARED[kind][0](client)
    first, second = rows(shared), rows(shared)
    assert next(first).token == (held := next(second)).token
    first.close()
    assert held.remaining() and keys_of(client.prefix("/it/")) == {held.key}
    second.close()
    assert client.prefix("/it/").count == 0


@pytest.mark.parametrize("make", [Client.lock, WriteLock])
def test_the_next_job_of_a_pool_is_another_holder_if_the_lock_is_not_reentrant(client, make):
    shared = make(client, "/it", wait_seconds=0, reentrant=False)
    first, second = (contextmanager(rows)(shared) for _ in range(2))
    with own_pool() as run:
        run(first.__enter__)
        with pytest.raises(HeldByAnother):
            run(second.__enter__)
        run(lambda: first.__exit__(None, None, None))
    assert client.prefix("/it/").count == 0


def test_the_next_job_does_not_take_over_what_a_pool_has_acquired(client):
    lock = client.lock("/it", wait_seconds=0)
    with ThreadPoolExecutor(1) as pool:
        pool.submit(lock.acquire).result()
        with pytest.raises(RuntimeError, match="held already"):
            pool.submit(lock.__enter__).result()
    lock.release()


def test_a_request_does_not_take_over_what_an_ended_one_has_acquired(client):
    lock = client.lock("/it", wait_seconds=0)
    with ThreadPoolExecutor(1) as first:
        first.submit(lock.acquire).result()
    with ThreadPoolExecutor(1) as second, pytest.raises(HeldByAnother):
        second.submit(lock.__enter__).result()
    lock.release()


@pytest.mark.parametrize("make", [Client.lock, WriteLock])
def test_reentrant_blocks_nest_however_the_outer_one_was_begun(client, make):
    shared = make(client, "/it", wait_seconds=0, reentrant=True)
    locked = contextmanager(rows)

    @shared
    def descend(depth):
        return descend(depth - 1) if depth else client.prefix("/it/").count

    def prepare(stack):
        stack.enter_context(locked(shared))

    def story():
        assert descend(3) == 1
        with locked(shared), locked(shared):
            assert descend(0) == 1
        for _ in rows(shared):
            assert descend(0) == 1
        with ExitStack() as stack:
            prepare(stack)
            for _ in range(3):
                stack.enter_context(shared)
            assert descend(0) == 1
        assert client.prefix("/it/").count == 0

    story()
    with ThreadPoolExecutor(1) as pool:
        pool.submit(story).result(WAIT_SECONDS)


@pytest.mark.parametrize("kind", ["lock", "write lock"])
def test_a_block_after_acquire_is_refused_and_leaves_the_lock_held(client, kind):
    shared = SHARED[kind][0](client)
    held = shared.acquire()
    for again in shared.acquire, shared(lambda: None):
        with pytest.raises(RuntimeError, match=r"with lock\.acquire\(\):"):
            again()
    assert held.remaining() > 0
    with ExitStack() as stack:
        stack.enter_context(held)
    assert client.prefix("/it/").count == 0


@pytest.mark.parametrize("is_of_hold", [False, True])
def test_a_block_that_acquires_again_releases_at_its_end(client, is_of_hold):
    lock = client.lock("/it")
    with lock.acquire() if is_of_hold else lock:
        lock.release()
        lock.acquire()
    assert client.prefix("/it/").count == 0


def test_a_stream_that_has_released_its_hold_leaves_the_next_one_of_its_thread_alone(client):
    stream = rows(lock := client.lock("/it"))
    next(stream).release()
    later = lock.acquire()
    stream.close()
    assert keys_of(client.prefix("/it/")) == {later.key}
    later.release()


def test_a_block_is_told_how_to_acquire_its_lost_lock_again(client):
    with (lock := client.lock("/it")):
        client.delete(lock.key)
        assert lock.lost.wait(WAIT_SECONDS)
        with pytest.raises(NotHeld, match="end its block or release it"):
            lock.acquire()
        with pytest.raises(NotHeld):
            lock.release()
        assert lock.acquire().remaining()
    assert client.prefix("/it/").count == 0


def test_the_block_of_a_hold_releases_no_later_one(client):
    lock = client.lock("/it")
    with lock.acquire() as first:
        first.release()
        second = lock.acquire()
    assert second.remaining() > 0
    with second:
        pass
    assert client.prefix("/it/").count == 0


def test_the_end_of_a_block_that_has_released_leaves_the_next_holder_alone(client):
    lock, first, second = client.lock("/it"), ExitStack(), ExitStack()
    Context().run(first.enter_context, lock).release()
    Context().run(second.enter_context, lock)
    first.close()
    assert lock.remaining() > 0
    second.close()
    assert client.prefix("/it/").count == 0


def test_a_generator_that_is_dropped_releases(client):
    def peek():
        generator = rows(client.lock("/it"))
        return next(generator).token

    assert peek() and client.prefix("/it/").count == 0


@pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning")
@pytest.mark.posix
def test_what_is_handed_out_ends_in_any_thread_and_not_in_a_child(client):
    jobs = Queue(client, "/it")
    jobs.put("mail")
    for make in (
        jobs.take,
        lambda: client.election("/it").campaign("me"),
        Partitioner(client, "/it", 4).join,
        lambda: DoubleBarrier(client, "/it", 1),
    ):
        with ThreadPoolExecutor(1) as pool, ExitStack() as stack:
            pool.submit(stack.enter_context, make()).result(WAIT_SECONDS)
            keys = keys_of(client.prefix("/it/"))
            end_in_child([stack.close])
            assert keys and keys_of(client.prefix("/it/")) == keys
        assert client.prefix("/it/").count == 0


def test_a_loss_cancels_no_task_whose_block_another_has_ended(cluster):
    async def main():
        async with AsyncClient(cluster.endpoints) as client:
            lock, stack = client.lock("/it"), AsyncExitStack()
            await stack.enter_async_context(lock)
            await asyncio.create_task(stack.aclose())
            await asyncio.create_task(lock.acquire())
            await client.delete(lock.key)
            await lock.lost.wait()
            with suppress(NotHeld):
                await lock.release()
        return asyncio.current_task().cancelling()

    assert asyncio.run(main()) == 0
