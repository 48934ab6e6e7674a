"""Measures what takes the processor time of a request: leader, followers and load, by thread.

`python -m bench.shares`. The result is in microseconds for each request. The system counts them for each
thread, so Python's thread and those of libzmq are told apart.
The latency of a single request shows how much of it is waiting.
"""

from __future__ import annotations

import argparse
import sys
from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path

import psutil

from bench.compare_with_peers import WORKLOADS, Workload
from bench.harness import data_directory, end_orderly
from bench.machine_description import machine
from kvstore.loadgen.generator import LoadSettings, run_load
from tests.harness.process_cluster import ProcessCluster

PYTHON, LIBZMQ = "Python", "libzmq"
LOAD_SECONDS = 120.0


def seconds_by_thread(process: psutil.Process) -> dict[str, float]:
    """Returns the seconds of Python's thread, and of libzmq's threads together."""
    found: dict[str, float] = defaultdict(float)
    for thread in process.threads():
        name = PYTHON if thread.id == process.pid else LIBZMQ
        found[name] += thread.user_time + thread.system_time
    return dict(found)


def used(before: Mapping[str, float], after: Mapping[str, float], operations: int) -> dict[str, float]:
    """Returns the difference in microseconds for each operation."""
    return {name: 1e6 * (after[name] - before.get(name, 0.0)) / operations for name in after}


def measure(cluster: ProcessCluster, work: Workload) -> tuple[float, dict[str, dict[str, float]]]:
    """Returns the median latency in ms, and by role the microseconds of each thread for an operation."""
    leader = cluster.wait_for_leader()
    watched = {name: psutil.Process(cluster.pid(name)) for name in cluster.names}
    assert work.kind != "mixed", "the shares of a mixed load would be nobody's"
    settings = LoadSettings(
        kind=work.kind,
        endpoints=[cluster.client_endpoints[leader]],
        connections=work.connections,
        in_flight=work.in_flight,
        value_bytes=work.value_bytes,
        total=work.total,
        timeout_seconds=LOAD_SECONDS,
    )
    load = psutil.Process()
    before = {name: seconds_by_thread(process) for name, process in watched.items()}
    load_before = sum(load.cpu_times()[:2])
    result = run_load(settings)
    # The load's threads have ended, so it has only a sum.
    of_load = 1e6 * (sum(load.cpu_times()[:2]) - load_before) / work.total
    shares = {
        name: used(before[name], seconds_by_thread(process), work.total) for name, process in watched.items()
    }
    followers = [shares[name] for name in cluster.names if name != leader]
    mean = {thread: sum(each[thread] for each in followers) / len(followers) for thread in (PYTHON, LIBZMQ)}
    return result.p50_ms, {"leader": shares[leader], "each follower": mean, "load": {"all threads": of_load}}


def main(arguments: Sequence[str]) -> int:
    parser = argparse.ArgumentParser(prog="python -m bench.shares")
    parser.add_argument("--only", default="", help="workloads whose name begins so, such as put or 'get 16'")
    parser.add_argument("--scale", type=float, default=1.0, help="more or fewer operations than usual")
    parser.add_argument("--directory", type=Path, help="where the data go while it runs (default: temporary)")
    chosen = parser.parse_args(arguments)
    end_orderly()
    with data_directory(chosen.directory) as directory, ProcessCluster(directory / "nodes") as cluster:
        print(f"{machine(directory)}\nmicroseconds of processor time a request")
        for work in WORKLOADS:
            if work.kind == "mixed" or not work.name.startswith(chosen.only):
                continue
            total = max(100, int(work.total * chosen.scale))
            work = replace(work, total=total)
            p50_ms, shares = measure(cluster, work)
            print(f"{work.name}, p50 {p50_ms:.2f} ms")
            for role, threads in shares.items():
                parts = ", ".join(f"{name} {spent:.1f}" for name, spent in sorted(threads.items()))
                print(f"  {role:14}{sum(threads.values()):8.1f}  ({parts})")
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
