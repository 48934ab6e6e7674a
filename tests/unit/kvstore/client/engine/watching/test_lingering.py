"""A watch connection stays for the next watch, but only in a client that can close it in time."""

import asyncio
from contextlib import AsyncExitStack
from weakref import WeakSet

import pytest

from kvstore.client import AsyncClient, Client
from kvstore.client.aio import requester
from kvstore.client.engine.watching.manager import WatchManager
from kvstore.client.engine.watching.subscribers import LINGER_SECONDS, MIN_PULSED_STREAMS
from kvstore.errors import ClientClosed
from kvstore.protocol import WATCH_SILENCE_SECONDS
from tests.unit.kvstore.client.fake_server import FakeCluster
from tests.unit.kvstore.watch.watch_desk import WatchDesk


@pytest.fixture(autouse=True)
def no_other_clients(monkeypatch) -> None:
    monkeypatch.setattr(requester.AsyncRequester, "_lingering", WeakSet())


def lingering_desk() -> WatchDesk:
    desk = WatchDesk()
    desk.watches = WatchManager(desk.core, desk.wire, lingers=True)
    return desk


def test_the_next_watch_takes_the_connection_which_ends_ten_seconds_after_the_last() -> None:
    desk = lingering_desk()
    first = desk.established("/a")
    connection = first.subscriber.connection
    desk.watches.cancel(first)
    desk.run(LINGER_SECONDS - 1)
    assert desk.wire.topics == {connection: set()}
    second = desk.established("/b")
    revision = desk.store("/b")
    assert second.subscriber.connection == connection and desk.revisions(second) == [revision]
    desk.watches.cancel(second)
    desk.run(LINGER_SECONDS + 1)
    assert desk.wire.topics == {} and desk.watches.next_deadline() is None


def test_the_node_of_a_lingering_connection_is_not_taken_to_lag() -> None:
    desk = lingering_desk()
    first = desk.established()
    subscriber = first.subscriber
    desk.watches.cancel(first)
    known = desk.store("/a")
    subscriber.behind_seconds(known, desk.now)
    assert subscriber.behind_seconds(known, desk.now + 5) == 0


def test_a_lingering_connection_that_is_lost_is_closed_and_not_used_again() -> None:
    desk = lingering_desk()
    first = desk.established()
    connection = first.subscriber.connection
    desk.watches.cancel(first)
    desk.lose_subscriber(connection)
    assert list(desk.wire.topics) == [connection]
    second = desk.established()
    assert list(desk.wire.topics) == [second.subscriber.connection] != [connection]


def test_short_watches_leave_a_connection_that_has_fallen_silent() -> None:
    desk = lingering_desk()
    desk.watches.cancel(desk.established())
    desk.run(WATCH_SILENCE_SECONDS + 1)
    assert desk.wire.topics
    desk.watches.cancel(desk.watch())
    assert desk.wire.topics == {}


def test_a_connection_with_pulses_does_not_linger() -> None:
    desk = lingering_desk()
    for watch in [desk.established(f"/{number}/") for number in range(MIN_PULSED_STREAMS)]:
        desk.watches.cancel(watch)
    assert desk.wire.topics == {}


def test_a_connection_does_not_linger_if_its_watch_failed_or_heard_nothing() -> None:
    desk = lingering_desk()
    desk.watches.fail(desk.established(), ClientClosed())
    assert desk.wire.topics == {}
    desk.watches.cancel(desk.watch())
    assert desk.wire.topics == {}


def test_an_async_client_keeps_its_connection_and_a_blocking_client_closes_it() -> None:
    """Nothing drives an idle blocking client, so its node would count it as a watcher for good."""

    async def kept_by_async_client() -> int:
        async with AsyncClient(cluster.endpoints) as client:
            async with client.watch("/a"):
                pass
            return len(client._engine.watches._subscribers.all())

    with FakeCluster(1) as cluster, Client(cluster.endpoints) as blocking:
        with blocking.watch("/a"):
            pass
        assert blocking._engine.watches._subscribers.all() == []
        assert asyncio.run(kept_by_async_client()) == 1


def test_a_connection_that_has_served_outlasts_a_watch_that_is_cancelled_at_once() -> None:
    """A lock's holder cancels the watch of its key like that if it releases just after the watch's start."""
    desk = lingering_desk()
    first = desk.established()
    connection = first.subscriber.connection
    desk.watches.cancel(first)
    desk.watches.cancel(desk.watch())
    assert list(desk.wire.topics) == [connection]


def test_a_connection_that_has_served_a_watch_of_the_cluster_does_not_linger() -> None:
    """The next watch of the cluster would begin with the unread events of the former one."""

    async def kept() -> int:
        async with AsyncClient(cluster.endpoints) as client:
            async with client.watch("/a"), client.watch_cluster():
                pass
            return len(client._engine.watches._subscribers.all())

    with FakeCluster(1) as cluster:
        assert asyncio.run(kept()) == 0


def test_only_a_few_clients_of_a_process_keep_a_connection(monkeypatch) -> None:
    monkeypatch.setattr(requester, "MAX_LINGERING", 2)

    async def kept(count: int) -> list[int]:
        async with AsyncExitStack() as stack:
            clients = [await stack.enter_async_context(AsyncClient(cluster.endpoints)) for _ in range(count)]
            closed.extend(clients)
            for client in clients:
                async with client.watch("/a"):
                    pass
            return [len(client._engine.watches._subscribers.all()) for client in clients]

    closed: list[AsyncClient] = []
    with FakeCluster(1) as cluster:
        assert asyncio.run(kept(3)) == [1, 1, 0]
        assert asyncio.run(kept(1)) == [1]
