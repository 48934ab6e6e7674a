"""A client or a watch to which nothing refers ends, without the garbage collector's help."""

import asyncio
import gc
import weakref

import pytest

from kvstore.client import AsyncClient, Client
from tests.harness.waiting import WAIT_SECONDS, wait_for
from tests.unit.kvstore.client.fake_server import FakeCluster


@pytest.fixture
def cluster():
    with FakeCluster(1) as cluster:
        gc.disable()
        try:
            yield cluster
        finally:
            gc.enable()


@pytest.mark.parametrize("path", ["", "/app"])
def test_a_dropped_client_closes_its_sockets(cluster, path):
    client = Client(cluster.endpoints, timeout_seconds=WAIT_SECONDS)
    client, core = client.under(path) if path else client, client._engine.core
    client.put("/a", "")
    client.watch("/a")
    client.lease(60, on_lost=client.close).revoke()
    del client
    wait_for(lambda: core.is_closed)


def test_a_client_stays_open_for_its_lease_its_watch_and_its_parts(cluster):
    for keep in Client.under, Client.watch, lambda client, _: client.lease(60):
        client = Client(cluster.endpoints, timeout_seconds=WAIT_SECONDS)
        client.under("/dropped").put("/a", "")
        kept, alive = keep(client, "/a"), weakref.ref(client)
        del client
        assert not alive()._engine.core.is_closed
        alive().close()
        del kept


def test_a_lease_that_a_finalizer_in_a_cycle_takes_is_renewed(cluster):
    class Service:
        def __del__(self):
            leases.append(self.client.lease(2))

    leases, service = [], Service()
    service.itself, service.client = service, Client(cluster.endpoints, timeout_seconds=WAIT_SECONDS)
    service.client.lease(60).revoke()
    del service
    gc.collect()
    with leases[0]._client:
        expires_at = leases[0]._held.expires_at
        wait_for(lambda: leases[0]._held.expires_at > expires_at or leases[0].lost.is_set())
        assert leases[0]._held.expires_at > expires_at


@pytest.mark.parametrize("host", ["127.0.0.1", "localhost"])
def test_a_finalizer_can_write_if_the_collector_comes_to_the_sockets_first(cluster, host):
    class Service:
        def __del__(self):
            self.client.put("/state", "down")

    endpoints = [each.replace("127.0.0.1", host) for each in cluster.endpoints]
    client, service = Client(endpoints, timeout_seconds=WAIT_SECONDS), Service()
    client.put("/first", "")
    parts = [client._driver, client._engine]
    service.itself, service.client = service, client
    # A collection keeps the order of what it reaches in passing, and moves the rest behind it.
    keeper = [service]
    del client, service
    gc.collect()
    del parts, keeper
    gc.collect()
    assert cluster.applied(b"/state")


def test_a_dropped_watch_ends_and_one_with_a_callback_goes_on(cluster):
    with Client(cluster.endpoints, timeout_seconds=WAIT_SECONDS) as client:
        told = []
        client.watch("/a", on_batch=told.append)
        for _ in client.watch("/", prefix=True, start_revision=client.put("/b", "").revision):
            break
        client.put("/a", "")
        wait_for(lambda: told)
        assert len(client._engine.watches.active()) == 1


def test_with_asyncio_a_dropped_watch_ends_and_one_that_a_task_awaits_goes_on(cluster):
    async def main():
        async with AsyncClient(cluster.endpoints, timeout_seconds=WAIT_SECONDS) as client:
            told, revision = asyncio.Queue(), (await client.put("/b", "")).revision

            async def read():
                async for batch in client.watch("/a", start_revision=revision):
                    told.put_nowait(batch)

            reader = weakref.ref(asyncio.create_task(read()))
            await client.watch("/a", on_batch=told.put_nowait)
            async for _ in client.watch("/b", start_revision=revision):
                break
            gc.collect()
            await client.put("/a", "")
            async with asyncio.timeout(WAIT_SECONDS):
                await told.get(), await told.get()
            assert len(client._engine.watches.active()) == 2
            reader().cancel()

    asyncio.run(main())
