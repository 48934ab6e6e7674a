"""Measures where the time of a lone put goes, part by part, from the client's call to its answer.

`python -m bench.timeline`. Three real nodes note what they do (`bench.timeline_node`), while one client makes
one put after the other. The path leads over the follower that answered first. Each figure is the median of
one part, so their sum differs a little from the whole.
"""

from __future__ import annotations

import argparse
import json
import os
import sys
import time
from bisect import bisect_left
from collections.abc import Mapping, Sequence
from itertools import pairwise
from math import inf
from pathlib import Path
from statistics import median
from typing import TypeAlias

from bench.compare_with_peers import VALUE_BYTES
from bench.harness import data_directory, end_orderly
from bench.machine_description import machine
from bench.process_cluster import ProcessCluster
from bench.timeline_node import ANSWERS, DIRECTORY, SYNCED, TOLD, WOKE, WRITES
from kvstore.client import Client

Notes: TypeAlias = Sequence[tuple[float, str]]
"""(seconds, what), in order of time."""

PARTS = (
    "the call, and the hop to the leader",
    "leader: read, propose, send to the followers",
    "the hop to the first follower",
    "follower: read, check, append",
    "follower: write and sync",
    "follower: answer",
    "the hop to the leader, and the rest of its own sync",
    "leader: commit, apply, answer",
    "the hop to the client, and the return of the call",
)
WARM_UP_PUTS = 200


class TimedCluster(ProcessCluster):
    def module_of(self, name: str) -> str:
        return "bench.timeline_node"


def after(notes: Notes, moment: float, what: str) -> float:
    """Returns the time of the first such note from `moment` on."""
    for place in range(bisect_left(notes, (moment, "")), len(notes)):
        at, said = notes[place]
        if said == what:
            return at
    return inf


def way_over(follower: str, leader: str, notes: Mapping[str, Notes], begun: float) -> list[float]:
    """Returns the moments of a put up to the follower's answer."""
    moments = [begun]
    steps = (
        (leader, WOKE),
        (leader, TOLD + follower),
        *((follower, what) for what in (WOKE, WRITES, SYNCED)),
    )
    for node, what in (*steps, (follower, TOLD + leader)):
        moments.append(after(notes[node], moments[-1], what))
    return moments


def parts_of(begun: float, ended: float, leader: str, notes: Mapping[str, Notes]) -> list[float] | None:
    """Returns the seconds of each of PARTS, or None if notes of this put are missing."""
    ways = [way_over(follower, leader, notes, begun) for follower in notes if follower != leader]
    moments = min(ways, key=lambda way: way[-1])
    answered = after(notes[leader], moments[-1], ANSWERS)
    if answered > ended:
        return None
    # The turn that answers is the last that began before: one in between may have heard the other follower.
    place = bisect_left(notes[leader], (answered, ""))
    woke = next(at for at, said in reversed(notes[leader][:place]) if said == WOKE)
    moments += [woke, answered, ended]
    return [later - earlier for earlier, later in pairwise(moments)]


def measure(directory: Path, puts: int) -> tuple[list[float], list[list[float]]]:
    """Returns the seconds of each put, and those of its parts where they are known."""
    directory.mkdir()
    os.environ[DIRECTORY] = str(directory)
    with TimedCluster(directory / "nodes") as cluster, Client(cluster.endpoints) as client:
        leader = cluster.wait_for_leader()
        spans = []
        for number in range(WARM_UP_PUTS + puts):
            begun = time.perf_counter()
            client.put(f"/timeline/{number % 1000}", b"v" * VALUE_BYTES)
            spans.append((begun, time.perf_counter()))
        pids = {name: cluster.pid(name) for name in cluster.names}
    notes = {
        name: [tuple(each) for each in json.loads((directory / f"{pid}.json").read_text())]
        for name, pid in pids.items()
    }
    del spans[:WARM_UP_PUTS]
    parts = [parts_of(begun, ended, leader, notes) for begun, ended in spans]
    return [ended - begun for begun, ended in spans], [each for each in parts if each is not None]


def main(arguments: Sequence[str]) -> int:
    parser = argparse.ArgumentParser(prog="python -m bench.timeline")
    parser.add_argument("--puts", type=int, default=3000)
    parser.add_argument("--directory", type=Path, help="where the data go while it runs (default: temporary)")
    chosen = parser.parse_args(arguments)
    end_orderly()
    with data_directory(chosen.directory) as directory:
        print(f"{machine(directory)}\nlone puts of {VALUE_BYTES} bytes, median microseconds")
        whole, parts = measure(directory / "run", chosen.puts)
    for name, seconds in zip(PARTS, zip(*parts, strict=True), strict=True):
        print(f"{1e6 * median(seconds):8.0f}  {name}")
    print(f"{1e6 * median(whole):8.0f}  the whole")
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
