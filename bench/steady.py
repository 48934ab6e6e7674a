"""Runs full load without any fault, and counts elections. There must be none.

`python -m bench.steady --seconds 300`. A new term under load means that a leader was too busy to be heard,
or a follower too busy to listen. The memory of the nodes before and after is shown, too. The exit code is 1
after any election or failed put.
"""

import argparse
import sys
import time
from collections.abc import Sequence
from pathlib import Path

from bench.harness import data_directory, end_orderly, say
from bench.machine_description import machine
from kvstore.loadgen.generator import LoadResult, LoadSettings, run_load
from tests.harness.process_cluster import ProcessCluster

SECONDS = 300.0
CHUNK_OPERATIONS = 100_000  # of one load. The terms are checked between two loads
LOAD_SECONDS = 120.0


def main(arguments: Sequence[str]) -> int:
    parser = argparse.ArgumentParser(prog="python -m bench.steady")
    parser.add_argument("--seconds", type=float, default=SECONDS)
    parser.add_argument("--connections", type=int, default=16)
    parser.add_argument("--in-flight", type=int, default=16)
    parser.add_argument("--value-size", type=int, default=256)
    parser.add_argument(
        "--directory", type=Path, help="where the nodes' data go while it runs (default: temporary)"
    )
    chosen = parser.parse_args(arguments)
    end_orderly()
    with data_directory(chosen.directory) as directory, ProcessCluster(directory / "nodes") as cluster:
        facts = machine(directory)
        before = max(cluster.terms().values())
        memory_before = [cluster.resident_bytes(name) for name in cluster.names]
        loads: list[LoadResult] = []
        deadline = time.monotonic() + chosen.seconds
        while time.monotonic() < deadline:
            last = run_load(_settings(cluster.endpoints, chosen))
            loads.append(last)
            elections = max(cluster.terms().values(), default=before) - before
            say(f"{last.ops_per_second:.0f} puts/s, p99 {last.p99_ms:.1f} ms, elections so far {elections}")
        cluster.wait_for_leader()
        elections = max(cluster.terms().values()) - before
        memory_after = [cluster.resident_bytes(name) for name in cluster.names]
    puts, errors = sum(load.completed for load in loads), sum(load.errors for load in loads)
    rate = puts / sum(load.seconds for load in loads)
    print(
        f"{facts}\n{chosen.seconds:.0f} s of puts, {chosen.connections}x{chosen.in_flight}: "
        f"{elections} elections, {puts:,} puts at {rate:,.0f}/s, {errors} errors, "
        f"slowest {max(load.max_ms for load in loads):.0f} ms, "
        f"memory of the nodes {_mib(memory_before)} before, "
        f"{_mib(memory_after)} after"
    )
    return int(bool(elections or errors))


def _settings(endpoints: list[str], chosen: argparse.Namespace) -> LoadSettings:
    return LoadSettings(
        kind="put",
        endpoints=endpoints,
        connections=chosen.connections,
        in_flight=chosen.in_flight,
        value_bytes=chosen.value_size,
        total=CHUNK_OPERATIONS,
        timeout_seconds=LOAD_SECONDS,
    )


def _mib(sizes: Sequence[int]) -> str:
    return " ".join(f"{size / 2**20:.0f}" for size in sizes) + " MiB"


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
