"""More clients than the soft limit of open files allows, at the programs that serve beside the nodes."""

import socket
import time
from contextlib import ExitStack, closing
from http.client import HTTPConnection

import pytest

from kvstore.testing.ports import free_ports
from tests.unit.kvstore.cli.started_commands import started
from tests.unit.kvstore.client.fake_server import FakeCluster

SOFT_LIMIT = 100
CROWD = 150
WAIT_SECONDS = 20.0


def connect(port: int) -> socket.socket:
    """Waits until somebody listens."""
    until = time.monotonic() + WAIT_SECONDS
    while True:
        try:
            return socket.create_connection(("127.0.0.1", port))
        except ConnectionRefusedError:
            assert time.monotonic() < until
            time.sleep(0.05)


@pytest.mark.parametrize("command", ["etcd", "http"])
def test_a_client_is_answered_beside_a_crowd_above_the_soft_limit_of_open_files(command: str) -> None:
    [port] = free_ports(1)
    with FakeCluster(1) as cluster, ExitStack() as running:
        cluster.nodes["n1"].cluster_id = "c1"
        words = [command, f"--listen=127.0.0.1:{port}"]
        process = running.enter_context(started(cluster.endpoints, *words, open_files=SOFT_LIMIT))
        with ExitStack() as crowd:
            for _ in range(CROWD):
                crowd.enter_context(connect(port))
            client = crowd.enter_context(closing(HTTPConnection("127.0.0.1", port, timeout=WAIT_SECONDS)))
            client.request("GET", "/metrics")
            assert client.getresponse().read()
        process.terminate()
        assert "Too many open files" not in process.communicate()[1]
