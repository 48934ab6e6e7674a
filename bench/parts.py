"""Measures what leader and followers do for a put under load: microseconds, by part of the code.

`python -m bench.parts`. The system counts how much processor time a node takes for a put, as in
`bench.shares`. This time is shared out among the parts by how often each of them was running
(`bench.profiled_node`). `--functions 20` also shows the most expensive functions.

A part is a set of files. It includes the time of Python, msgpack, libzmq and the system when these files
call them.
"""

from __future__ import annotations

import argparse
import json
import os
import sys
from collections import Counter
from collections.abc import Mapping, Sequence
from pathlib import Path
from statistics import mean

from bench.compare_with_peers import WARM_UP, Workload
from bench.harness import data_directory, end_orderly
from bench.machine_description import machine
from bench.process_cluster import ProcessCluster
from bench.profiled_node import BEGIN, DIRECTORY, END
from bench.shares import PYTHON, measure

PUTS = 200_000
# A function belongs to the first part that has its file. An entry is a file, or the beginning of paths.
PARTS = {
    "wait for sockets, read and write them": ("actors/zeromq_transport", "actors/sockets"),
    "encode and decode messages": (
        "actors/codec", "actors/untrusted_decoding", "actors/frame_header", "raft/message_tags",
        "raft/core/entries",
    ),
    "the loop, and the way from actor to actor": ("actors/",),
    "take snapshots": (
        "kvstore/state_machine/snapshot_format", "kvstore/store/frozen_view", "raft/disk/snapshot_files",
        "raft/applier/snapshots", "raft/core/snapshot", "raft/replication/snapshot",
    ),
    "write to the log, and sync it": ("raft/disk/",),
    "apply to the store": (
        "raft/applier/", "kvstore/node/store_applier", "kvstore/state_machine/", "kvstore/store/",
    ),
    "look for garbage": ("kvstore/node/memory_tuning",),
    "tell watchers": ("kvstore/watch/",),
    "read requests, and answer them": ("kvstore/",),
    "the core of Raft, and its actor": ("raft/",),
}  # fmt: skip


class SampledCluster(ProcessCluster):
    def module_of(self, name: str) -> str:
        return "bench.profiled_node"


def part_of(function: str) -> str:
    parts = (part for part, files in PARTS.items() if function.startswith(files))
    return next(parts, "Python's own library")


def microseconds(counts: Mapping[str, int], whole: float) -> dict[str, float]:
    """Divides the time that a node takes for a put among its functions."""
    total = sum(counts.values())
    return {function: whole * count / total for function, count in counts.items()}


def by_part(functions: Mapping[str, float]) -> Counter[str]:
    found: Counter[str] = Counter()
    for function, spent in functions.items():
        found[part_of(function)] += spent  # type: ignore[assignment]  # counters take fractions, too
    return found


def run(directory: Path, puts: int) -> dict[str, dict[str, float]]:
    """Returns the microseconds of each function for a put, by role. Followers have their mean."""
    directory.mkdir()
    os.environ[DIRECTORY] = str(directory)
    with SampledCluster(directory / "nodes") as cluster:
        measure(cluster, WARM_UP)
        pids = {name: cluster.pid(name) for name in cluster.names}
        for pid in pids.values():
            os.kill(pid, BEGIN)
        _, shares = measure(cluster, Workload("put", 16, 16, puts))
        leader = cluster.wait_for_leader()
        for pid in pids.values():
            os.kill(pid, END)
    counts = {name: json.loads((directory / f"{pid}.json").read_text()) for name, pid in pids.items()}
    followers = [
        microseconds(each, shares["each follower"][PYTHON]) for name, each in counts.items() if name != leader
    ]
    functions = {function for each in followers for function in each}
    return {
        "leader": microseconds(counts[leader], shares["leader"][PYTHON]),
        "follower": {function: mean(each.get(function, 0.0) for each in followers) for function in functions},
    }


def main(arguments: Sequence[str]) -> int:
    parser = argparse.ArgumentParser(prog="python -m bench.parts")
    parser.add_argument("--puts", type=int, default=PUTS)
    parser.add_argument(
        "--functions", type=int, default=0, help="also show this many of the most expensive ones"
    )
    parser.add_argument("--directory", type=Path, help="where the data go while it runs (default: temporary)")
    chosen = parser.parse_args(arguments)
    end_orderly()
    with data_directory(chosen.directory) as directory:
        print(f"{machine(directory)}\nputs 16x16: microseconds of the node's own thread for each")
        roles = run(directory / "run", chosen.puts)
    parts = {role: by_part(functions) for role, functions in roles.items()}
    print(f"{'leader':>8} {'follower':>8}")
    for part in sorted(PARTS, key=lambda part: -parts["leader"][part]):
        print(f"{parts['leader'][part]:8.1f} {parts['follower'][part]:8.1f}  {part}")
    print(f"{sum(parts['leader'].values()):8.1f} {sum(parts['follower'].values()):8.1f}  together")
    for role, functions in roles.items():
        for function, spent in Counter(functions).most_common(chosen.functions):
            print(f"{spent:8.2f}  {role}  {function}")
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
