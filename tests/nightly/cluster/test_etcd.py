"""Clients of etcd at a real node: the processes that serve them are started, replaced and ended."""

import json
import shutil
import socket
import subprocess
import sys
from contextlib import closing
from functools import partial
from http.client import HTTPConnection
from pathlib import Path

import psutil

from bench.peers.etcd_cluster import put_once
from kvstore.cli import exit_codes
from kvstore.testing.ports import free_ports
from tests.harness.process_cluster import ProcessCluster
from tests.harness.waiting import wait_for
from tests.system.cluster.backup_commands import restore, save

WAIT_SECONDS = 30.0


def test_the_process_beside_a_node_is_replaced_and_ends_with_it(tmp_path: Path) -> None:
    [port] = free_ports(1)
    with ProcessCluster(tmp_path, size=1, arguments=["--etcd", f"127.0.0.1:{port}"]) as cluster:
        serves = partial(put_once, f"http://127.0.0.1:{port}", b"a", b"1", 5.0)
        wait_for(serves)
        status = cluster.status("n1")
        assert status is not None and status["etcd"] == f"http://127.0.0.1:{port}"
        [first] = psutil.Process(cluster.pid("n1")).children()
        first.kill()
        wait_for(serves)
        [second] = psutil.Process(cluster.pid("n1")).children()
        cluster.kill("n1")
        wait_for(lambda: not second.is_running())

        with socket.create_server(("127.0.0.1", port)):
            cluster.start("n1")
            wait_for(lambda: f"port {port} of 127.0.0.1 is taken" in cluster.log("n1").read_text())
            assert cluster.wait_for_leader() == "n1"
        assert cluster.terminate("n1") == exit_codes.OK


def test_several_processes_share_a_port_and_end_at_a_signal(tmp_path: Path) -> None:
    [port] = free_ports(1)
    with ProcessCluster(tmp_path, size=1) as cluster:
        words = ["etcd", "--processes=2", f"--listen=127.0.0.1:{port}", f"--endpoints={cluster.endpoints[0]}"]
        command = [sys.executable, "-m", "kvstore.cli", *words]
        with subprocess.Popen(command, stderr=subprocess.DEVNULL) as process:
            try:
                serves = partial(put_once, f"http://127.0.0.1:{port}", b"a", b"1", 5.0)
                wait_for(serves)
                workers = psutil.Process(process.pid).children()
                assert len(workers) == 2
                workers[0].kill()
                wait_for(lambda: len(set(psutil.Process(process.pid).children()) - {workers[0]}) == 2)
                wait_for(serves)
                workers = psutil.Process(process.pid).children()
                process.terminate()
                assert process.wait(WAIT_SECONDS) == exit_codes.OK
                assert not any(worker.is_running() for worker in workers)
            finally:
                process.kill()


def test_a_proxy_that_outlives_its_cluster_serves_the_restored_one_unless_that_is_behind(
    tmp_path: Path,
) -> None:
    """The second restore of one file has the id of the first one, and an earlier term."""
    [port] = free_ports(1)
    file, cluster = tmp_path / "file", ProcessCluster(tmp_path, size=1)
    url = f"http://127.0.0.1:{port}"
    serves = partial(put_once, url, b"b", b"1", 5.0)

    def replace_cluster(*flags: str) -> None:
        cluster.stop()
        shutil.rmtree(cluster.data_directory("n1"))
        restore(file, cluster, "n1", *flags)
        cluster.start("n1")

    words = ["etcd", f"--listen=127.0.0.1:{port}", f"--endpoints={cluster.endpoints[0]}"]
    with (
        cluster,
        subprocess.Popen([sys.executable, "-m", "kvstore.cli", *words], stderr=subprocess.PIPE) as proxy,
    ):
        try:
            wait_for(serves)
            save(cluster, file)
            for _ in range(2):
                cluster.restart("n1")
                wait_for(serves)
                watching = HTTPConnection("127.0.0.1", port, timeout=WAIT_SECONDS)
                with closing(watching):
                    watching.request("POST", "/v3/watch", json.dumps({"create_request": {"key": "YQ=="}}))
                    lines = watching.getresponse()
                    seen = int(json.loads(lines.readline())["result"]["header"]["revision"])
                    replace_cluster()
                    ended = json.loads(lines.readline())["result"]
                    assert ended["canceled"] and int(ended["compact_revision"]) > seen
                wait_for(serves)
            replace_cluster("--keep-revisions")
            said = proxy.communicate(timeout=WAIT_SECONDS)[1].decode()
            assert proxy.returncode != exit_codes.OK and said.count("event=cluster_replaced") == 3
        finally:
            proxy.kill()


def test_a_proxy_ends_if_its_cluster_was_wiped(tmp_path):
    (port,) = free_ports(1)
    with ProcessCluster(tmp_path, size=1) as cluster:
        words = ["etcd", f"--listen=127.0.0.1:{port}", f"--endpoints={cluster.endpoints[0]}"]
        with subprocess.Popen([sys.executable, "-m", "kvstore.cli", *words], stderr=subprocess.PIPE) as proxy:
            try:
                for _ in range(5):
                    wait_for(partial(put_once, f"http://127.0.0.1:{port}", b"b", b"1", 5.0))
                cluster.stop()
                shutil.rmtree(cluster.data_directory("n1"))
                cluster.start("n1")
                said = proxy.communicate(timeout=WAIT_SECONDS)[1].decode()
                assert proxy.returncode != exit_codes.OK and "which clients have seen" in said
            finally:
                proxy.kill()


def test_a_proxy_ends_if_a_second_fixed_raise_keeps_the_id_and_lowers_the_revision(tmp_path):
    (port,) = free_ports(1)
    file, cluster = tmp_path / "file", ProcessCluster(tmp_path, size=1)

    def replace_cluster() -> None:
        cluster.stop()
        shutil.rmtree(cluster.data_directory("n1"))
        restore(file, cluster, "n1", "--bump-revision=1000000")
        cluster.start("n1")

    words = ["etcd", f"--listen=127.0.0.1:{port}", f"--endpoints={cluster.endpoints[0]}"]
    with cluster:
        save(cluster, file)
        replace_cluster()
        with subprocess.Popen([sys.executable, "-m", "kvstore.cli", *words], stderr=subprocess.PIPE) as proxy:
            try:
                for _ in range(20):
                    wait_for(partial(put_once, f"http://127.0.0.1:{port}", b"b", b"1", 5.0))
                replace_cluster()
                said = proxy.communicate(timeout=WAIT_SECONDS)[1].decode()
                assert proxy.returncode != exit_codes.OK and "which clients have seen" in said
            finally:
                proxy.kill()
