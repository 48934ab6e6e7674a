"""Endpoints by host name: one that hangs, fails or moves costs the client nothing at the others."""

import asyncio
import select
import threading
from collections.abc import Iterator

import pytest
import zmq
from click.testing import CliRunner

from kvstore import errors
from kvstore.cli import cli
from kvstore.client import AsyncClient, Client
from kvstore.client.engine.wire.resolver import HostResolver
from tests.harness.waiting import wait_for
from tests.unit.actors.name_server import NameServer, name_server
from tests.unit.kvstore.client.fake_server import FakeCluster

SECONDS = 10.0  # for what has to succeed


@pytest.fixture
def server(monkeypatch: pytest.MonkeyPatch) -> Iterator[NameServer]:
    with name_server(monkeypatch) as made:
        yield made


def by_name(cluster: FakeCluster, server: NameServer) -> list[str]:
    """The endpoints with the names n1.test, n2.test, …"""
    named = []
    for name, node in cluster.nodes.items():
        server.addresses[f"{name}.test"] = ("127.0.0.1",)
        named.append(f"tcp://{name}.test:{node.client_endpoint.rpartition(':')[2]}")
    return named


class PretendedSocket:
    """In the place of one of libzmq. Notes where it is connected to, and whether by IPv6."""

    def __init__(self) -> None:
        self.connected: list[tuple[str, bool]] = []
        self._is_ipv6 = False

    def setsockopt(self, option: int, value: bool) -> None:
        assert option == zmq.IPV6
        self._is_ipv6 = value

    def connect(self, endpoint: str) -> None:
        self.connected.append((endpoint, self._is_ipv6))


def test_libzmq_gets_addresses_and_their_kind_and_never_a_name(server: NameServer) -> None:
    """It would wait for the name server in the thread that moves the frames of all connections."""
    server.addresses = {"four.test": ("127.0.0.4",), "six.test": ("::6",)}
    expected = {
        "tcp://127.0.0.1:7101": ("tcp://127.0.0.1:7101", False),
        "tcp://[::1]:7101": ("tcp://[::1]:7101", True),
        "tcp://localhost:7101": ("tcp://127.0.0.1:7101", False),
        "tcp://four.test:7101": ("tcp://127.0.0.4:7101", False),
        "tcp://six.test:7101": ("tcp://[::6]:7101", True),
    }
    hosts = HostResolver(lambda descriptor, is_open: None)
    for number, (endpoint, connected) in enumerate(expected.items()):
        socket = PretendedSocket()
        hosts.connect(number, socket, endpoint)
        while not socket.connected:
            assert select.select([hosts.descriptor], [], [], SECONDS)[0], f"no address of {endpoint} came"
            assert hosts.take_answers() == []
        assert socket.connected == [connected]
        hosts.end(number)
    hosts.close()


def test_a_name_that_hangs_does_not_block_the_good_endpoints(
    cluster: FakeCluster, server: NameServer
) -> None:
    """Its address is asked for while all else goes on: puts, a watch, and another connection."""
    server.silent = {"stuck.test"}
    with Client(["tcp://stuck.test:7001", *by_name(cluster, server)], timeout_seconds=SECONDS) as client:
        client.put("/a", "1")
        with client.watch("/", prefix=True) as watch:
            cluster.kill("n1")
            cluster.lead("n2")
            revision = client.put("/a", "2").revision
            batch = watch.next(SECONDS)
            assert batch is not None and batch.revision == revision
        with pytest.raises(errors.DeadlineExceeded):
            client.status("tcp://stuck.test:7001", timeout_seconds=0.05)
    assert "stuck.test" in server.asked


def test_a_node_is_found_that_the_client_first_needs_when_nobody_knows_names(
    cluster: FakeCluster, server: NameServer
) -> None:
    """The leader dies together with the name server."""
    endpoints = by_name(cluster, server)
    for node, endpoint in zip(cluster.nodes.values(), endpoints):
        node.client_endpoint = endpoint  # as it tells clients
    with Client(endpoints, timeout_seconds=SECONDS) as client:
        client.put("/a", "1")
        wait_for(lambda: {f"{name}.test" for name in cluster.nodes} <= set(server.asked))
        server.silent = set(server.addresses)
        cluster.kill("n1")
        cluster.lead("n2")
        client.put("/a", "2")


def test_the_same_of_the_asyncio_client(cluster: FakeCluster, server: NameServer) -> None:
    server.silent = {"stuck.test"}

    async def main() -> None:
        endpoints = ["tcp://stuck.test:7001", *by_name(cluster, server)]
        async with AsyncClient(endpoints, timeout_seconds=SECONDS) as client:
            await client.put("/a", "1")
            watch = await client.watch("/", prefix=True)
            revision = (await client.put("/a", "2")).revision
            assert (await asyncio.wait_for(anext(watch), SECONDS)).revision == revision

    asyncio.run(main())
    assert "stuck.test" in server.asked


def test_a_name_that_is_not_known_is_unreachable_at_once(server: NameServer) -> None:
    """No call waits for its deadline: nobody would answer."""
    endpoint = "tcp://nowhere.test:7001"
    with Client(endpoint, timeout_seconds=1000.0) as client, pytest.raises(errors.Unreachable):
        client.status(endpoint)


def test_the_error_names_the_hosts_that_have_no_address(cluster: FakeCluster, server: NameServer) -> None:
    known = by_name(cluster, server)[0]
    server.silent = {"stuck.test"}
    with Client([known, "tcp://nowhere.test:7001", "tcp://stuck.test:7001"]) as client:
        client.status(known, timeout_seconds=SECONDS)
        with pytest.raises(errors.Unreachable, match=r"7001: no address is found for nowhere\.test$"):
            client.status("tcp://nowhere.test:7001", timeout_seconds=SECONDS)
        reason = client._engine.core.links.unreachable(*client._engine.core.links.configured).reason
        assert "nowhere.test" in reason and "n1.test" not in reason


@pytest.mark.parametrize("command", [["get", "/a"], ["status"]])
def test_so_does_the_command_line(server: NameServer, command: list[str]) -> None:
    options = ["--endpoints", "tcp://nowhere.test:7001", "--timeout", "0.2"]
    ended = CliRunner().invoke(cli, [*options, *command])
    assert ended.exit_code == 3 and "no address is found for nowhere.test" in ended.output


def test_a_name_that_is_known_late_is_connected_to(cluster: FakeCluster, server: NameServer) -> None:
    endpoints = by_name(cluster, server)
    known, server.addresses = server.addresses, {}
    with Client(endpoints) as client:
        with pytest.raises(errors.Unreachable):
            client.put("/a", "1", timeout_seconds=0.1)
        server.addresses = known
        client.put("/a", "1", timeout_seconds=SECONDS)


def test_a_node_that_moved_is_found_at_its_new_address(cluster: FakeCluster, server: NameServer) -> None:
    """Nobody listens at the old one, where libzmq would go on trying."""
    node = cluster.nodes["n1"]
    endpoint = by_name(cluster, server)[0]
    with Client(endpoint, timeout_seconds=SECONDS) as client:
        client.put("/a", "1")
        cluster.kill("n1")
        with pytest.raises(errors.AssentError):
            client.put("/a", "2", timeout_seconds=0.1)
        node.client_endpoint = node.client_endpoint.replace("127.0.0.1", "127.0.0.2")
        cluster.revive("n1")
        server.addresses["n1.test"] = ("127.0.0.2",)
        client.put("/a", "3")


def test_an_address_where_nobody_answers_makes_way_for_the_next_one(
    cluster: FakeCluster, server: NameServer
) -> None:
    endpoint = by_name(cluster, server)[0]
    server.addresses["n1.test"] = ("127.0.0.2", "127.0.0.1")
    with zmq.Context() as context, context.socket(zmq.STREAM) as mute:  # it accepts, and says nothing
        mute.linger = 0
        mute.bind(f"tcp://127.0.0.2:{endpoint.rpartition(':')[2]}")
        with Client(endpoint) as client:
            assert client.status(endpoint, timeout_seconds=SECONDS).node == "n1"


def test_a_client_that_is_closed_waits_for_no_name(server: NameServer) -> None:
    server.silent = {"stuck.test"}
    client = Client("tcp://stuck.test:7001")
    with pytest.raises(errors.Unreachable):
        client.put("/a", "1", timeout_seconds=0.05)
    client.close()
    assert "look-up-stuck.test" in [thread.name for thread in threading.enumerate()]
