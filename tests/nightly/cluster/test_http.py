"""Real nodes with `assent http` beside them: what it tells of their health, and what happens to it."""

import json
import re
import socket
from http.client import HTTPConnection, HTTPException
from pathlib import Path

import psutil

from kvstore.cli import exit_codes
from kvstore.testing.ports import free_ports
from tests.harness.encrypted_cluster import KeyedCluster
from tests.harness.process_cluster import ProcessCluster
from tests.harness.waiting import wait_for

WAIT_SECONDS = 40.0


class Site:
    """What one process serves."""

    def __init__(self, port: int) -> None:
        self.address = f"127.0.0.1:{port}"

    def ask(self, path: str) -> tuple[int, str]:
        """Returns code 0 if nobody answers."""
        connection = HTTPConnection(self.address, timeout=WAIT_SECONDS)
        try:
            connection.request("GET", path)
            reply = connection.getresponse()
            return reply.status, reply.read().decode()
        except OSError, HTTPException:
            return 0, ""
        finally:
            connection.close()

    def wait_for(self, path: str, code: int, text: str = "") -> str:
        def answer() -> tuple[int, str] | None:
            found = self.ask(path)
            return found if found[0] == code and text in found[1] else None

        return wait_for(answer, lambda: f"{code} from {path}, which answers {self.ask(path)}")[1]


def test_a_node_is_alive_without_a_quorum_and_not_with_a_stopped_loop(tmp_path: Path) -> None:
    """On a cluster with keys, where the process has one of its own."""
    [port] = free_ports(1)
    site = Site(port)
    with KeyedCluster(tmp_path) as cluster:
        cluster.arguments += ["--http", site.address]
        cluster.restart("n1")
        site.wait_for("/readyz", 200)
        metrics = site.ask("/metrics")[1]
        started_at = psutil.Process(cluster.pid("n1")).create_time()
        told = re.search(r"^process_start_time_seconds (.+)$", metrics, re.MULTILINE)
        assert told is not None and abs(float(told[1]) - started_at) < 1
        told_nodes = json.loads(site.ask("/api/cluster")[1])
        assert [node["name"] for node in told_nodes["nodes"]] == ["n1", "n2", "n3"]
        assert not told_nodes["shows_store"] and site.ask("/api/keys")[0] == 403

        cluster.kill("n2")
        cluster.kill("n3")
        site.wait_for("/readyz", 503, "[-]leader")
        assert site.ask("/livez") == (200, "ok\n")
        assert "assent_raft_has_leader 0.0\n" in site.ask("/metrics")[1]

        cluster.pause("n1")
        site.wait_for("/livez", 503)
        assert site.ask("/readyz")[0] == 503 and "assent_up 0.0\n" in site.ask("/metrics")[1]
        cluster.resume("n1")
        site.wait_for("/livez", 200)
        cluster.start("n2")
        site.wait_for("/readyz", 200)


class Newcomer(ProcessCluster):
    """A node that has no cluster yet."""

    def __init__(self, directory: Path, address: str, flags: dict[str, str]) -> None:
        super().__init__(directory, 1, arguments=["--http", address])
        self._flags = flags

    def membership_flags(self) -> dict[str, str]:
        return self._flags


def test_a_node_without_a_cluster_is_alive_and_not_ready(tmp_path: Path) -> None:
    """The first one looks for its cluster, and listens as little as one that reads a long log."""
    port, nobody = free_ports(2)
    site = Site(port)
    for name, flags, failed in (
        ("starting", {"--join": f"tcp://127.0.0.1:{nobody}"}, "[-]loop"),
        ("waiting", {}, "[-]member"),
    ):
        node = Newcomer(tmp_path / name, site.address, flags)
        node.directory.mkdir()
        node.start("n1")
        try:
            site.wait_for("/readyz", 503, failed)
            assert site.ask("/livez") == (200, "ok\n")
        finally:
            node.stop()


def test_the_process_is_replaced_and_keeps_no_node_from_its_work(tmp_path: Path) -> None:
    [port] = free_ports(1)
    site = Site(port)
    with (
        socket.create_server(("127.0.0.1", port)) as other,
        ProcessCluster(tmp_path, size=1, arguments=["--http", site.address]) as cluster,
    ):
        wait_for(lambda: f"port {port} of 127.0.0.1 is taken" in cluster.log("n1").read_text())
        other.close()
        site.wait_for("/readyz", 200)
        [first] = psutil.Process(cluster.pid("n1")).children()
        first.kill()
        wait_for(lambda: not first.is_running())
        site.wait_for("/readyz", 200)
        [second] = psutil.Process(cluster.pid("n1")).children()
        assert cluster.terminate("n1") == exit_codes.OK
        assert not second.is_running()
