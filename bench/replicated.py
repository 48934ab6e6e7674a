"""Measures a Replicated class in three processes, and PySyncObj beside it if that is installed.

`python -m bench.replicated`. Threads of one process set keys of a dictionary to 100 bytes, and each waits for
its answer. The products take turns, and the figures are medians. PySyncObj never syncs its journal, so here
it does before it sends. It runs with its two fastest settings.

`--beside FOLDER…` measures other releases in place of PySyncObj. Each folder has the packages of one.
Half of the rows are of a command that takes and returns a dataclass.

`--state` measures the class alone: the processor time of a command as the state grows, and the elections
while 200 MB are saved and sent to a replica that was away.

`--pauses` measures how long calls wait for snapshots and comparisons, with and without `forks`. One of the 64
callers notes each wait of over 0.1 s. Halfway through a run with `forks`, the leader is asked for a snapshot.
"""

import argparse
import logging
import multiprocessing
import sys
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
from raft.replica import ReplicaSettings
from raft.replicated import Replicated, command, query, replicate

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
    def keep(self, key: int, hold: Hold) -> Hold:
        self.holds[key] = hold
        return hold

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
    _functions.update(put=table.put, keep=table.keep, grow=table.grow, size=table.size, stop=replica.stop)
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


def _load(callers: int, seconds: float, name: str = "put") -> tuple[int, float]:
    value = "x" * 100 if name == "put" else Hold(1, "ann", ["1A"], datetime.now(UTC), Decimal("9.50"))

    def work(caller: int) -> int:
        count = 0
        while time.monotonic() - began < seconds:
            _functions[name]((count * callers + caller) % 1000, value)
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
    start = partial(_start_rival, kind) if kind in RIVALS else partial(_start_assent, forks=forks)
    ports, nodes = list(free_ports(3)), []
    with data_directory(None) as directory, ExitStack() as stack:
        if kind not in ("Assent", *RIVALS):  # a spawned process imports with its parent's path
            sys.path.insert(0, kind)
            stack.callback(sys.path.remove, kind)
        for port in ports:
            pool = stack.enter_context(ProcessPoolExecutor(1, multiprocessing.get_context("spawn")))
            pool.submit(start, ports, port, directory / str(port)).result(WAIT_SECONDS)
            nodes.append(partial(_ask, pool))
            stack.callback(nodes[-1], "stop")
        for node in nodes:
            node("put", 0, "")
        yield sorted(nodes, key=lambda node: not node("leads"))


def compare(rounds: int, seconds: float, releases: list[str]) -> None:
    kinds = ["Assent", *(releases or (RIVALS if find_spec("pysyncobj") else ()))]
    loads = list(product(("put", "keep"), ("leader", "follower"), (1, 64)))
    rows: dict[tuple[str, str, int], dict[str, list[tuple[float, float]]]] = {load: {} for load in loads}
    for _ in range(rounds):
        kinds.append(kinds.pop(0))  # none is always the first after a start
        with ExitStack() as stack:
            # Idle releases cost little, so they take turns within a row. PySyncObj polls, so it runs alone.
            running = {kind: stack.enter_context(cluster(kind)) for kind in kinds if kind not in RIVALS}
            for load, kind in product(loads, running):
                rows[load].setdefault(kind, []).append(_measure(running[kind], load, seconds))
        for kind in (each for each in kinds if each in RIVALS):
            with cluster(kind) as nodes:
                for load in (each for each in loads if each[0] == "put"):
                    rows[load].setdefault(kind, []).append(_measure(nodes, load, seconds))
    for (name, role, callers), row in rows.items():
        print(f"{'text' if name == 'put' else 'dataclass'}, {callers} callers at a {role}")
        own = median(rate for rate, _ in row["Assent"])
        for kind, figures in row.items():
            rate, cost = map(median, zip(*figures, strict=True))
            label = f"PySyncObj, {kind}" if kind in RIVALS else kind
            print(f"  {rate:6.0f} ops/s, {cost * 1e6:5.0f} µs of processor, ratio {own / rate:.2f}: {label}")


def _measure(
    nodes: list[Callable[..., Any]], load: tuple[str, str, int], seconds: float
) -> tuple[float, float]:
    """Returns the commands a second, and the processor time of one at all replicas."""
    name, role, callers = load
    before = sum(node("cpu") for node in nodes)
    count, took = nodes[role == "follower"]("load", callers, seconds, name)
    return count / took, (sum(node("cpu") for node in nodes) - before) / count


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
    parser.add_argument("--beside", nargs="+", default=[], metavar="FOLDER")
    options = parser.parse_args()
    for folder in options.beside:
        if not Path(folder, "raft").is_dir() or Path(folder, "bench").exists():
            parser.error(
                f"{folder} must have only a release's packages: unpack tests/promises/golden/program-*.zip"
            )
    end_orderly()
    if options.pauses:
        pauses(50 * options.seconds)
    elif options.state:
        grow(options.seconds)
    else:
        compare(options.rounds, options.seconds, options.beside)


if __name__ == "__main__":
    main()
