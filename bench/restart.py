"""Measures memory and processor time of a restart after `kill -9`, also of a store that was often rewritten.

One node with default settings gets values of 30 bytes in transactions of 100. It is killed at once after the
last one. Needs Linux.
"""

import argparse
import os
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from kvstore.client import Client, Operation
from tests.harness.process_cluster import ProcessCluster

TOGETHER = 100
WAIT_SECONDS = 600


def peak_mib(pid: int) -> int:
    return int(Path(f"/proc/{pid}/status").read_text().split("VmHWM:")[1].split()[0]) >> 10


def write(cluster: ProcessCluster, keys: int) -> None:
    value = os.urandom(30)
    with Client(cluster.endpoints, timeout_seconds=WAIT_SECONDS) as client, ThreadPoolExecutor(8) as pool:

        def put(start: int) -> None:
            numbers = range(start, start + TOGETHER)
            client.txn().then(*(Operation.put(b"/app/%012d" % each, value) for each in numbers)).commit()

        list(pool.map(put, range(0, keys, TOGETHER)))


def restart(cluster: ProcessCluster) -> str:
    served_mib = peak_mib(cluster.pid("n1"))
    cluster.kill("n1")
    cluster.start("n1")
    with Client(cluster.endpoints, timeout_seconds=WAIT_SECONDS) as client:
        client.get("/app")
    return f"{served_mib} | {peak_mib(cluster.pid('n1'))} | {cluster.cpu_seconds('n1'):.1f}"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--keys", type=int, nargs="+", default=[100_000, 1_000_000])
    parser.add_argument("--rewrites", type=int, default=10)
    options = parser.parse_args()
    print("| keys | rewrites | serving, MiB | restart, MiB | restart, processor s |")
    for keys in options.keys:
        with tempfile.TemporaryDirectory() as directory, ProcessCluster(Path(directory), 1) as cluster:
            for rewrites in 0, options.rewrites:
                for _ in range(max(1, rewrites)):
                    write(cluster, keys)
                print(f"| {keys} | {rewrites} | {restart(cluster)} |", flush=True)


if __name__ == "__main__":
    main()
