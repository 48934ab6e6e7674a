"""Measures where the time of a lone put, a lone read or an event goes, part by part.

`python -m bench.timeline [--work put|get|leader-event|follower-event]`. Three real nodes note what they do
(`bench.timeline_node`), while one client makes one call after the other. For events it is the client of
`bench.watch_latency`, which pauses between its puts. The path leads over the follower that answered first.
Each figure is the median of one part, so their sum differs a little from the whole.
"""

from __future__ import annotations

import argparse
import json
import os
import sys
import time
from bisect import bisect_left
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import pairwise
from math import inf
from pathlib import Path
from statistics import median
from typing import TypeAlias

from bench.compare_with_peers import VALUE_BYTES
from bench.harness import data_directory, end_orderly
from bench.machine_description import machine
from bench.timeline_node import ANSWERS, DIRECTORY, PUBLISHES, SYNCED, TOLD, WOKE, WRITES
from bench.watch_latency import arrivals, watched
from kvstore.client import Client
from tests.harness.process_cluster import ProcessCluster

Notes: TypeAlias = Sequence[tuple[float, str]]
"""(seconds, what), in order of time."""
Span: TypeAlias = tuple[float, float, str]
"""When a call began and ended, and the node whose message ended it."""

WARM_UP_CALLS = 200


@dataclass(frozen=True)
class Work:
    parts: tuple[str, ...]
    is_stored: bool  # the followers write and sync
    last_note: str


_TO_THE_COMMIT = (
    "the call, and the hop to the leader",
    "leader: read, propose, send to the followers",
    "the hop to the first follower",
    "follower: read, check, append",
    "follower: write and sync",
    "follower: answer",
    "the hop to the leader, and the rest of its own sync",
)
_RETURN = "the hop to the client, and the return of the call"
_TO_THE_WATCHER = "the hop to the watcher"
WORKS = {
    "put": Work((*_TO_THE_COMMIT, "leader: commit, apply, answer", _RETURN), True, ANSWERS),
    "get": Work(
        (
            "the call, and the hop to the leader",
            "leader: read, ask a follower",
            "the hop to the follower",
            "follower: read, confirm",
            "the hop to the leader",
            "leader: look up, answer",
            _RETURN,
        ),
        False,
        ANSWERS,
    ),
    "leader-event": Work(
        (*_TO_THE_COMMIT, "leader: commit, apply, publish", _TO_THE_WATCHER), True, PUBLISHES
    ),
    "follower-event": Work(
        (
            *_TO_THE_COMMIT,
            "leader: commit, tell the followers",
            "the hop to the slower follower, and the rest of its own sync",
            "follower: apply, publish",
            _TO_THE_WATCHER,
        ),
        True,
        PUBLISHES,
    ),
}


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


def woke_before(notes: Notes, moment: float) -> float:
    """Returns when the turn began that was under way at `moment`."""
    earlier = (notes[place] for place in reversed(range(bisect_left(notes, (moment, "")))))
    return next(at for at, said in earlier if said == WOKE)


def way_over(follower: str, leader: str, notes: Mapping[str, Notes], begun: float, work: Work) -> list[float]:
    """Returns the moments of a call up to the follower's answer."""
    moments = [begun]
    on_follower = (WOKE, WRITES, SYNCED, TOLD + leader) if work.is_stored else (WOKE, TOLD + leader)
    for node, what in (
        (leader, WOKE),
        (leader, TOLD + follower),
        *((follower, each) for each in on_follower),
    ):
        moments.append(after(notes[node], moments[-1], what))
    return moments


def parts_of(span: Span, leader: str, notes: Mapping[str, Notes], work: Work) -> list[float] | None:
    """Returns the seconds of each part of the work, or None if notes of this call are missing."""
    begun, ended, last_node = span
    ways = [way_over(follower, leader, notes, begun, work) for follower in notes if follower != leader]
    moments = min(ways, key=lambda way: way[-1])
    sends = [(leader, TOLD + last_node)] if last_node != leader else []
    for node, what in (*sends, (last_node, work.last_note)):
        sent = after(notes[node], moments[-1], what)
        if sent > ended:
            return None
        # Not the next turn that begins: that one may hear the other follower, or of something else.
        moments += [max(moments[-1], woke_before(notes[node], sent)), sent]
    return [later - earlier for earlier, later in pairwise((*moments, ended))]


def calls(cluster: ProcessCluster, leader: str, work: str, count: int) -> Iterator[Span]:
    value = b"v" * VALUE_BYTES
    with Client(cluster.endpoints) as client:
        client.put("/timeline", value)
        for _ in range(count):
            begun = time.perf_counter()
            client.put("/timeline", value) if work == "put" else client.get("/timeline")
            yield begun, time.perf_counter(), leader


def events(cluster: ProcessCluster, leader: str, work: str, count: int) -> Iterator[Span]:
    with watched(cluster) as (_, putter, watchers):
        nodes = [leader] if work == "leader-event" else watchers.keys() - {leader}
        for begun, heard_at in arrivals(putter, watchers, count):
            ended, node = max((heard_at[node], node) for node in nodes)
            yield begun, ended, node


def measure(directory: Path, work: str, count: int) -> tuple[list[float], list[list[float]]]:
    """Returns the seconds of each call, and those of its parts where they are known."""
    directory.mkdir()
    os.environ[DIRECTORY] = str(directory)
    make = events if WORKS[work].last_note == PUBLISHES else calls
    with TimedCluster(directory / "nodes") as cluster:
        leader = cluster.wait_for_leader()
        spans = list(make(cluster, leader, work, WARM_UP_CALLS + count))[WARM_UP_CALLS:]
        pids = {name: cluster.pid(name) for name in cluster.names}
    notes = {
        name: [tuple(each) for each in json.loads((directory / f"{pid}.json").read_text())]
        for name, pid in pids.items()
    }
    parts = [parts_of(span, leader, notes, WORKS[work]) for span in spans]
    return [ended - begun for begun, ended, _ in spans], [each for each in parts if each is not None]


def main(arguments: Sequence[str]) -> int:
    parser = argparse.ArgumentParser(prog="python -m bench.timeline")
    parser.add_argument("--work", choices=WORKS, default="put")
    parser.add_argument("--calls", "--puts", type=int, default=3000)
    parser.add_argument("--directory", type=Path, help="where the data go while it runs (default: temporary)")
    chosen = parser.parse_args(arguments)
    end_orderly()
    with data_directory(chosen.directory) as directory:
        print(f"{machine(directory)}\n{chosen.work}, values of {VALUE_BYTES} bytes, median microseconds")
        whole, parts = measure(directory / "run", chosen.work, chosen.calls)
    if len(parts) < len(whole):
        print(f"{len(whole) - len(parts)} of {len(whole)} calls lack notes, and count for the whole only")
    if not parts:
        return 1
    for name, seconds in zip(WORKS[chosen.work].parts, zip(*parts, strict=True), strict=True):
        print(f"{1e6 * median(seconds):8.0f}  {name}")
    print(f"{1e6 * median(whole):8.0f}  the whole")
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
