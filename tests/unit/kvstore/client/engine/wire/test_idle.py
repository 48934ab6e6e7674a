"""Clients that nobody calls: nothing of theirs goes on meanwhile, and their next call finds the cluster."""

import asyncio
import gc
import select
import socket
import time

import pytest

from kvstore.client import AssentError, AsyncClient, Client
from kvstore.client.engine.wire import sockets
from tests.harness.waiting import wait_for
from tests.unit.actors.world import DEADLINE_SECONDS
from tests.unit.kvstore.client.busy_client import Heard
from tests.unit.kvstore.client.fake_server import FakeCluster

# libzmq by itself would try again several times within this. A slow machine can only hide a fault.
QUIET_SECONDS = 2 * sockets.LONGEST_RETRY_SECONDS


def endpoint_of(holder: socket.socket) -> str:
    return f"tcp://127.0.0.1:{holder.getsockname()[1]}"


def is_called(listener: socket.socket, seconds: float) -> bool:
    return bool(select.select([listener], [], [], seconds)[0])


def await_report(client: Client | AsyncClient) -> None:
    """Waits until a monitor of the client has something to tell, and leaves it there."""
    connections = client._engine.wire._connections.values()
    wait_for(lambda: any(sockets.has_input(each.monitor) for each in connections))
    client._engine.wire.touch_all()  # that look took the descriptor's signal


@pytest.mark.parametrize("kind", ["open", "open_subscriber"])
def test_a_connection_that_ends_is_not_made_again_while_nobody_looks(kind: str) -> None:
    heard = Heard()
    with socket.create_server(("127.0.0.1", 0)) as node:
        getattr(heard.connections, kind)(1, endpoint_of(node))
        node.accept()[0].close()
        assert not is_called(node, QUIET_SECONDS)
    heard.connections.close_all()


def test_a_refused_connection_is_tried_again_only_while_somebody_looks() -> None:
    heard = Heard()
    with socket.socket() as node:
        node.bind(("127.0.0.1", 0))
        heard.connections.open(1, endpoint_of(node))
        wait_for(lambda: sockets.has_input(heard.connections._connections[1].monitor))
        node.listen()
        assert not is_called(node, QUIET_SECONDS)
        wait_for(lambda: heard.look() or is_called(node, 0))
    heard.connections.close_all()


@pytest.mark.filterwarnings("ignore::ResourceWarning")
def test_a_client_that_is_dropped_ends_its_reports_before_its_monitors() -> None:
    """Otherwise the next report would stop the I/O thread of all clients."""
    with socket.create_server(("127.0.0.1", 0)) as node:
        heard = Heard()
        heard.connections.open(1, endpoint_of(node))
        kept = heard.connections._connections[1].socket
        del heard
        gc.collect()
        assert kept._monitor_socket is None
        kept.close()


def test_a_node_that_refused_long_ago_is_asked_again() -> None:
    with FakeCluster(1) as cluster, Client(cluster.endpoints, timeout_seconds=DEADLINE_SECONDS) as client:
        cluster.kill("n1")
        while not client._engine.core.links.all[0].connection.refused:
            with pytest.raises(AssentError):
                client.get("k", timeout_seconds=0.1)
        time.sleep(QUIET_SECONDS)
        cluster.revive("n1")
        assert client.status(cluster.endpoints[0]).node == "n1"
        client.put("k", "v")


def test_a_client_whose_loop_stood_still_reaches_a_node_that_restarted_meanwhile() -> None:
    async def scene(cluster: FakeCluster) -> None:
        async with AsyncClient(cluster.endpoints, timeout_seconds=DEADLINE_SECONDS) as client:
            await client.put("k", "v")
            cluster.kill("n1")
            await_report(client)
            time.sleep(QUIET_SECONDS)
            cluster.revive("n1")
            assert (await client.status(cluster.endpoints[0])).node == "n1"
            await client.put("k", "w")

    with FakeCluster(1) as cluster:
        asyncio.run(scene(cluster))
