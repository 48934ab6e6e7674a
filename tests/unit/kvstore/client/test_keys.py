"""Clients of a cluster with encrypted connections: what their keys let them do, and what they are told."""

import asyncio
import copy
import os
import socket
import threading
import time
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
import zmq

from kvstore.base.default_endpoints import KEYS_VARIABLE, VARIABLE
from kvstore.client import AsyncClient, Client, KeyRefused, Unreachable
from kvstore.client.engine.routing import state_tracker
from kvstore.client.engine.wire import sockets
from kvstore.client.engine.wire.zmtp_greeting import WITH_KEYS, ZmtpGreeting
from kvstore.loadgen.generator import LoadSettings, run_load
from kvstore.loadgen.status import node_status
from kvstore.system.key_files import new_pair, write_client_keys
from tests.harness.systems import IS_POSIX
from tests.harness.waiting import wait_for
from tests.unit.actors.proxy import Proxy
from tests.unit.kvstore.client.doorkeeper import Doorkeeper
from tests.unit.kvstore.client.fake_server import FakeCluster

WAIT_SECONDS = 10.0


@pytest.fixture
def doorkeeper() -> Iterator[Doorkeeper]:
    with Doorkeeper() as doorkeeper:
        yield doorkeeper


@pytest.fixture
def cluster(doorkeeper: Doorkeeper) -> Iterator[FakeCluster]:
    with FakeCluster(3, doorkeeper) as cluster:
        yield cluster


@pytest.fixture
def key_file(
    doorkeeper: Doorkeeper, cluster: FakeCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> Path:
    monkeypatch.delenv(VARIABLE, raising=False)  # so that a client takes the endpoints of the file
    path = tmp_path / "web.key"
    write_client_keys(path, doorkeeper.keys(endpoints=tuple(cluster.endpoints)))
    return path


def why_refused(client: Client) -> str:
    with client, pytest.raises(KeyRefused) as caught:
        client.put("/a", "1", timeout_seconds=WAIT_SECONDS)
    return caught.value.reason


def renew(cluster: FakeCluster) -> None:
    """Has all nodes listen with the doorkeeper's present pair."""
    for name in cluster.nodes:
        cluster.kill(name)
        cluster.revive(name)


# ---- a client with a key ----


def test_a_key_file_is_all_that_a_client_needs(key_file: Path) -> None:
    with Client(keys=key_file, timeout_seconds=WAIT_SECONDS) as client:
        with client.watch("/a") as watch:
            client.put("/a", "1")
            batch = watch.next(timeout_seconds=WAIT_SECONDS)
        assert batch is not None and [event.value for event in batch.events] == [b"1"]
        assert all(client.status_all(timeout_seconds=WAIT_SECONDS).values())


def test_the_client_for_asyncio_has_keys_too(key_file: Path) -> None:
    async def put() -> None:
        async with AsyncClient(keys=key_file, timeout_seconds=WAIT_SECONDS) as client:
            await client.put("/a", "1")
            async with copy.copy(client) as other:
                found = await other.get("/a")
                assert found is not None and found.value == b"1"

    asyncio.run(put())


def test_the_environment_names_the_key_file(
    key_file: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv(KEYS_VARIABLE, str(key_file))
    with Client(timeout_seconds=WAIT_SECONDS) as client:
        client.put("/a", "1")
    nowhere = f"ipc://{tmp_path}/none" if IS_POSIX else "tcp://127.0.0.1:1"
    monkeypatch.setenv(VARIABLE, nowhere)  # what is said for this machine comes before the file
    with Client(timeout_seconds=0.1) as client, pytest.raises(Unreachable) as caught:
        client.get("/a")
    assert caught.value.endpoints == (nowhere,)


@pytest.mark.posix
def test_a_copy_and_a_forked_child_keep_the_keys(key_file: Path) -> None:
    """The child reads no file: it may not be allowed to any more."""
    with Client(keys=key_file, timeout_seconds=WAIT_SECONDS) as client, copy.copy(client) as other:
        other.put("/a", "1")
        client.put("/a", "2")
        key_file.unlink()
        child = os.fork()
        if child == 0:
            code = 1
            try:
                code = 0 if client.get("/a").value == b"2" else 2
            finally:
                os._exit(code)
        assert os.waitpid(child, 0)[1] == 0


def test_a_copy_for_another_process_has_the_name_of_the_file_and_no_secret(
    doorkeeper: Doorkeeper, key_file: Path
) -> None:
    with Client(keys=key_file) as client:
        make, _ = client.__reduce__()
        assert make.keywords["keys"] == str(key_file)
        assert repr(doorkeeper.client.secret) not in repr(vars(client))


@pytest.mark.posix
def test_tools_beside_the_client_use_the_keys(doorkeeper: Doorkeeper, cluster: FakeCluster) -> None:
    """Whichever of the cluster's keys a node listens with."""
    keys = doorkeeper.keys(cluster_keys=(new_pair().public, doorkeeper.pair.public))
    status = node_status(cluster.endpoints[0], WAIT_SECONDS, keys)
    assert status is not None and status["node"] == "n1"
    settings = LoadSettings(
        kind="put", endpoints=cluster.endpoints, total=20, silence_seconds=0.1, client_keys=keys
    )
    assert run_load(settings).completed == 20


# ---- a client that is refused ----


def test_a_client_whose_key_was_removed_is_told(
    doorkeeper: Doorkeeper, cluster: FakeCluster, key_file: Path
) -> None:
    """And it serves again when its key was added again."""
    with Client(keys=key_file, timeout_seconds=WAIT_SECONDS) as client:
        client.put("/a", "1")
        doorkeeper.known.clear()
        renew(cluster)
        with pytest.raises(KeyRefused, match=r"refused this client: .*web\.key is unknown there"):
            client.get("/a")
        doorkeeper.known.add(doorkeeper.client.public)
        assert client.get("/a") is not None


def test_a_watcher_whose_key_is_refused_says_so_once_and_goes_on_with_a_new_file(
    doorkeeper: Doorkeeper,
    cluster: FakeCluster,
    key_file: Path,
    caplog: pytest.LogCaptureFixture,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(state_tracker, "REFUSED_SECONDS", 0.0)
    with Client(keys=key_file, timeout_seconds=WAIT_SECONDS) as client, client.watch("/a") as watch:
        doorkeeper.pair = new_pair()
        renew(cluster)
        wait_for(lambda: watch.next(timeout_seconds=0.05) or "event=key_refused" in caplog.text)
        write_client_keys(key_file, doorkeeper.keys(endpoints=tuple(cluster.endpoints)), overwrite=True)
        client.put("/a", "1")
        assert watch.next(timeout_seconds=WAIT_SECONDS) is not None
    assert caplog.text.count("web.key is for another cluster, or from before this one changed") == 1


def test_each_wrong_key_is_told_apart(doorkeeper: Doorkeeper, cluster: FakeCluster) -> None:
    unknown = Client(cluster.endpoints, keys=doorkeeper.keys(pair=new_pair()))
    assert "the key of 'web' is unknown there" in why_refused(unknown)
    without = Client(cluster.endpoints, keys="")
    assert f"it has no key. Name its key file in {KEYS_VARIABLE}" in why_refused(without)
    other = Client(cluster.endpoints, keys=doorkeeper.keys(cluster_keys=(new_pair().public,)))
    assert "is for another cluster, or from before this one changed its key" in why_refused(other)
    with FakeCluster(1) as plain:
        assert "the nodes have none" in why_refused(Client(plain.endpoints, keys=doorkeeper.keys()))


def test_a_node_that_hangs_up_once_has_no_other_key(doorkeeper: Doorkeeper, cluster: FakeCluster) -> None:
    """It cuts connections whose key it does not know yet when some other key is removed."""
    with HangingUp(cluster.endpoints[0]) as way:
        keys = doorkeeper.keys()
        with Client([way.endpoint], keys=keys, timeout_seconds=WAIT_SECONDS) as client:
            assert client.status(way.endpoint).node == "n1"


class HangingUp(Proxy):
    """Ends its first connection at once."""

    has_hung_up = False

    def _connect(self) -> socket.socket:
        if self.has_hung_up:
            return super()._connect()
        self.has_hung_up = True
        raise OSError("not now")


@pytest.mark.posix
def test_a_wrong_key_is_told_at_a_socket_file_too(doorkeeper: Doorkeeper, tmp_path: Path) -> None:
    endpoint = f"ipc://{tmp_path}/node"
    with doorkeeper.context.socket(zmq.ROUTER) as node:
        doorkeeper.guard(node)
        node.bind(endpoint)
        assert "it has no key" in why_refused(Client(endpoint, keys=""))


def test_a_status_of_all_says_if_keys_are_why_nobody_answers(cluster: FakeCluster) -> None:
    with Client(cluster.endpoints, keys="") as client, pytest.raises(KeyRefused) as caught:
        client.status_all(timeout_seconds=WAIT_SECONDS)
    assert caught.value.endpoints == tuple(cluster.endpoints)


def test_a_distant_node_is_heard_out_when_it_is_asked_whether_it_wants_keys(cluster: FakeCluster) -> None:
    with (
        Proxy(cluster.endpoints[0], delay_seconds=0.25) as way,
        closing(ZmtpGreeting(way.endpoint)) as greeting,
    ):
        while (mechanism := greeting.take_mechanism()) is None:  # it gives up by itself
            time.sleep(0.01)
    assert mechanism == WITH_KEYS


def test_a_node_that_is_starting_is_waited_for(
    doorkeeper: Doorkeeper, cluster: FakeCluster, key_file: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It does not know yet which keys were added."""
    # Both are shorter than they are outside of tests, so that the client is soon hung up on.
    monkeypatch.setattr(sockets, "AT_ONCE_SECONDS", 1.0)
    doorkeeper.handshake_seconds = 1.5
    renew(cluster)
    doorkeeper.is_starting = True
    doorkeeper.known.clear()
    with Client(keys=key_file, timeout_seconds=WAIT_SECONDS) as client:
        results: list[object] = []
        thread = threading.Thread(target=lambda: results.append(client.put("/a", "1")))
        thread.start()
        wait_for(lambda: doorkeeper.asked > 3)
        doorkeeper.known.add(doorkeeper.client.public)
        thread.join(WAIT_SECONDS)
        assert results


# ---- while the key of the cluster is replaced ----


@pytest.mark.parametrize("is_first", [True, False])
def test_nodes_may_listen_with_either_key_of_the_cluster(
    doorkeeper: Doorkeeper, cluster: FakeCluster, is_first: bool
) -> None:
    both = (doorkeeper.pair.public, new_pair().public)
    keys = doorkeeper.keys(cluster_keys=both if is_first else both[::-1])
    with Client(cluster.endpoints, keys=keys, timeout_seconds=WAIT_SECONDS) as client:
        with client.watch("/a") as watch:
            client.put("/a", "1")
            assert watch.next(timeout_seconds=WAIT_SECONDS) is not None
        assert all(client.status_all(timeout_seconds=WAIT_SECONDS).values())


def test_a_distant_client_tries_either_key_too(doorkeeper: Doorkeeper, cluster: FakeCluster) -> None:
    """It hears only after several round trips that a node has hung up."""
    keys = doorkeeper.keys(cluster_keys=(new_pair().public, doorkeeper.pair.public))
    with (
        Proxy(cluster.endpoints[0], delay_seconds=0.15) as way,
        Client([way.endpoint], keys=keys, timeout_seconds=WAIT_SECONDS) as client,
    ):
        client.put("/a", "1")
        assert all(client.status_all(timeout_seconds=WAIT_SECONDS).values())


@pytest.mark.parametrize("what", ["cluster", "client"])
def test_a_client_reads_its_file_again_when_its_keys_are_refused(
    doorkeeper: Doorkeeper, cluster: FakeCluster, key_file: Path, what: str
) -> None:
    """A program may run for years, and the keys of the cluster and its own are replaced meanwhile."""
    with Client(keys=key_file, timeout_seconds=WAIT_SECONDS) as client:
        client.put("/a", "1")
        if what == "cluster":
            doorkeeper.pair = new_pair()
        else:
            doorkeeper.client = new_pair()
            doorkeeper.known = {doorkeeper.client.public}
        write_client_keys(key_file, doorkeeper.keys(endpoints=tuple(cluster.endpoints)), overwrite=True)
        renew(cluster)
        assert all(client.status_all(timeout_seconds=WAIT_SECONDS).values())
        assert client.get("/a") is not None
