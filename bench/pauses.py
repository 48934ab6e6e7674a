"""Measures the longest garbage collection of a loaded node, which may take at most 20 ms.

`python -m bench.pauses`. Three nodes record their collections (`bench.gc_timing_node`). They are filled
with a million keys, which are then overwritten as fast as possible. A node does nothing else while it
collects. The collection at the start, before a node serves, does not count.

Processor time is judged, because three nodes and their load share the cores, and a collection may have to
wait for one. The exit code is 1 if a collection took longer.
"""

from __future__ import annotations

import argparse
import json
import os
import sys
from collections.abc import Sequence
from pathlib import Path
from statistics import median
from typing import TypeAlias

from bench.fill_with_keys import fill, puts
from bench.gc_timing_node import DIRECTORY
from bench.harness import LATEST, Row, data_directory, end_orderly, exit_code, row, write_rows
from bench.machine_description import machine
from tests.harness.process_cluster import ProcessCluster

KEYS = 1_000_000
PUTS = 500_000
VALUE_BYTES = 100
LIMIT_MILLISECONDS = 20.0

Collections: TypeAlias = list[tuple[int, float, float]]
"""(generation, seconds, seconds of processor time), in order of time."""


class CollectingCluster(ProcessCluster):
    def module_of(self, name: str) -> str:
        return "bench.gc_timing_node"


def measure(directory: Path, chosen: argparse.Namespace) -> list[Collections]:
    """Returns the collections of each node after its start."""
    directory.mkdir()
    os.environ[DIRECTORY] = str(directory)
    with CollectingCluster(directory / "nodes") as cluster:
        fill(cluster.endpoints, chosen.keys, chosen.value_size)
        puts(cluster.endpoints, total=chosen.puts, keys=chosen.keys, value_bytes=chosen.value_size)
        pids = [cluster.pid(name) for name in cluster.names]
    noted = [json.loads((directory / f"{pid}.json").read_text()) for pid in pids]
    return [after_start(collections) for collections in noted]


def after_start(collections: Collections) -> Collections:
    """Drops all collections up to the one that a node runs once it has read its disk."""
    whole = [place for place, (generation, *_) in enumerate(collections) if generation == 2]
    return collections[whole[0] + 1 :]


def said(collections: Collections) -> str:
    passed, worked = ([1e3 * each[place] for each in collections] for place in (1, 2))
    return (
        f"median {median(worked):.2f} ms, longest {max(worked):.1f} ms of processor time; "
        f"by the clock {median(passed):.2f} and {max(passed):.1f} ms"
    )


def main(arguments: Sequence[str]) -> int:
    parser = argparse.ArgumentParser(prog="python -m bench.pauses")
    parser.add_argument("--keys", type=int, default=KEYS)
    parser.add_argument("--puts", type=int, default=PUTS, help="over those keys, after they were written")
    parser.add_argument("--value-size", type=int, default=VALUE_BYTES)
    parser.add_argument("--directory", type=Path, help="where the data go while it runs (default: temporary)")
    parser.add_argument("--output", type=Path, default=LATEST, help="rows as JSON")
    chosen = parser.parse_args(arguments)
    end_orderly()
    with data_directory(chosen.directory) as directory:
        print(f"{machine(directory)}\n{chosen.keys:,} keys written, then {chosen.puts:,} puts over them")
        nodes = measure(directory / "run", chosen)
    collections = [each for node in nodes for each in node]
    for generation in range(3):
        taken = [each for each in collections if each[0] == generation]
        if taken:
            print(f"generation {generation}: {len(taken):6,} times, {said(taken)}")
    longest = 1e3 * max(worked for _, _, worked in collections)
    rows: list[Row] = [row("longest collection of garbage", longest, "ms", limit=LIMIT_MILLISECONDS)]
    write_rows(rows, chosen.output)
    print(f"longest {longest:.1f} ms  {rows[0].goal}")
    return exit_code(rows)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
