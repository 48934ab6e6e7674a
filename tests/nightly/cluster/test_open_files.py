"""More clients than a node may have files open: it serves those that it let in, and goes on."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
import zmq

from bench.harness import raise_descriptor_limit
from kvstore import protocol
from kvstore.client import Client
from tests.harness.process_cluster import ProcessCluster
from tests.system.cluster.few_files_node import FEW_FILES

CROWD = 200
VALUE = b"x" * 10_000
QUESTION = protocol.encode_request(protocol.STALE_READ, 0, 10_000, [protocol.range_body(b"/")])


class FewFiles(ProcessCluster):
    def module_of(self, name: str) -> str:
        return "tests.system.cluster.few_files_node"


class Crowd:
    """Bare connections, each of which has asked something."""

    def __init__(self, context: zmq.Context[zmq.Socket[bytes]], endpoint: str) -> None:
        self.waiting = [context.socket(zmq.DEALER) for _ in range(CROWD)]
        self.served: list[zmq.Socket[bytes]] = []
        for socket in self.waiting:
            socket.connect(endpoint)
            socket.send(QUESTION)

    def count_served(self) -> int:
        """How many have ever been answered."""
        for socket in [each for each in self.waiting if each.poll(0)]:
            socket.recv()
            self.waiting.remove(socket)
            self.served.append(socket)
        return len(self.served)


@contextmanager
def crowds(endpoints: list[str]) -> Iterator[list[Crowd]]:
    raise_descriptor_limit()  # of this process
    context: zmq.Context[zmq.Socket[bytes]] = zmq.Context()
    try:
        yield [Crowd(context, endpoint) for endpoint in endpoints]
    finally:
        context.destroy(linger=0)


def files(cluster: ProcessCluster, name: str, pattern: str) -> set[str]:
    return {path.name for path in (cluster.data_directory(name) / "wal").glob(pattern)}


def test_a_node_outlives_more_clients_than_it_may_have_open_files(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It opens segments and snapshots meanwhile, and who leaves makes room for others."""
    monkeypatch.setenv(FEW_FILES, "128")
    arguments = ["--snapshot-interval-entries", "50", "--trailing-entries", "0"]
    with (
        FewFiles(tmp_path, 1, arguments=arguments) as cluster,
        Client(cluster.endpoints, timeout_seconds=20) as client,
    ):
        client.put("/first", VALUE)
        before = files(cluster, "n1", "*.wal") | files(cluster, "n1", "snapshot-*")
        with crowds(cluster.endpoints) as [crowd]:
            cluster.wait_for("some who are served", lambda: crowd.count_served() > 0)

            def has_opened_more() -> bool:
                client.put("/next", VALUE)
                segments = files(cluster, "n1", "*.wal") - before
                return len(segments) >= 2 and bool(files(cluster, "n1", "snapshot-*") - before)

            cluster.wait_for("new segments and a snapshot", has_opened_more)
            served = crowd.count_served()
            assert 0 < served < CROWD // 4
            crowd.served[0].send(QUESTION)
            assert crowd.served[0].poll(20_000)
            for socket in crowd.served:
                socket.close()
            cluster.wait_for("others who are served", lambda: crowd.count_served() > served)
        assert cluster.is_running("n1")
        log = cluster.log("n1").read_text()
        assert log.count("few_open_files") == 1 and "LimitNOFILE=" in log


def test_nodes_find_each_other_again_however_many_clients_are_refused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Refused clients that keep their descriptors would leave none for the connection to another node."""
    monkeypatch.setenv(FEW_FILES, "200")
    # Three nodes and the crowds share few processors: the leader is to stay the one that the client has.
    arguments = ["--election-timeout-ms", "1300"]
    with (
        FewFiles(tmp_path, 3, arguments=arguments) as cluster,
        Client(cluster.endpoints, timeout_seconds=30) as client,
    ):
        leader = cluster.wait_for_leader()
        first, second = (name for name in cluster.names if name != leader)
        client.put("/first", VALUE)
        with crowds(cluster.endpoints) as all_crowds:
            for crowd in all_crowds:
                cluster.wait_for("some who are served", lambda crowd=crowd: crowd.count_served() > 0)
            cluster.restart(first)
            client.put("/second", VALUE)
            cluster.kill(second)
            client.put("/third", VALUE)  # nobody but the one that was started again can store it
        assert cluster.is_running(leader) and cluster.is_running(first)
