"""`assent etcd` before a running cluster, for the load programs of etcd. Knows its command line only."""

from __future__ import annotations

import contextlib
import subprocess
import sys
import time
from collections.abc import Iterator

from bench.peers.etcd_cluster import put_once
from kvstore.testing.ports import free_ports
from tests.harness.process_cluster import ROOT, ClusterFailed, ProcessCluster

START_SECONDS = 30.0
STOP_SECONDS = 5.0


@contextlib.contextmanager
def front_of(cluster: ProcessCluster, *flags: str) -> Iterator[str]:
    """Yields its URL, once a put has succeeded there."""
    [port] = free_ports(1)
    words = ["etcd", f"--listen=127.0.0.1:{port}", f"--endpoints={','.join(cluster.endpoints)}", *flags]
    url = f"http://127.0.0.1:{port}"
    with (cluster.directory / "etcd.log").open("ab") as log:
        process = subprocess.Popen([sys.executable, "-m", "kvstore.cli", *words], cwd=ROOT, stderr=log)
    try:
        until = time.monotonic() + START_SECONDS
        while not put_once(url, b"/bench/served", b"", 5.0):
            if process.poll() is not None or time.monotonic() > until:
                raise ClusterFailed(f"`assent etcd` does not serve: see {log.name}")
            time.sleep(0.05)
        yield url
    finally:
        process.terminate()
        try:
            process.wait(STOP_SECONDS)
        except subprocess.TimeoutExpired:
            process.kill()
            process.wait()
