"""Clients whose thread or loop is held up, by others who compute, who wait or who are told too much."""

import asyncio
import threading
import time

import pytest

from kvstore import errors
from kvstore.client import AsyncClient, Client
from kvstore.client.aio.requester import HELD_UP_SECONDS
from kvstore.client.engine.engine import Engine
from kvstore.client.ops.kv import status_call
from tests.harness.client_clock import wait_for_end_of_connection
from tests.nobody import nobody
from tests.unit.kvstore.client.fake_server import FakeCluster


def test_a_deadline_is_kept_though_something_arrives_at_each_look(monkeypatch: pytest.MonkeyPatch) -> None:
    with nobody() as address:
        keep_a_deadline(Engine([f"tcp://{address}"], max_outstanding=10), monkeypatch)


def keep_a_deadline(engine: Engine, monkeypatch: pytest.MonkeyPatch) -> None:
    drain = engine.wire.drain

    def drain_a_stream() -> None:
        drain()
        engine.wire.reported += 1

    monkeypatch.setattr(engine.wire, "drain", drain_a_stream)
    ended: list[object] = []
    now = time.monotonic()
    call = status_call()
    call.callback, call.deadline = ended.append, now + 0.1
    engine.core.submit(call, now)
    engine.send(now)
    engine.run_until_idle(now + 0.2)
    try:
        assert ended == [call]
    finally:
        engine.close()


@pytest.mark.parametrize("asks_at_once", [False, True])
def test_a_watch_is_not_silent_because_its_loop_was_held_up(
    monkeypatch: pytest.MonkeyPatch, asks_at_once: bool
) -> None:
    monkeypatch.setattr("kvstore.protocol.WATCH_SILENCE_SECONDS", 0.3)
    monkeypatch.setattr("kvstore.protocol.WATCH_HEARTBEAT_SECONDS", 0.05)

    async def scenario(cluster: FakeCluster) -> tuple[int, int]:
        async with AsyncClient(cluster.endpoints) as client, client.watch("/a"):
            for _ in range(3):
                await asyncio.sleep(0.1)
                time.sleep(0.5)  # somebody computes in the loop
                if asks_at_once:
                    await client.put("/b", "1")
                await asyncio.sleep(0.1)
            return client.counters["watch_silences"], client.counters["watch_moves"]

    with FakeCluster(3) as cluster:
        assert asyncio.run(scenario(cluster)) == (0, 0)


def test_a_loop_whose_every_round_is_long_still_gets_answers() -> None:
    """Such as one with thousands of clients, or of a program that computes between two awaits."""

    async def scenario(cluster: FakeCluster) -> int:
        async with AsyncClient(cluster.endpoints, timeout_seconds=60) as client:
            asking, rounds = asyncio.ensure_future(client.put("/a", "1")), 0
            while not asking.done() and rounds < 40:
                time.sleep(1.5 * HELD_UP_SECONDS)  # blocks the loop, as a computation would
                await asyncio.sleep(0)
                rounds += 1
            asking.cancel()
            return rounds

    with FakeCluster(1) as cluster:
        assert asyncio.run(scenario(cluster)) < 40


@pytest.mark.parametrize("asks_at_once", [False, True])
def test_nothing_is_sent_into_a_connection_whose_end_is_reported(asks_at_once: bool) -> None:
    """Else nobody could say whether it was applied."""

    async def scenario(cluster: FakeCluster) -> errors.AssentError:
        async with AsyncClient(cluster.endpoints) as client:
            await client.put("/a", "1")
            async with asyncio.timeout(10.0):
                while client._is_pump_due or client._timer is not None:  # the client has more to do
                    await asyncio.sleep(0.01)
            cluster.kill("n1")
            wait_for_end_of_connection(client)
            time.sleep(0.2)  # the loop is held up, and the end of the connection waits to be read
            if not asks_at_once:
                await asyncio.sleep(0)
            with pytest.raises(errors.AssentError) as caught:
                await client.put("/a", "2", timeout_seconds=0.5)
            return caught.value

    with FakeCluster(1) as cluster:
        error = asyncio.run(scenario(cluster))
    assert not error.may_be_applied, repr(error)


def test_who_waits_beside_a_thread_that_waits_for_ever_comes_back_in_time() -> None:
    with FakeCluster(1) as cluster, Client(cluster.endpoints) as client:
        first, second = client.watch("/a"), client.watch("/b")
        for_ever = threading.Thread(target=first.next)
        for_ever.start()
        time.sleep(0.1)
        beside = threading.Thread(target=second.next, args=(0.5,))
        beside.start()
        beside.join(2.0)
        came_back = not beside.is_alive()
        for watch in (first, second):
            watch.cancel()
        for thread in (for_ever, beside):
            thread.join(5.0)
    assert came_back
