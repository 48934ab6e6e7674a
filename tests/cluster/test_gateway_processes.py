"""Gateways in processes of their own: clients notice nothing, and no part of a node outlives another."""

from __future__ import annotations

import re
import signal
import time
from collections.abc import Iterable
from pathlib import Path
from tempfile import TemporaryDirectory

import psutil
import pytest

from kvstore.cli import exit_codes
from kvstore.client import Client
from tests.cluster.garbage import Thrower
from tests.cluster.growing import GrowingCluster, Load
from tests.harness.process_cluster import ProcessCluster

TWO = ["--gateway-processes", "2"]
END_SECONDS = 5.0
WAIT_SECONDS = 20.0
THROWS = 600
THREADS = re.compile("^threads at the fork: ([0-9]+)$", re.MULTILINE)


def gateways(cluster: ProcessCluster, name: str) -> list[psutil.Process]:
    found = psutil.Process(cluster.pid(name)).children()
    assert len(found) == 2
    return found


def assert_gone(processes: list[psutil.Process]) -> None:
    _, alive = psutil.wait_procs(processes, END_SECONDS)
    for process in alive:
        process.kill()
    assert alive == []


def link_directories(processes: list[psutil.Process]) -> set[Path]:
    """Of the socket files by which the processes of a node talk."""
    files = [Path(str(each.laddr)) for process in processes for each in process.net_connections("unix")]
    return {file.parent for file in files if file.name == "link"}


def test_puts_gets_watches_and_status_are_as_ever(tmp_path: Path) -> None:
    with ProcessCluster(tmp_path, arguments=TWO) as cluster:
        clients = [Client([endpoint], timeout_seconds=10) for endpoint in cluster.endpoints * 3]
        try:
            with clients[0].watch("/k/", prefix=True, start_revision=1) as watch:
                for number, client in enumerate(clients):  # most of them begin at a follower
                    client.put(f"/k/{number}", str(number))
                    found = clients[-1].get(f"/k/{number}")
                    assert found is not None and found.value == b"%d" % number
                seen = 0
                while seen < len(clients):
                    batch = watch.next(timeout_seconds=10)
                    assert batch is not None
                    seen += len(batch.events)
            for name, endpoint in cluster.client_endpoints.items():
                status = clients[0].status(endpoint)
                assert status.client_endpoint == endpoint
                told = {each["pid"] for each in status.gateway_processes}
                assert told == {process.pid for process in gateways(cluster, name)}
                known = cluster.status(name)
                assert known is not None and known["pid"] == cluster.pid(name)
            wait_for_count(clients[0], cluster.client_endpoints.values(), len(clients))
        finally:
            for client in clients:
                client.close()


def wait_for_count(client: Client, endpoints: Iterable[str], puts: int) -> None:
    """Until the metrics of all nodes together have these puts, whichever process took them."""
    until = time.monotonic() + WAIT_SECONDS
    counted = 0
    while counted < puts:
        assert time.monotonic() < until, f"{counted} of {puts} puts are counted"
        found = [client.metrics(endpoint)["client_requests_total"] for endpoint in endpoints]
        counted = sum(requests["write"]["ok"] for requests in found)


class CountedCluster(GrowingCluster):
    def module_of(self, name: str) -> str:
        return "tests.cluster.forking_node"


def test_a_node_that_joins_a_cluster_forks_before_it_has_threads(tmp_path: Path) -> None:
    """A fork copies no thread, but the locks that it holds. ZeroMQ asks for the cluster, and has threads."""
    with CountedCluster(tmp_path, arguments=("--gateway-processes", "1")) as cluster:
        cluster.begin("n1")
        cluster.join = cluster.running_endpoints()
        cluster.launch("n2")
        for name in ("n1", "n2"):
            assert THREADS.findall(cluster.log(name).read_text()) == ["1"]
        cluster.add("n2")
        cluster.wait_until_caught_up("n2")


def test_a_leader_that_is_told_to_stop_hands_over_and_ends_whole(tmp_path: Path) -> None:
    with ProcessCluster(tmp_path, arguments=TWO) as cluster, Load(cluster.endpoints) as load:
        for _ in range(2):
            leader = cluster.wait_for_leader()
            term = cluster.terms()[leader]
            load.wait_for_more()
            processes = gateways(cluster, leader)
            directories = link_directories([psutil.Process(cluster.pid(leader))])
            assert len(directories) == 1 and all(each.stat().st_mode & 0o777 == 0o700 for each in directories)
            assert cluster.terminate(leader, WAIT_SECONDS) == exit_codes.OK
            assert not any(process.is_running() for process in processes)
            assert not any(directory.exists() for directory in directories)
            successor = cluster.wait_for_leader()
            assert f"role=follower term={term + 1} leader={successor}" in cluster.log_tail(leader, 5)
            cluster.start(leader)
            cluster.wait_until_caught_up(leader)
        assert not load.failures
        with Client(cluster.endpoints) as reader:
            load.verify(reader)


def test_a_node_that_is_killed_leaves_no_gateway_and_its_ports_free(tmp_path: Path) -> None:
    with ProcessCluster(tmp_path, size=1, arguments=TWO) as cluster:
        with Client(cluster.endpoints, timeout_seconds=10) as client:
            client.put("/a", "1")
        processes = gateways(cluster, "n1")
        [directory] = link_directories([psutil.Process(cluster.pid("n1"))])
        cluster.kill("n1")
        assert_gone(processes)
        assert not directory.exists()
        cluster.start("n1")
        cluster.wait_for_leader()
        with Client(cluster.endpoints, timeout_seconds=10) as client:
            found = client.get("/a")
            assert found is not None and found.value == b"1"


def test_a_gateway_that_is_killed_ends_its_node(tmp_path: Path) -> None:
    with ProcessCluster(tmp_path, size=1, arguments=TWO) as cluster:
        first, second = gateways(cluster, "n1")
        second.kill()
        deadline = time.monotonic() + END_SECONDS
        while cluster.is_running("n1") and time.monotonic() < deadline:
            time.sleep(0.01)
        assert not cluster.is_running("n1")
        assert_gone([first, second])
        said = cluster.log_tail("n1")
        assert f"(pid={second.pid}) ended with signal 9, and so the node ends" in said
        assert "Traceback" not in said
        assert cluster.terminate("n1") == exit_codes.GENERAL


@pytest.mark.parametrize(
    "number", [signal.SIGTERM, signal.SIGINT, signal.SIGHUP, signal.SIGUSR1, signal.SIGUSR2]
)
def test_a_signal_to_all_processes_of_a_node_is_for_the_node(tmp_path: Path, number: signal.Signals) -> None:
    """As a terminal and most supervisors send it. A gateway that ended by itself would look like a crash."""
    with ProcessCluster(tmp_path, size=1, arguments=TWO) as cluster:
        processes = gateways(cluster, "n1")
        for process in processes:
            process.send_signal(number)
        assert psutil.wait_procs(processes, 0.3)[0] == []
        psutil.Process(cluster.pid("n1")).send_signal(number)
        assert cluster.terminate("n1", 2.0) == exit_codes.OK
        assert_gone(processes)


def test_garbage_ends_no_process(tmp_path: Path) -> None:
    with ProcessCluster(tmp_path, size=1, arguments=TWO) as cluster:
        processes = gateways(cluster, "n1")
        clients = cluster.endpoints * 4  # more connections, so that each gateway has some
        thrower = Thrower(clients, [cluster.peer_endpoints["n1"]], [cluster.watch_endpoints["n1"]], 7)
        try:
            for _ in range(THROWS):
                thrower.throw()
            with Client(cluster.endpoints, timeout_seconds=20) as client:
                client.put("/a", "1")
        finally:
            thrower.close()
        assert gateways(cluster, "n1") == processes


def test_clients_come_by_a_socket_file_as_well(tmp_path: Path) -> None:
    with (
        TemporaryDirectory() as short,  # a socket file's path has a hundred bytes
        ProcessCluster(tmp_path, size=1, arguments=TWO) as cluster,
    ):
        cluster.terminate("n1")
        cluster.client_endpoints["n1"] = f"ipc://{short}/client"
        for count in (1, 2):  # a killed node leaves the file, and the next one takes its place
            cluster.start("n1")
            cluster.wait_for_leader()
            with Client(cluster.endpoints, timeout_seconds=10) as client:
                client.put("/a", "1")
                assert client.get("/a").version == count
            cluster.kill("n1")
