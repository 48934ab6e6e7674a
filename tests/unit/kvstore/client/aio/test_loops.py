"""An AsyncClient that outlives its event loop, as with one asyncio.run() for each task."""

import asyncio
import threading

import pytest

from kvstore import protocol
from kvstore.client import AsyncClient, HeldByAnother
from tests.harness.waiting import WAIT_SECONDS
from tests.unit.kvstore.client.fake_server import FakeCluster


def test_one_client_for_several_runs_keeps_its_session(cluster: FakeCluster) -> None:
    client = AsyncClient(cluster.endpoints)

    async def put(number: int) -> int:
        return (await client.put("/a", str(number))).revision

    assert [asyncio.run(put(number)) for number in range(5)] == [2, 3, 4, 5, 6]
    asyncio.run(client.close())
    operations = [operation for *_, operation in cluster.nodes["n1"].writes()]
    assert operations == [protocol.OPEN_SESSION, *[protocol.PUT] * 5, protocol.CLOSE_SESSION]


def test_a_watch_goes_on_in_the_next_run_and_misses_nothing(cluster: FakeCluster) -> None:
    client = AsyncClient(cluster.endpoints)

    async def begin() -> object:
        watch = await client.watch("/a")
        await client.put("/a", "1")
        return watch

    async def go_on() -> list[bytes]:
        await client.put("/a", "2")
        seen = [await asyncio.wait_for(anext(watch), WAIT_SECONDS) for _ in range(2)]  # type: ignore[call-overload]
        await client.close()
        return [batch.events[0].value for batch in seen]

    watch = asyncio.run(begin())
    assert asyncio.run(go_on()) == [b"1", b"2"]


def test_what_was_not_awaited_in_one_run_does_no_harm_in_the_next(cluster: FakeCluster) -> None:
    """Its loop is closed, and takes no callback any more."""
    client = AsyncClient(cluster.endpoints)
    heard: list[object] = []

    async def leave() -> None:
        await client.put("/a", "1")
        cluster.mute("n1")
        client.put("/a", "2").add_done_callback(heard.append)
        await asyncio.sleep(0.01)

    async def go_on() -> None:
        cluster.unmute("n1")
        assert (await client.put("/a", "3")).revision == 4
        await client.close()

    asyncio.run(leave())
    asyncio.run(go_on())
    assert heard == []


def test_a_lock_and_its_lease_go_on_in_the_next_run(cluster: FakeCluster) -> None:
    client = AsyncClient(cluster.endpoints)
    lock = client.lock("/lock", ttl_seconds=60)

    async def acquire():
        return await lock.acquire()

    async def work() -> None:
        assert lock.remaining() > 0.0
        async with held:  # it takes over what the task of the former run has acquired
            with pytest.raises(HeldByAnother):
                await client.lock("/lock", wait_seconds=0).acquire()
            while client._lease_keeper._renewal.next_at() == due_at:  # type: ignore[union-attr]
                await asyncio.sleep(0.002)  # it is renewed as soon as the client has moved
        assert lock.remaining() == 0.0
        async with lock:
            assert lock.remaining() > 0.0
        assert (await client.leases()).ids == []
        await client.close()

    held = asyncio.run(acquire())
    due_at = client._lease_keeper._renewal.next_at()  # type: ignore[union-attr]
    asyncio.run(asyncio.wait_for(work(), WAIT_SECONDS))


def test_two_loops_take_turns(cluster: FakeCluster) -> None:
    client = AsyncClient(cluster.endpoints)
    loops = [asyncio.new_event_loop() for _ in range(2)]

    async def put() -> int:
        return (await client.put("/a", "1")).revision

    try:
        assert [loops[number % 2].run_until_complete(put()) for number in range(6)] == [2, 3, 4, 5, 6, 7]
        loops[0].run_until_complete(client.close())
    finally:
        for loop in loops:
            loop.close()


def test_a_client_of_a_running_loop_says_so_in_another(cluster: FakeCluster) -> None:
    refusals: list[str] = []

    async def put(client: AsyncClient) -> None:
        await client.put("/a", "1")

    def run_another(client: AsyncClient) -> None:
        try:
            asyncio.run(put(client))
        except RuntimeError as error:
            refusals.append(str(error))

    async def main() -> None:
        async with AsyncClient(cluster.endpoints) as client:
            await client.put("/a", "1")
            thread = threading.Thread(target=run_another, args=(client,))
            thread.start()
            await asyncio.to_thread(thread.join)
            await client.put("/a", "2")

    asyncio.run(main())
    assert len(refusals) == 1 and "make a client for each" in refusals[0]


def test_outside_of_a_coroutine_it_names_the_other_client(cluster: FakeCluster) -> None:
    with pytest.raises(RuntimeError, match="use Client"):
        AsyncClient(cluster.endpoints).put("/a", "1")
