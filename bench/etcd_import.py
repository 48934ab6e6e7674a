"""Times the last run of an import from a real etcd in which each key has a lease of its own.

Run as `python -m bench.etcd_import ETCD [ASSENT ...]`. Each ASSENT is the command of a release. They take
turns, each with a new node of its own release, and all import the same etcd.
"""

import argparse
import statistics
import subprocess
import sys
import time
from pathlib import Path
from tempfile import TemporaryDirectory

from bench.peers.etcd_cluster import EtcdCluster
from kvstore.client import Client
from kvstore.move.etcd_access import Access
from kvstore.move.etcd_gateway import Gateway
from kvstore.move.etcd_side import EtcdSide
from kvstore.move.mirror import Put, requests_of
from kvstore.testing.ports import free_ports

WAIT_SECONDS = 600
TTL_SECONDS = 3600  # so that no lease ends while the releases take turns


def fill(url: str, count: int) -> None:
    etcd, leases = EtcdSide(Gateway(url, Access(), WAIT_SECONDS)), range(10**12, 10**12 + count)
    etcd.grant(dict.fromkeys(leases, TTL_SECONDS))
    etcd.write(
        list(requests_of((Put(b"/services/%d" % lease, b"up", lease) for lease in leases), lambda _: 0))
    )


def last_run_seconds(assent: str, url: str, count: int) -> float:
    peer, endpoint, watch = (f"tcp://127.0.0.1:{port}" for port in free_ports(3))
    importing = [assent, f"--endpoints={endpoint}", "import", f"--from-etcd={url}"]
    with TemporaryDirectory() as directory:
        serving = [assent, "node", "--name=n1", f"--data-dir={directory}", f"--cluster=n1={peer}"]
        serving += [f"--client={endpoint}", f"--watch={watch}"]
        with subprocess.Popen(serving, stderr=subprocess.DEVNULL) as node, Client(endpoint) as client:
            try:
                client.get("/", timeout_seconds=WAIT_SECONDS)
                subprocess.run([*importing, "--prepare"], check=True, capture_output=True)
                began = time.monotonic()
                subprocess.run([*importing, "--replace"], check=True, capture_output=True)
                seconds = time.monotonic() - began
                arrived = {item.lease for item in client.prefix("/services/").items}
                assert len(arrived) == count, f"{len(arrived)} of {count} leases have arrived"
            finally:
                node.terminate()
    return seconds


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m bench.etcd_import", description=__doc__)
    parser.add_argument("etcd", type=Path)
    parser.add_argument("assent", nargs="*", default=[str(Path(sys.executable).with_name("assent"))])
    parser.add_argument("--leases", type=int, default=5000)
    parser.add_argument("--rounds", type=int, default=3)
    options = parser.parse_args()
    times: dict[str, list[float]] = {assent: [] for assent in options.assent}
    with TemporaryDirectory() as directory, EtcdCluster(options.etcd, Path(directory), 1) as etcd:
        fill(etcd.urls["e1"], options.leases)
        for _ in range(options.rounds):
            for assent, seconds in times.items():
                seconds.append(last_run_seconds(assent, etcd.urls["e1"], options.leases))
    for assent, seconds in times.items():
        each = ", ".join(f"{one:.2f}" for one in seconds)
        print(f"{assent}: the median is {statistics.median(seconds):.2f} s, of {each}")


if __name__ == "__main__":
    main()
