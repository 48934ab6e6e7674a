"""What holds for every recipe that has holders, shown with a semaphore: blocks, decorators, losses."""

import asyncio
import threading

import pytest

from kvstore.client import AsyncClient, NotHeld
from kvstore.recipes import Queue, ReadLock, Semaphore, WriteLock
from tests.unit.kvstore.recipes.either_client import WAIT_SECONDS


def test_threads_share_a_recipe_and_each_holds_a_place_of_its_own(client):
    semaphore, together = Semaphore(client, "/slots", 2, reentrant=True), threading.Barrier(2)
    tokens = []

    @semaphore
    def work(number):
        """Works."""
        together.wait(WAIT_SECONDS)  # two at once
        with semaphore as held:  # the same place
            tokens.append(held.token)
        return number

    threads = [threading.Thread(target=work, args=(number,)) for number in range(4)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(WAIT_SECONDS)
    assert len(set(tokens)) == 4
    assert work.__doc__ == "Works." and client.prefix("/slots").count == 0 == len(semaphore._entered)


def test_tasks_share_a_recipe_and_each_holds_a_place_of_its_own(cluster):
    async def main():
        async with AsyncClient(cluster.endpoints) as client:
            semaphore = Semaphore(client, "/slots", 2, reentrant=True)
            together, tokens = asyncio.Barrier(2), []

            @semaphore
            async def work(number):
                await together.wait()
                async with semaphore as held:
                    tokens.append(held.token)
                return number

            assert await asyncio.gather(*(work(number) for number in range(4))) == [0, 1, 2, 3]
            assert (await client.prefix("/slots")).count == 0 == len(semaphore._entered)
            return tokens

    assert len(set(asyncio.run(main()))) == 4


def test_a_reader_that_enters_again_does_not_wait_for_a_writer_that_waits_for_it(client):
    lock = ReadLock(client, "/lock")
    with lock as held:
        writing = threading.Thread(target=WriteLock(client, "/lock").acquire, daemon=True)
        writing.start()
        while client.prefix("/lock/write/").count == 0:
            pass
        with lock as again:
            assert again.token == held.token
    writing.join(WAIT_SECONDS)
    assert not writing.is_alive()


def test_a_lost_place_is_told_and_the_recipe_can_be_used_again(client):
    lost = threading.Event()
    lock = WriteLock(client, "/lock", on_lost=lost.set)
    with pytest.raises(NotHeld), lock as held:
        client.delete(held.key)
        assert lost.wait(WAIT_SECONDS) and held.lost.is_set() and held.remaining() == 0.0
    with lock as again:
        assert again.token > held.token and not again.lost.is_set()
    with pytest.raises(ZeroDivisionError), lock as held:
        client.delete(held.key)
        assert held.lost.wait(WAIT_SECONDS)
        raise ZeroDivisionError
    with lock:
        pass


def test_a_place_that_an_inner_block_released_is_released_once(cluster, client):
    lock = WriteLock(client, "/lock")
    with lock as held, held:
        held.release()
        with WriteLock(client, "/lock", wait_seconds=WAIT_SECONDS):
            pass
    with lock:
        pass

    async def main():
        async with AsyncClient(cluster.endpoints) as client:
            lock = WriteLock(client, "/lock")
            async with lock as held, held:
                await held.release()
            async with lock:
                return (await client.prefix("/lock")).count

    assert asyncio.run(main()) == 1 and client.prefix("/lock").count == 0


def test_a_task_that_is_cancelled_while_it_waits_leaves_nothing_behind(cluster):
    async def main():
        async with AsyncClient(cluster.endpoints) as client:
            lock, queue = WriteLock(client, "/lock", reentrant=False), Queue(client, "/queue")
            async with lock as held:
                waiting = [asyncio.create_task(lock.acquire()), asyncio.create_task(queue.take())]
                while len((await client.leases()).ids) < 3 or not (await client.prefix("/queue")).count:
                    pass
                for each in waiting:
                    each.cancel()
                await asyncio.wait(waiting)
                assert (await client.leases()).ids == [held._lease.id]
            assert not lock._entered

    asyncio.run(main())


def test_the_body_of_async_with_is_cancelled_when_the_place_is_lost(cluster):
    async def main():
        async with AsyncClient(cluster.endpoints) as client:
            lock, was_cancelled = WriteLock(client, "/lock"), False
            with pytest.raises(NotHeld):
                async with lock as held:
                    await client.delete(held.key)
                    try:
                        await asyncio.sleep(WAIT_SECONDS)
                    except asyncio.CancelledError:
                        was_cancelled = True
                        raise
            async with lock:
                return was_cancelled

    assert asyncio.run(main())


def test_the_options_are_checked_when_the_recipe_is_made(client):
    for wrong in ({"ttl_seconds": [10]}, {"wait_seconds": None}, {"on_lost": 5}):
        with pytest.raises(TypeError):
            WriteLock(client, "/lock", **wrong)
    for size in (0, -1, 1.5, True, 10_001):
        with pytest.raises(ValueError, match="size"):
            Semaphore(client, "/slots", size)
