"""Measures how the processor time of one node grows with what it carries, beside etcd or another Assent.

Each size has its own servers. All run at once on the loopback interface and rest in the same seconds, so a
machine that changes its speed changes all costs at rest alike. The exit code is 1 if a cost grows beyond its
bound in AXES, or if a client fails or loses anything. bench/README.md has the method.
"""

import argparse
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, closing
from itertools import batched, product
from pathlib import Path
from statistics import median
from typing import Final, NamedTuple

from bench.deployed import programs, run
from bench.deployed.clusters import CLIENT_PORT, ETCD_PORT, PEER_PORT, WATCH_PORT, Cluster, Failed
from bench.deployed.hosts import family, loopback_hosts
from bench.deployed.trials import Program
from bench.harness import data_directory, raise_descriptor_limit, say
from bench.machine_description import cores_and_processor

HERE: Final = Path(__file__).parent
OPERATIONS: Final = 30  # in a round
SETTLE_SECONDS: Final = 1.0


class Axis(NamedTuple):
    sizes: tuple[int, int]
    rest_growth: float  # the bound of the cost at the second size, as a multiple of that at the first
    operation_growth: float
    rest_seconds: float = 3.5  # a period of renewals, or of a waiter's looks
    counts_client: bool = False  # the time of Assent's own client is part of the cost


# A name is the kind of thing, and the client: etcd's or Assent's own.
AXES: Final = {
    "watches-etcd": Axis((500, 5000), 6, 3),
    "watches-own": Axis((500, 5000), 6, 3, counts_client=True),
    "limit-etcd": Axis((1000, 10_000), 10, 3),
    "leases-etcd": Axis((500, 5000), 10, 3),
    "leases-own": Axis((500, 5000), 10, 3, counts_client=True),
    "connections-etcd": Axis((200, 2000), 2, 3),
    "waiters-etcd": Axis((100, 1000), 10, 3),
    "waiters-own": Axis((100, 1000), 10, 3, 10, counts_client=True),
    "workers-own": Axis((100, 1000), 10, 3, 10, counts_client=True),
    "topics-own": Axis((50, 5000), 1.5, 1.5),
    "line-own": Axis((100, 8000), 1.5, 3, 3),
    "readers-own": Axis((100, 8000), 1.5, 3, 3),
}


class Cost(NamedTuple):
    rest_ms: float  # in a second
    operation_ms: float  # without the time at rest


class Side(Cluster):
    """One server with one client program."""

    def start(self, program: Path, name: str, *, is_etcd: bool) -> None:
        kind, protocol = name.split("-")
        host, scheme = self.hosts[0].address, "http" if is_etcd else "tcp"
        peer, front, own = (
            f"{scheme}://{host}:{PEER_PORT}",
            f"{host}:{ETCD_PORT}",
            f"tcp://{host}:{CLIENT_PORT}",
        )
        if is_etcd:
            words = (
                f"--initial-cluster=n1={peer} --listen-peer-urls={peer} --initial-advertise-peer-urls={peer}"
            )
            words += f" --listen-client-urls=http://{front} --advertise-client-urls=http://{front}"
        else:
            words = f"node --cluster=n1={peer} --client={own} --watch=tcp://{host}:{WATCH_PORT}"
            words += f" --etcd={front}" if protocol == "etcd" else ""
        self._start(1, [program, *words.split(), "--name=n1", "--data-dir=n1"])
        load: list[object] = [program.with_name("python"), "-P", HERE / "own_load.py", kind, own]
        if protocol == "etcd":
            load = [programs.go_load(HERE / "growth.go"), kind, front]
        log = self._stack.enter_context((self.directory / "load.log").open("w+"))
        running = self.workstation.running(load, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log)
        client = self._stack.enter_context(running)
        self.load = Program(client, log)
        self._counted = self.processes() + (family(client.pid) if AXES[name].counts_client else [])

    def spent_ms(self) -> float:
        return 1000 * sum(self.spent(self._counted).values())

    def operation_ms(self, rest_ms: float) -> float:
        before_ms, began = self.spent_ms(), time.monotonic()
        self.load.ask({"operations": OPERATIONS})
        return (self.spent_ms() - before_ms - rest_ms * (time.monotonic() - began)) / OPERATIONS


def _one_round(sides: Sequence[Side], seconds: float) -> list[Cost]:
    time.sleep(SETTLE_SECONDS)
    before, began = [side.spent_ms() for side in sides], time.monotonic()
    time.sleep(seconds)
    rests = [(side.spent_ms() - spent) / (time.monotonic() - began) for side, spent in zip(sides, before)]
    return [Cost(rest_ms, side.operation_ms(rest_ms)) for side, rest_ms in zip(sides, rests)]


def measure(name: str, chosen: argparse.Namespace) -> list[tuple[Cost, ...]]:
    """Returns the medians of each size: Assent's, and those of the other side if it has this axis."""
    other = chosen.beside or ((chosen.etcd or programs.newest_etcd()) if name.endswith("etcd") else None)
    servers = [each for each in (chosen.assent, other) if each]
    plan = list(product(AXES[name].sizes, enumerate(servers)))
    with ExitStack() as stack:
        sides: list[Side] = []
        for host, (size, (is_other, program)) in zip(loopback_hosts(len(plan)), plan):
            directory = stack.enter_context(data_directory(chosen.directory))
            side = stack.enter_context(closing(Side([host, host], directory, None)))
            side.start(program, name, is_etcd=bool(is_other) and not chosen.beside)
            side.load.ask({"size": size})
            sides.append(side)
        rounds = [_one_round(sides, AXES[name].rest_seconds) for _ in range(chosen.rounds)]
    medians = (Cost(*map(median, zip(*costs))) for costs in zip(*rounds))
    return list(batched(medians, len(servers), strict=True))


def complaints(name: str, usual: Cost, large: Cost) -> Iterator[str]:
    bounds = AXES[name].rest_growth, AXES[name].operation_growth
    for figure, few, many, bound in zip(Cost._fields, usual, large, bounds):
        if many > bound * few:
            yield f"{name}: {figure} grows from {few:.2f} to {many:.2f}, which is more than {bound:g} times"


def main(arguments: Sequence[str]) -> int:
    parser = run.shared_options("python -m bench.growth", __doc__)
    parser.add_argument(
        "--axes", nargs="+", choices=AXES, default=[*AXES], metavar="NAME", help=" ".join(AXES)
    )
    chosen = run.checked(parser, arguments)
    run.prepare_process()
    raise_descriptor_limit()
    other = chosen.beside or "etcd"
    say(f"Medians of {chosen.rounds} rounds on {cores_and_processor()}. A pair is Assent / {other}.")
    print("| axis | size | at rest, ms a second | one operation, ms |\n|---|---|---|---|")
    found: list[str] = []
    for name in chosen.axes:
        ours = []
        try:
            for size, costs in zip(AXES[name].sizes, measure(name, chosen), strict=True):
                rest, operation = (" / ".join(f"{ms:.1f}" for ms in each) for each in zip(*costs))
                print(f"| `{name}` | {size} | {rest} | {operation} |", flush=True)
                ours.append(costs[0])
            found += complaints(name, *ours)
        except (Failed, programs.Missing) as failure:
            found.append(f"{name}: {failure}")
    print(*found, sep="\n")
    return 1 if found else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
