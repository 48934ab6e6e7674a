"""A proxy that starts before any node answers: what it says to probes, and what becomes of calls."""

import asyncio

import pytest

from kvstore.cli.serve import etcd
from kvstore.client import AsyncClient
from kvstore.etcd.errors import NO_LEADER
from kvstore.etcd.proto.messages import PutRequest, WatchCreateRequest, WatchRequest
from kvstore.etcd.proxy import Proxy
from kvstore.etcd.server.server import Server
from kvstore.etcd.services.health import HealthCheckRequest
from kvstore.process.listen import bind
from tests.harness.waiting import until
from tests.unit.kvstore.client.fake_server import FakeCluster
from tests.unit.kvstore.etcd.called_proxy import CalledProxy
from tests.unit.kvstore.etcd.real_server import status_of


@pytest.fixture
def silent_cluster(monkeypatch):
    for tuning in ("collect_and_freeze", "use_large_pages"):  # they are for a process of its own
        monkeypatch.setattr(f"kvstore.process.memory.{tuning}", lambda: None)
    monkeypatch.setattr("kvstore.etcd.server.health.HEALTH_SECONDS", 0.1)
    with FakeCluster(1) as cluster:
        cluster.nodes["n1"].cluster_id = "7"
        cluster.mute("n1")
        yield cluster


def test_probes_are_answered_and_calls_wait_while_no_node_has_answered(silent_cluster, caplog):
    caplog.set_level("INFO", "assent.etcd")

    async def main() -> None:
        [listener] = bind("127.0.0.1", 0)
        port = listener.getsockname()[1]
        async with asyncio.timeout(60), AsyncClient(silent_cluster.endpoints) as client:
            proxy = Proxy(client)
            server = Server(proxy, listener)
            starting = asyncio.create_task(etcd._start(proxy, server, ()))
            await until(lambda: "started pid=" in caplog.text)
            assert await status_of(port, "/livez") == 200
            assert await status_of(port, "/readyz") == 503
            called = CalledProxy(proxy, silent_cluster)
            await called.call("/grpc.health.v1.Health/Check", HealthCheckRequest())
            assert await called.refused("KV/Put", PutRequest(key=b"a"), timeout_seconds=0.1) == NO_LEADER
            putting = asyncio.create_task(called.call("KV/Put", PutRequest(key=b"a"), timeout_seconds=30))
            watching = called.converse("Watch/Watch")
            watching.ask(WatchRequest(create_request=WatchCreateRequest(key=b"b")))
            silent_cluster.unmute("n1")
            assert (await putting).header.cluster_id == 7
            created = await watching.next()
            assert created.created and created.header.cluster_id == 7
            await starting
            assert await status_of(port, "/readyz") == 200
            watching.running.cancel()
            await server.stop()
            await proxy.close()

    asyncio.run(main())


def test_a_proxy_beside_a_node_listens_only_when_that_has_answered(silent_cluster):
    """Until then, clients take another address that they know."""

    class Listening:
        address = example = ""

        def __init__(self, proxy: Proxy) -> None:
            self.proxy = proxy
            self.knew_node: bool | None = None

        async def start(self) -> None:
            self.knew_node = self.proxy.member_id != 0

    async def main() -> None:
        async with asyncio.timeout(60), AsyncClient(silent_cluster.endpoints) as client:
            for node in ("n1", ""):
                proxy = Proxy(client, node)
                server = Listening(proxy)
                starting = asyncio.create_task(etcd._start(proxy, server, ()))
                silent_cluster.unmute("n1")
                await starting
                await proxy.close()
                assert server.knew_node == bool(node)

    asyncio.run(main())
