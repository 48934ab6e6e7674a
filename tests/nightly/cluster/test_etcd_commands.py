"""`assent import --from-etcd` beside a real etcd, and the port for clients of etcd with TLS, by etcdctl."""

import asyncio
import os
import shutil
import subprocess
import sys
import time
from pathlib import Path

import pytest

from bench.peers.etcd_cluster import EtcdCluster, call, encoded, find_etcd
from kvstore.client import Client
from kvstore.testing.ports import free_ports
from tests.harness.process_cluster import ROOT, ProcessCluster
from tests.system.etcd.dialogue import PATIENCE
from tests.unit.kvstore.etcd.real_server import AUTHORITY, CERTIFICATES, name_of, trusting

WAIT_SECONDS = 30.0


def run(*words: str) -> str:
    done = subprocess.run(words, cwd=ROOT, capture_output=True, text=True, timeout=WAIT_SECONDS)
    assert done.returncode == 0, done.stderr
    return done.stdout


@pytest.fixture
def binary() -> Path:
    found = find_etcd()
    assert found is not None, "it comes with the packages for tests"
    return found


def test_a_real_etcd_is_taken_over_by_one_command(binary: Path, tmp_path: Path) -> None:
    with (
        EtcdCluster(binary, tmp_path / "etcd", size=1) as etcd,
        ProcessCluster(tmp_path / "nodes", 1) as ours,
    ):
        etcd.wait_for_leader(WAIT_SECONDS)
        [url] = etcd.urls.values()
        call(url, "lease/grant", {"ID": 77, "TTL": 600})
        for number in range(5):
            call(url, "kv/put", {"key": encoded(b"/a"), "value": encoded(b"%d" % number)})
        call(url, "kv/put", {"key": encoded(b"/leased"), "value": encoded(b"x"), "lease": 77})
        endpoints = ",".join(ours.endpoints)
        with Client(endpoints) as client:
            client.put("/own", "1")
            command = sys.executable, "-m", "kvstore.cli", "import", f"--endpoints={endpoints}"
            told = run(*command, "--from-etcd", url, "--replace")
            assert told.startswith("took over 2 keys and 1 lease: 3 keys changed here"), told
            assert [(item.key, item.value, item.lease) for item in client.prefix("/").items] == [
                (b"/a", b"4", 0),
                (b"/leased", b"x", 77),
            ]
            assert client.put("/a", "5").revision > 7  # that of etcd


def test_a_node_serves_clients_of_etcd_with_tls_and_takes_up_renewed_files(
    binary: Path, tmp_path: Path
) -> None:
    files = {name: tmp_path / name for name in ("server.pem", "server.key")}
    for name, file in files.items():
        shutil.copy(CERTIFICATES / name, file)
    [port] = free_ports(1)
    arguments = [f"--etcd=127.0.0.1:{port}", f"--etcd-tls-client-ca={AUTHORITY}"]
    arguments += [f"--etcd-tls-cert={files['server.pem']}", f"--etcd-tls-key={files['server.key']}"]
    own = [f"--cert={CERTIFICATES / 'client.pem'}", f"--key={CERTIFICATES / 'client.key'}"]

    def etcdctl(*words: str) -> subprocess.CompletedProcess[str]:
        command = [str(binary.with_name("etcdctl")), f"--endpoints=https://127.0.0.1:{port}"]
        return subprocess.run(
            [*command, f"--cacert={AUTHORITY}", "--command-timeout=2s", *words],
            env={**os.environ, "ETCDCTL_API": "3"}, capture_output=True, text=True, timeout=WAIT_SECONDS,
        )  # fmt: skip

    with ProcessCluster(tmp_path / "nodes", 1, arguments=arguments):
        until = time.monotonic() + WAIT_SECONDS
        while (done := etcdctl(*own, "put", "/a", "1")).returncode:
            assert time.monotonic() < until, done.stderr
        assert done.stdout == "OK\n"
        assert etcdctl("get", "/a").returncode, "it has no certificate"
        for name, file in files.items():
            shutil.copy(CERTIFICATES / name.replace("server", "renewed"), file)
        while asyncio.run(name_of(port, trusting("client"))) != "renewed":
            assert time.monotonic() < until
            time.sleep(0.1)
        assert etcdctl(*own, *PATIENCE, "get", "/a").stdout == "/a\n1\n"
