"""Measures what features cost the requests of all clients: keys and rights, metrics, and host names.

`python -m bench.feature_costs`. Four clusters run beside each other: one without these features, and one with
each. They do the same work in short turns, there and back again. So other work of the machine disturbs all
alike. Each such lap gives one ratio to the cluster without features, and the median counts. The program also
prints its 95 % confidence interval. Each round has new clusters, because one process may be slower than
another.

The cluster with host names uses this machine's own name, which must lead to a loopback address: `localhost`
would never be looked up.

Where many puts are in flight, the processor time of the nodes is shown, too. Other processes change it less.
The exit code is 1 if a goal is missed.
"""

import argparse
import socket
import sys
import threading
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import replace
from http.client import HTTPConnection
from math import sqrt
from pathlib import Path
from statistics import fmean, median
from typing import NamedTuple

from bench.harness import LATEST, Row, data_directory, end_orderly, exit_code, row, say, write_rows
from bench.machine_description import machine
from bench.metrics_scrape import PERIOD_SECONDS, ObservedCluster
from kvstore.client import Client
from kvstore.loadgen.generator import LoadKind, LoadSettings, run_load
from kvstore.system.key_files import ClientKeys, new_pair
from tests.harness.encrypted_cluster import KeyedCluster
from tests.harness.process_cluster import ClusterFailed, ProcessCluster

ROUNDS = 3
LAPS = 4  # of each work in a round
LOAD_SECONDS = 300.0  # at most, of one turn
PATH = "/bench"  # of all keys of the load
PLAIN, KEYS, METRICS, NAMES = SIDES = ("without", "keys and rights", "metrics", "host names")


class Work(NamedTuple):
    """What a load does in one turn."""

    kind: LoadKind
    connections: int
    in_flight: int  # requests of each connection
    total: int
    value_bytes: int = 256

    @property
    def name(self) -> str:
        size = "" if self.value_bytes == 256 else f" of {self.value_bytes >> 10} KiB"
        return f"{self.kind} {self.connections}x{self.in_flight}{size}"

    @property
    def is_lone(self) -> bool:
        return self.connections == 1


# The goals are for keys and rights: for the rate, or for the time of a lone request.
WORKS: dict[Work, float | None] = {
    Work("put", 16, 16, 16_000): 0.85,
    Work("put", 100, 10, 16_000): None,
    Work("put", 16, 16, 6_000, 4 << 10): None,
    Work("put", 16, 16, 800, 64 << 10): None,
    Work("put", 1, 1, 500): 1.15,
    Work("get", 16, 16, 20_000): None,
    Work("get", 1, 1, 800): None,
}


class Cost(NamedTuple):
    """What one request takes, in seconds."""

    clock: float  # of a lone request the median, and otherwise the time of all divided by their number
    nodes: float  # processor time of all nodes together


class Figure(NamedTuple):
    """A row, and the limits of its ratio."""

    row: Row
    least: float
    most: float

    def __str__(self) -> str:
        each = self.row
        ratio = f"ratio {each.ratio:.2f} ({self.least:.2f} to {self.most:.2f})"
        beside = f"{each.peer_value:,.2f} {each.peer}"
        return f"{each.name:44} {each.value:10,.2f} {each.unit:6} {beside:20} {ratio}  {each.goal}".rstrip()


Side = tuple[ProcessCluster, ClientKeys | None]
Lap = Mapping[str, Cost]  # by the name of the side


def add_user(cluster: KeyedCluster) -> ClientKeys:
    """Adds a user that may write one path, and returns its keys."""
    pair = new_pair()
    with Client(cluster.endpoints, keys=cluster.keys.root_client()) as client:
        client.users.add("bench", write=PATH)
        client.users.add_key("bench", "main", pair.public)
    return ClientKeys("bench", pair, cluster.keys.known)


def own_host_name() -> str:
    """Returns this machine's name. Ends the program unless that is looked up, and leads to loopback."""
    host = socket.gethostname()
    with suppress(OSError):
        if host != "localhost" and socket.gethostbyname(host).startswith("127."):
            return host
    raise SystemExit(f"this needs a host name other than localhost, which /etc/hosts gives 127.0.0.1: {host}")


class NamedCluster(ProcessCluster):
    """Nodes and clients know each other by host name."""

    def __init__(self, directory: Path, host: str) -> None:
        super().__init__(directory)
        for endpoints in (self.peer_endpoints, self.client_endpoints, self.watch_endpoints):
            for name, endpoint in endpoints.items():
                endpoints[name] = endpoint.replace("127.0.0.1", host)


@contextmanager
def collecting(cluster: ObservedCluster) -> Iterator[None]:
    """Meanwhile the metrics of all nodes are collected, as Prometheus does."""
    is_over = threading.Event()

    def collect() -> None:
        connections = [HTTPConnection(address, timeout=10.0) for address in cluster.pages.values()]
        while not is_over.wait(PERIOD_SECONDS):
            for connection in connections:
                connection.request("GET", "/metrics")
                connection.getresponse().read()
        for connection in connections:
            connection.close()

    thread = threading.Thread(target=collect)
    cluster.wait_for_pages()
    thread.start()
    try:
        yield
    finally:
        is_over.set()
        thread.join()


def cpu_seconds(cluster: ProcessCluster) -> float:
    """Returns the processor time of all nodes together."""
    return sum(map(cluster.cpu_seconds, cluster.names))


def measure(side: Side, work: Work) -> Cost:
    cluster, keys = side
    before = cpu_seconds(cluster)
    seconds = _seconds(cluster, keys, work)
    return Cost(seconds, (cpu_seconds(cluster) - before) / work.total)


def _seconds(cluster: ProcessCluster, keys: ClientKeys | None, work: Work) -> float:
    """Returns how long one request takes."""
    kind, connections, in_flight, total, value_bytes = work
    done = run_load(
        LoadSettings(
            kind=kind,
            endpoints=cluster.endpoints,
            connections=connections,
            in_flight=in_flight,
            total=total,
            value_bytes=value_bytes,
            client_keys=keys,
            timeout_seconds=LOAD_SECONDS,
        )
    )
    if done.errors:
        raise ClusterFailed(f"{done.errors} requests failed")
    return done.p50_ms / 1000 if work.is_lone else 1 / done.ops_per_second


def run_lap(sides: Mapping[str, Side], order: Sequence[str], work: Work) -> Lap:
    """Does the work twice at each side, there and back again. Returns the means."""
    costs: defaultdict[str, list[Cost]] = defaultdict(list)
    for name in (*order, *reversed(order)):
        costs[name].append(measure(sides[name], work))
    return {name: Cost(*map(fmean, zip(*both))) for name, both in costs.items()}


def run_round(directory: Path, works: Sequence[Work], laps: int) -> dict[Work, list[Lap]]:
    with data_directory(directory) as data, ExitStack() as stack:
        named = stack.enter_context(NamedCluster(data / "named", own_host_name()))
        plain = stack.enter_context(ProcessCluster(data / "plain"))
        keyed = stack.enter_context(KeyedCluster(data / "keyed"))
        observed = stack.enter_context(ObservedCluster(data / "observed"))
        stack.enter_context(collecting(observed))
        sides: dict[str, Side] = {
            PLAIN: (plain, None),
            KEYS: (keyed, add_user(keyed)),
            METRICS: (observed, None),
            NAMES: (named, None),
        }
        orders = SIDES, SIDES[::-1]
        return {work: [run_lap(sides, orders[number % 2], work) for number in range(laps)] for work in works}


def figures(laps: Mapping[Work, Sequence[Lap]]) -> list[Figure]:
    """Compares each feature with the side without any, lap by lap."""
    found = []
    for side in SIDES[1:]:
        for work, some in laps.items():
            name, goal = f"{side}, {work.name}", WORKS.get(work) if side == KEYS else None
            if work.is_lone:
                found.append(compare(f"{name} p50", "ms", some, side, lambda cost: 1e3 * cost.clock, goal))
                continue
            found.append(compare(name, "ops/s", some, side, lambda cost: 1 / cost.clock, goal))
            if work.kind == "put":  # before gets, the load also writes the keys
                found.append(compare(f"{name}, nodes", "µs", some, side, lambda cost: 1e6 * cost.nodes))
    return found


def compare(
    name: str,
    unit: str,
    laps: Sequence[Lap],
    side: str,
    value: Callable[[Cost], float],
    goal: float | None = None,
) -> Figure:
    values, plain = ([value(lap[each]) for lap in laps] for each in (side, PLAIN))
    ratios = sorted(one / other for one, other in zip(values, plain, strict=True))
    found = row(name, median(values), unit, peer=PLAIN, peer_value=median(plain), target=goal)
    return Figure(replace(found, ratio=round(median(ratios), 3)), *limits_of_median(ratios))


def limits_of_median(ordered: Sequence[float]) -> tuple[float, float]:
    """Returns the limits between which the median of very many such values is, 19 times out of 20.

    How many of these values are below it is as random as the toss of that many coins. With fewer than six,
    the limits are the least and the greatest, and hold less often.
    """
    count = len(ordered)
    place = max(0, int(count / 2 - 0.98 * sqrt(count)) - 1)
    return ordered[place], ordered[count - 1 - place]


def main(arguments: Sequence[str]) -> int:
    parser = argparse.ArgumentParser(prog="python -m bench.feature_costs")
    parser.add_argument("--rounds", type=int, default=ROUNDS, help="each with new clusters")
    parser.add_argument("--laps", type=int, default=LAPS, help="of each work in a round")
    parser.add_argument("--only", default="", help="works whose name begins so, such as put or 'put 16'")
    parser.add_argument("--directory", type=Path, help="where the data go while it runs (default: temporary)")
    parser.add_argument("--output", type=Path, default=LATEST, help="rows as JSON")
    chosen = parser.parse_args(arguments)
    end_orderly()
    works = [work for work in WORKS if work.name.startswith(chosen.only)]
    laps: dict[Work, list[Lap]] = {work: [] for work in works}
    with data_directory(chosen.directory) as directory:
        print(machine(directory))
        for number in range(1, chosen.rounds + 1):
            for work, some in run_round(directory, works, chosen.laps).items():
                laps[work] += some
            say(f"round {number}/{chosen.rounds}")
            for figure in figures(laps):
                say(f"  {figure}")
    found = figures(laps)
    for figure in found:
        print(figure)
    rows = [figure.row for figure in found]
    write_rows(rows, chosen.output)
    return exit_code(rows)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
