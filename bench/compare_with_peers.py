"""Compares Assent, etcd and ZooKeeper on this machine: the same work in turns, with medians and ratios.

Assent is measured twice: by its own client, and through `assent etcd` by the load that etcd gets.

Knows the load generators of all, and how to start them. Rules: only one cluster runs at a time. The products
take turns in each round, so that a machine which slows down slows all. Every operation is
acknowledged on its own. A figure from a run with errors says so.
"""

from __future__ import annotations

import argparse
import contextlib
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from statistics import median
from typing import Literal, Protocol, TypeAlias

from bench.etcd_front_process import front_of
from bench.harness import LATEST, Row, data_directory, end_orderly, exit_code, row, say, write_rows
from bench.machine_description import machine
from bench.mixed_load import PUT_EVERY, mixed_load
from bench.peers.etcd_cluster import EtcdCluster, etcd_version, find_etcd
from bench.peers.etcd_load import etcd_load, etcd_mixed_load
from bench.peers.zookeeper_cluster import ZooKeeperCluster, ZooKeeperFailed, ends_of_logs, zookeeper_version
from bench.peers.zookeeper_load import zookeeper_load
from kvstore.loadgen.generator import LoadKind, LoadSettings, run_load
from tests.harness.process_cluster import ProcessCluster

VALUE_BYTES = 256
LOAD_SECONDS = 120.0
ETCD_API = "etcd API"  # Assent through `assent etcd`
ZOOKEEPER = "ZooKeeper"

METRICS = {
    "ops_per_second": ("", "ops/s"),
    "p50_ms": (" p50", "ms"),
    "p99_ms": (" p99", "ms"),
    "p999_ms": (" p99.9", "ms"),
}


@dataclass(slots=True, frozen=True)
class Workload:
    kind: LoadKind | Literal["mixed"]
    connections: int
    in_flight: int
    total: int
    targets: dict[str, float] = field(default_factory=dict)  # the ratio to etcd that is the goal, by metric
    value_bytes: int = VALUE_BYTES
    etcd_api_targets: dict[str, float] = field(
        default_factory=dict
    )  # through `assent etcd`; empty: not measured

    @property
    def name(self) -> str:
        size = "" if self.value_bytes == VALUE_BYTES else f" of {self.value_bytes >> 10} KiB"
        return f"{self.kind} {self.connections}x{self.in_flight}{size}"


AS_QUICK = {"ops_per_second": 1.0}
WORKLOADS = [
    Workload("put", 1, 1, 3_000, {"p50_ms": 0.85}, etcd_api_targets={"p50_ms": 1.3}),
    Workload("put", 16, 16, 60_000, {"ops_per_second": 2.5, "p99_ms": 0.7}, etcd_api_targets=AS_QUICK),
    Workload("put", 100, 10, 60_000, {"ops_per_second": 2.3, "p99_ms": 0.7}, etcd_api_targets=AS_QUICK),
    Workload("get", 1, 1, 5_000, {"p50_ms": 1.3}),
    Workload("get", 16, 16, 80_000, {"ops_per_second": 1.0}, etcd_api_targets={"ops_per_second": 0.8}),
    Workload("get", 100, 10, 80_000, {"ops_per_second": 1.0}),
    Workload("local-get", 16, 16, 80_000, {"ops_per_second": 1.0}),
    Workload("mixed", 16, 16, 80_000, {"ops_per_second": 1.3}),
    # Last, because snapshots of large values go on for some time.
    Workload("put", 16, 16, 20_000, {"ops_per_second": 1.2}, value_bytes=4 << 10),
    Workload("put", 16, 16, 3_000, {"ops_per_second": 1.2}, value_bytes=64 << 10),
]
WARM_UP = Workload("put", 16, 16, 3_000)


class Measured(Protocol):
    """The result of a load, of either side."""

    @property
    def ops_per_second(self) -> float: ...
    @property
    def p50_ms(self) -> float: ...
    @property
    def p99_ms(self) -> float: ...
    @property
    def p999_ms(self) -> float: ...
    @property
    def errors(self) -> int: ...


Measure: TypeAlias = Callable[[Workload], Measured]
Side: TypeAlias = Callable[[Path], contextlib.AbstractContextManager[Measure]]
"""Starts a cluster below a directory, and yields the function that runs a workload on it."""


@contextlib.contextmanager
def assent_side(directory: Path, size: int = 3) -> Iterator[Measure]:
    with ProcessCluster(directory, size) as cluster:

        def measure(work: Workload) -> Measured:
            if work.kind == "mixed":
                return mixed_load(
                    cluster.endpoints,
                    work.connections,
                    work.in_flight,
                    work.total,
                    value_bytes=work.value_bytes,
                    timeout_seconds=LOAD_SECONDS,
                )
            # Local gets all ask one node, as on etcd's side. Asking all three would be another figure.
            one = [cluster.client_endpoints[cluster.wait_for_leader()]]
            return run_load(
                LoadSettings(
                    kind=work.kind,
                    endpoints=one if work.kind == "local-get" else cluster.endpoints,
                    connections=work.connections,
                    in_flight=work.in_flight,
                    value_bytes=work.value_bytes,
                    total=work.total,
                    timeout_seconds=LOAD_SECONDS,
                )
            )

        yield measure


def etcd_side(binary: Path, size: int = 3) -> Side:
    @contextlib.contextmanager
    def side(directory: Path) -> Iterator[Measure]:
        with EtcdCluster(binary, directory, size) as cluster:

            def measure(work: Workload) -> Measured:
                url = cluster.urls[cluster.wait_for_leader(10.0)]
                if work.kind == "mixed":
                    return etcd_mixed_load(
                        work.connections,
                        work.in_flight,
                        work.total,
                        url,
                        put_every=PUT_EVERY,
                        value_bytes=work.value_bytes,
                        timeout_seconds=LOAD_SECONDS,
                    )
                return etcd_load(
                    work.kind,
                    work.connections,
                    work.in_flight,
                    work.total,
                    url,
                    value_bytes=work.value_bytes,
                    timeout_seconds=LOAD_SECONDS,
                )

            yield measure

    return side


@contextlib.contextmanager
def etcd_api_side(directory: Path) -> Iterator[Measure]:
    with ProcessCluster(directory) as cluster, front_of(cluster) as url:

        def measure(work: Workload) -> Measured:
            assert work.kind != "mixed"
            return etcd_load(
                work.kind,
                work.connections,
                work.in_flight,
                work.total,
                url,
                value_bytes=work.value_bytes,
                timeout_seconds=LOAD_SECONDS,
            )

        yield measure


@contextlib.contextmanager
def zookeeper_side(directory: Path) -> Iterator[Measure]:
    with ZooKeeperCluster(directory) as cluster:

        def measure(work: Workload) -> Measured:
            return zookeeper_load(
                work.kind,
                work.connections,
                work.in_flight,
                work.total,
                cluster.addresses[cluster.wait_for_leader()],
                value_bytes=work.value_bytes,
                timeout_seconds=LOAD_SECONDS,
            )

        yield measure


def is_measured(side: str, work: Workload) -> bool:
    """Whether a side has this workload."""
    return side != ETCD_API or bool(work.etcd_api_targets)


def measure_in_turns(
    sides: dict[str, Side], works: Sequence[Workload], rounds: int, directory: Path
) -> dict[tuple[str, str], list[Measured]]:
    """Returns the results of all rounds by (side, workload). Each round has new clusters."""
    results: dict[tuple[str, str], list[Measured]] = {}
    for number in range(1, rounds + 1):
        for side_name, side in sides.items():
            title = f"round {number}/{rounds} {side_name:9}"
            own = [work for work in works if is_measured(side_name, work)]
            with data_directory(directory) as data:
                try:
                    for work, result in _one_round(side, own, data, title):
                        results.setdefault((side_name, work.name), []).append(result)
                except ZooKeeperFailed as failure:  # no goal depends on it, so the others go on
                    say(f"{title} lacks the rest of this round: {failure}\n{ends_of_logs(data)}")
    return results


def _one_round(
    side: Side, works: Sequence[Workload], directory: Path, title: str
) -> Iterator[tuple[Workload, Measured]]:
    with side(directory) as measure:
        measure(WARM_UP)
        for work in works:
            result = measure(work)
            errors = f", {result.errors} ERRORS" if result.errors else ""
            say(
                f"{title} {work.name:15} {result.ops_per_second:9.0f} ops/s, "
                f"p50 {result.p50_ms:.2f}, p99 {result.p99_ms:.2f} ms{errors}"
            )
            yield work, result


def rows_of(
    results: dict[tuple[str, str], list[Measured]],
    works: Sequence[Workload],
    peer: str | None,
    zookeeper: str | None = None,
) -> list[Row]:
    """`peer` and `zookeeper` are the names and versions of the others."""
    rows = []
    for side, beginning in (("assent", ""), (ETCD_API, f"{ETCD_API} ")):
        for work in works:
            ours, others = results.get((side, work.name)), results.get(("etcd", work.name))
            of_zookeeper = results.get((ZOOKEEPER, work.name)) if side == "assent" else None
            if ours is None:
                continue
            targets = work.targets if side == "assent" else work.etcd_api_targets
            for metric, (suffix, unit) in METRICS.items():
                value = median(getattr(result, metric) for result in ours)
                peer_value = median(getattr(result, metric) for result in others) if others else None
                name = f"{beginning}{work.name}{suffix}"
                target = targets.get(metric)
                rows.append(row(name, value, unit, peer=peer, peer_value=peer_value, target=target))
                if of_zookeeper and zookeeper:
                    third = median(getattr(result, metric) for result in of_zookeeper)
                    rows[-1].others = {zookeeper: round(third, 3)}
    return rows


def table(rows: Sequence[Row]) -> str:
    """Returns a line for each row. The ratio is Assent's figure divided by that of etcd."""
    lines = [f"{'work':26}{'Assent':>12}{'etcd':>12}{ZOOKEEPER:>12}  {'unit':6}{'ratio':>7}  target"]
    for each in rows:
        peer = f"{each.peer_value:,.2f}" if each.peer_value is not None else "-"
        third = next((f"{value:,.2f}" for value in (each.others or {}).values()), "-")
        ratio = f"{each.ratio:.2f}" if each.ratio is not None else "-"
        figures = f"{each.value:>12,.2f}{peer:>12}{third:>12}  {each.unit:6}{ratio:>7}"
        lines.append(f"{each.name:26}{figures}  {each.goal}".rstrip())
    return "\n".join(lines)


def _arguments(arguments: Sequence[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="python -m bench", description=__doc__.partition("\n")[0] if __doc__ else ""
    )
    parser.add_argument(
        "--rounds", type=int, default=5, help="runs of each side; the medians count (default 5)"
    )
    parser.add_argument("--scale", type=float, default=1.0, help="more or fewer operations than usual")
    parser.add_argument("--only", default="", help="workloads whose name begins so, such as put or 'get 16'")
    parser.add_argument(
        "--directory", type=Path, help="where the nodes' data go while it runs (default: temporary)"
    )
    parser.add_argument(
        "--output", type=Path, default=LATEST, help="rows as JSON (default bench/results/latest.json)"
    )
    parser.add_argument("--without-etcd", action="store_true", help="Assent alone")
    return parser.parse_args(arguments)


def main(arguments: Sequence[str]) -> int:
    chosen = _arguments(arguments)
    end_orderly()
    works = [
        replace(work, total=max(100, int(work.total * chosen.scale)))
        for work in WORKLOADS
        if work.name.startswith(chosen.only)
    ]
    sides: dict[str, Side] = {"assent": assent_side}
    binary = None if chosen.without_etcd else find_etcd()
    if binary is not None:
        sides |= {ETCD_API: etcd_api_side, "etcd": etcd_side(binary)}
    elif not chosen.without_etcd:
        say("etcd was not found, so there is no ratio: see bench/README.md")
    zookeeper = None if chosen.without_etcd else zookeeper_version()
    if zookeeper:
        sides[ZOOKEEPER] = zookeeper_side
    with data_directory(chosen.directory) as directory:
        facts = machine(directory)
        say(str(facts))
        results = measure_in_turns(sides, works, chosen.rounds, directory)
    rows = rows_of(results, works, etcd_version(binary) if binary else None, zookeeper)
    write_rows(rows, chosen.output)
    say("These are plain requests on loopback, without encryption. `make bench` measures deployed clusters.")
    rounds = f"medians of {chosen.rounds} rounds"
    print(f"{facts}\nvalues of {VALUE_BYTES} bytes or as named, {rounds}\n\n{table(rows)}")
    failed = {name: sum(result.errors for result in each) for name, each in results.items()}
    for (side_name, work_name), errors in failed.items():
        if errors:
            print(f"{side_name} {work_name}: {errors} operations failed")
    return 1 if any(failed.values()) else exit_code(rows)
