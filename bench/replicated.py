"""Measures a Replicated class in three processes, and PySyncObj beside it if that is installed.

`python -m bench.replicated`. Threads of one process set keys of a dictionary to 100 bytes, and each waits for
its answer. The products take turns, and the figures are medians. PySyncObj never syncs its journal, so here
it does before it sends. Of its two fastest settings, the better one counts.

`--state` measures the class alone: the processor time of a command as the state grows, and the elections
while 200 MB are saved and sent to a replica that was away.

`--pauses` measures how long calls wait for snapshots and comparisons, with and without `forks`. One of the 64
callers notes each wait of over 0.1 s. Halfway through a run with `forks`, the leader is asked for a snapshot.
"""

from __future__ import annotations

import argparse
import logging
import multiprocessing
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from datetime import UTC, datetime
from decimal import Decimal
from functools import partial
from importlib import import_module
from importlib.util import find_spec
from itertools import pairwise, product
from pathlib import Path
from statistics import median
from typing import Any

from bench.harness import data_directory, end_orderly
from kvstore.testing.ports import free_ports
from raft import ReplicaSettings, Replicated, command, query, replicate

RIVALS: dict[str, dict[str, object]] = {
    "unbatched": {"appendEntriesUseBatch": False},
    "2 ms": {"appendEntriesPeriod": 0.002, "autoTickPeriod": 0.001},
}
WAIT_SECONDS = 60.0
PAUSE_SECONDS = 0.1


@dataclass
class Hold:
    id: int
    user: str
    seats: list[str]
    until: datetime
    price: Decimal


class Table(Replicated):
    def __init__(self) -> None:
        self.items: dict[int, str] = {}
        self.holds: dict[int, Hold] = {}

    @command
    def put(self, key: int, value: str) -> None:
        self.items[key] = value

    @command
    def grow(self, count: int) -> int:
        self.items.update({key: f"{key:0100}" for key in range(len(self.items), len(self.items) + count)})
        return len(self.items)

    @command
    def hold(self, count: int) -> int:
        for key in range(len(self.holds), len(self.holds) + count):
            self.holds[key] = Hold(
                key, f"u{key}", [f"s{key}"], datetime.fromtimestamp(key, UTC), Decimal(key)
            )
        return len(self.holds)

    @query
    def size(self) -> int:
        return len(self.items)


_functions: dict[str, Callable[..., Any]] = {}  # of the replica in this process


def _start_assent(ports: list[int], own: int, path: Path, *, forks: bool = False) -> None:
    members = {f"n{port}": f"tcp://127.0.0.1:{port}" for port in ports}
    settings = ReplicaSettings(forks=forks)
    table = replicate(
        Table(), f"n{own}", members=members, storage=path, timeout_seconds=WAIT_SECONDS, settings=settings
    )
    replica = table.replica
    _functions.update(put=table.put, grow=table.grow, size=table.size, stop=replica.stop)
    _functions.update(leads=lambda: replica.is_leader, term=lambda: replica.term)
    _functions.update(snapshot=lambda: replica.wait_for(replica.take_snapshot()))
    _functions.update(hold=table.hold, begin_snapshot=replica.take_snapshot)
    _functions.update(start=partial(_start_assent, ports, own, path))


def _start_rival(kind: str, ports: list[int], own: int, path: Path) -> None:
    rival = import_module("pysyncobj")
    logging.getLogger("pysyncobj").setLevel(logging.CRITICAL + 1)

    class Syncing(rival.transport.TCPTransport):  # type: ignore[name-defined,misc]
        synced = None

        def send(self, node: object, message: object) -> object:
            journal = self._syncObj._SyncObj__raftLog
            if journal[-1] is not self.synced:
                self.synced = journal[-1]
                journal.flush()
            return super().send(node, message)

    table = import_module("pysyncobj.batteries").ReplDict()
    files = {"journalFile": f"{path}.journal", "fullDumpFile": f"{path}.dump"}
    settings = rival.SyncObjConf(connectionRetryTime=0.2, **files, **RIVALS[kind])
    others = [f"127.0.0.1:{port}" for port in ports if port != own]
    node = rival.SyncObj(f"127.0.0.1:{own}", others, settings, [table], transportClass=Syncing)
    _functions.update(
        put=partial(table.set, sync=True, timeout=WAIT_SECONDS), leads=node._isLeader, stop=node.destroy
    )


def _load(callers: int, seconds: float) -> tuple[int, float]:
    def work(caller: int) -> int:
        count = 0
        while time.monotonic() - began < seconds:
            _functions["put"]((count * callers + caller) % 1000, "x" * 100)
            count += 1
        return count

    with ThreadPoolExecutor(callers) as pool:
        began = time.monotonic()
        return sum(pool.map(work, range(callers))), time.monotonic() - began


def _pauses(seconds: float, takes_snapshot: bool) -> tuple[float, float]:
    """Returns the longest wait of a call, and the sum of the long ones."""
    times = [time.monotonic()]
    with ThreadPoolExecutor(1) as pool:
        pool.submit(_load, 63, seconds)
        while times[-1] < times[0] + seconds:
            _functions["put"](0, "x" * 100)
            times.append(time.monotonic())
            if takes_snapshot and times[-1] > times[0] + seconds / 2:
                takes_snapshot = not _functions["begin_snapshot"]()
    waits = [after - before for before, after in pairwise(times)]
    return max(waits), sum(each for each in waits if each > PAUSE_SECONDS)


def _call(name: str, *arguments: object) -> Any:
    _functions.update(load=_load, pauses=_pauses, cpu=time.process_time)
    return _functions[name](*arguments)


def _ask(pool: ProcessPoolExecutor, name: str, *arguments: object) -> Any:
    return pool.submit(_call, name, *arguments).result(2 * WAIT_SECONDS)


@contextmanager
def cluster(kind: str, *, forks: bool = False) -> Iterator[list[Callable[..., Any]]]:
    """Yields a function for each replica, the leader's first, that calls one of its `_functions`."""
    start = partial(_start_assent, forks=forks) if kind == "Assent" else partial(_start_rival, kind)
    ports, nodes = list(free_ports(3)), []
    with data_directory(None) as directory, ExitStack() as stack:
        for port in ports:
            pool = stack.enter_context(ProcessPoolExecutor(1, multiprocessing.get_context("spawn")))
            pool.submit(start, ports, port, directory / str(port)).result(WAIT_SECONDS)
            nodes.append(partial(_ask, pool))
            stack.callback(nodes[-1], "stop")
        for node in nodes:
            node("put", 0, "")
        yield sorted(nodes, key=lambda node: not node("leads"))


def compare(rounds: int, seconds: float) -> None:
    kinds = ["Assent", *(RIVALS if find_spec("pysyncobj") else ())]
    loads = list(product(("leader", "follower"), (1, 64)))
    rates: dict[tuple[str, str, int], list[float]] = {}
    for kind in kinds * rounds:
        with cluster(kind) as nodes:
            for role, callers in loads:
                count, took = nodes[role == "follower"]("load", callers, seconds)
                rates.setdefault((kind, role, callers), []).append(count / took)
    for role, callers in loads:
        own, *others = (round(median(rates[kind, role, callers])) for kind in kinds)
        beside = f"PySyncObj {others}, ratio {own / max(others):.2f}" if others else "no PySyncObj installed"
        print(f"{callers:2} callers at a {role:8} {own:6} ops/s, {beside}")


def grow(seconds: float) -> None:
    with cluster("Assent") as nodes:
        leader, _, follower = nodes
        term = leader("term")
        for keys in (20_000, 200_000, 2_000_000):
            while leader("grow", 2000) < keys:
                pass
            for node in nodes:
                began = time.monotonic()
                node("snapshot")
                saving = time.monotonic() - began
            before = sum(node("cpu") for node in nodes)
            count, _ = leader("load", 64, 5 * seconds)
            cost = (sum(node("cpu") for node in nodes) - before) / count
            print(
                f"{keys:9} keys: {cost * 1e6:.0f} µs for each of {count} commands, {saving:.2f} s a snapshot"
            )
        follower("stop")
        leader("load", 64, 2 * seconds)
        leader("snapshot")
        follower("start")
        print(f"the replica that was away has {follower('size')} keys; {leader('term') - term} elections")


def pauses(seconds: float) -> None:
    for name, count, forks in (("hold", 100_000, False), ("hold", 100_000, True), ("grow", 2_000_000, True)):
        with cluster("Assent", forks=forks) as (leader, *_):
            while leader(name, 2000) < count:
                pass
            longest, total = leader("pauses", seconds, forks)
        what = f"{count} {'dataclasses' if name == 'hold' else 'keys'}, forks={forks}"
        print(f"{what:34} longest wait {longest:.2f} s, long waits {total / seconds:.1%} of the time")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=2.0)
    parser.add_argument("--state", action="store_true")
    parser.add_argument("--pauses", action="store_true")
    options = parser.parse_args()
    end_orderly()
    if options.pauses:
        pauses(50 * options.seconds)
    elif options.state:
        grow(options.seconds)
    else:
        compare(options.rounds, options.seconds)


if __name__ == "__main__":
    main()
