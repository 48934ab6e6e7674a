"""Measures a fleet of quiet programs on Assent and on etcd, deployed as for `python -m bench.deployed`.

Each program has its own connections, one key under a lease of 10 s, and a watch of one prefix. Each fleet
gets a new cluster, and only one cluster runs at a time. The exit code is 1 if a goal is missed, or if a fleet
on Assent comes to harm. bench/README.md has the method.
"""

import argparse
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import islice
from statistics import median

from bench.deployed import run
from bench.deployed.clusters import USERS, Cluster
from bench.deployed.results import LAST_FLEET, Measured, Part
from bench.deployed.rows import (
    CHANGES_A_SECOND,
    FLEETS,
    PHASE_SECONDS,
    Protocol,
    Row,
    Trial,
    beside_other,
    fleet_rows,
)
from bench.deployed.trials import Figures, Program, Runner
from bench.harness import raise_descriptor_limit, say

_DEADLINE_SECONDS = 90  # of a phase; less than a load program may be silent
_SINGLE_CHANGES = 5
_APART_SECONDS = 0.5  # so that a single change finds the servers at rest
_MAX_BEHIND = 2  # the stream of changes may take this many times as long as it lasts
_ABANDONED = "registrations repeated"  # shown, but no failure: the program held nothing yet, and tries again
_MAX_GROWTH = 1.25  # of what a program costs at rest, from the smallest fleet on; runs differ by that much


@dataclass(slots=True)
class Fleet:
    """The programs of one trial. load.go says which orders they take."""

    cluster: Cluster
    program: Program
    size: int
    is_overloaded: bool = False
    _audit: dict[str, int] | None = None  # the last one

    def phases(self, seconds: int) -> Iterator[Figures]:
        """Yields a result for each of `fleet_rows`. An overloaded cluster gets no further phase."""
        self._harm()
        start = self._timed("join")
        time.sleep(seconds)  # a lease that the start has starved ends only now
        yield replace(start, harm=self._harm())
        later: tuple[Callable[[], Figures], ...] = (
            lambda: self._timed("rest", seconds=seconds),
            self._single_change,
            lambda: self._timed("change", changes=seconds * CHANGES_A_SECOND, seconds=seconds),
        )
        for phase in later:
            if self.is_overloaded:
                return
            yield replace(phase(), harm=self._harm())

    def _ask(self, order: str, changes: int = 0, seconds: int = 0) -> dict[str, int]:
        words = {"order": order, "changes": changes, "seconds": seconds, "deadline": _DEADLINE_SECONDS}
        answer: dict[str, int] = self.program.ask(words)
        self.is_overloaded |= bool(answer["late"])
        return answer

    def _timed(self, order: str, changes: int = 0, seconds: int = 0) -> Figures:
        processes = self.cluster.processes()
        before, began = self.cluster.spent(processes), time.perf_counter()
        self._ask(order, changes, seconds)
        took = time.perf_counter() - began
        spent = sum(now - before.get(each, 0) for each, now in self.cluster.spent(processes).items())
        figures = Figures(0, 0, 0, round(1e6 * spent), 0, 0, 0, "", memory_mib=self.cluster.memory_mib())
        return replace(figures, seconds=round(took, 3), programs=self.size)

    def _single_change(self) -> Figures:
        tries: list[Figures] = []
        while len(tries) < _SINGLE_CHANGES and not self.is_overloaded:
            time.sleep(_APART_SECONDS)
            tries.append(self._timed("change", changes=1))
        seconds, cpu_us = median(each.seconds for each in tries), median(each.cpu_us for each in tries)
        return replace(tries[-1], seconds=seconds, cpu_us=cpu_us)

    def _harm(self) -> dict[str, int]:
        """Returns what has gone wrong since the last call."""
        now = self._ask("audit")
        before, self._audit = self._audit or now, now
        return harm_between(before, now, self.size) | ({"deadlines missed": 1} if self.is_overloaded else {})


def harm_between(before: dict[str, int], now: dict[str, int], size: int) -> dict[str, int]:
    grown = {name: now[name] - before[name] for name in now}
    harm = Counter(
        {
            "programs not joined": size - now["joined"],
            "events missed": grown["changes"] * size - grown["events"],
            "changes failed": grown["failed"],
            "leases lost": grown["lost"],
            _ABANDONED: grown["abandoned"],
            "elections": grown["term"],
        }
    )
    return dict(+harm)


def _trial(site: run.Site, trial: Trial, seconds: int, phases: int) -> Iterator[Figures]:
    with (
        run.started(site, trial.side) as cluster,
        Runner(cluster, site.go_load, seconds).program(trial, trial.load, USERS[0]) as program,
    ):
        yield from islice(Fleet(cluster, program, trial.load.callers).phases(seconds), phases)


def _phases(protocol: Protocol, size: int, chosen: argparse.Namespace) -> list[Row]:
    rows = fleet_rows(protocol, size, chosen.seconds)
    return rows[:1] if chosen.start_only else rows


def _measure(site: run.Site, rows: Sequence[Row], chosen: argparse.Namespace) -> list[Measured]:
    results: dict[tuple[str, Trial], list[Figures]] = {}
    trials = dict.fromkeys(trial for row in rows for trial in (row.ours, row.base) if site.can_run(trial))
    for number in range(1, chosen.rounds + 1):
        say(f"round {number}/{chosen.rounds}")
        for trial in trials:
            names = [row.name for row in rows if trial in (row.ours, row.base)]
            phases = len(_phases(trial.protocol, 1, chosen))
            for index, figures in enumerate(_trial(site, trial, chosen.seconds, phases)):
                for name in names[index::phases]:  # two fleets of one size have the same base
                    results.setdefault((name, trial), []).append(figures)
                shown = f"{figures.seconds:6.2f} s, {figures.cpu_us / 1e6:6.2f} processor s"
                say(f"  {trial.side:6} {names[index]:58} {shown} {figures.harm or ''}")
    measured = []
    for row in rows:
        ours, base = (results.get((row.name, trial), []) for trial in (row.ours, row.base))
        if ours:  # rounds can be paired only if no overload has left one out
            base = base if len(base) == len(ours) == chosen.rounds else []
            measured.append(Measured(row.part, row.name, row.figure, row.goal, ours, base))
    return measured


def complaints(rows: Sequence[Measured], seconds: int) -> Iterator[str]:
    """Yields the harm on Assent's side, and the missed goals that are no ratio to etcd."""
    at_rest: dict[str, list[tuple[int, float]]] = {}
    for row in rows:
        if any(name != _ABANDONED for each in row.ours for name in each.harm):
            yield f"{row.name}: {row.harm('ours')}"
        took, size = median(each.seconds for each in row.ours), row.ours[0].programs
        if row.name.endswith("a second") and took > _MAX_BEHIND * seconds:
            yield f"{row.name}: {took:.1f} s miss the goal of {_MAX_BEHIND * seconds} s"
        if row.name.endswith("at rest"):
            cost = median(each.cpu_us for each in row.ours) / size
            at_rest.setdefault(row.name.removeprefix(f"{size} "), []).append((size, cost))
    for name, costs in at_rest.items():
        (few, least), (many, most) = min(costs), max(costs)
        if most > _MAX_GROWTH * least:
            yield f"{name}: each of {many} costs {most / least:.2f} times as much as each of {few}"


def _arguments(arguments: Sequence[str]) -> argparse.Namespace:
    parser = run.shared_options("python -m bench.deployed.fleet", __doc__, LAST_FLEET)
    add = parser.add_argument
    sizes = f"without this and the other size, the fleets have {FLEETS['etcd']} and {FLEETS['own']}"
    add("--clients", type=int, nargs="+", default=[], metavar="N", help=f"fleets of etcd's clients; {sizes}")
    add("--own", type=int, nargs="+", default=[], metavar="N", help="fleets of Assent's own clients")
    add("--alone", action="store_true", help="measure no etcd, which thousands of clients may overload")
    add("--start-only", action="store_true", help="end each round when the fleet has started and settled")
    add("--seconds", type=int, default=PHASE_SECONDS, help="to settle, at rest, and of changes (default 10)")
    chosen = run.checked(parser, arguments)
    if min(chosen.clients + chosen.own, default=1) < 1 or not 1 <= chosen.seconds <= _DEADLINE_SECONDS // 2:
        parser.error(f"a fleet needs at least 1 client, and --seconds must be 1 to {_DEADLINE_SECONDS // 2}")
    if chosen.alone and (chosen.beside or chosen.etcd):
        parser.error("--alone compares with nothing: leave it out, or --beside and --etcd")
    if not chosen.clients and not chosen.own:
        chosen.clients, chosen.own = [FLEETS["etcd"]], [FLEETS["own"]]
    return chosen


def _run(chosen: argparse.Namespace) -> dict[str, Part]:
    rows = [row for size in sorted({*chosen.clients}) for row in _phases("etcd", size, chosen)]
    rows += [row for size in sorted({*chosen.own}) for row in _phases("own", size, chosen)]
    if chosen.alone or chosen.beside:  # alone, the site has no other Assent
        rows = [replace(beside_other(row), part="sizes" if chosen.alone else row.part) for row in rows]
    raise_descriptor_limit()
    return run.measured_parts(chosen, rows, _measure)


def main(arguments: Sequence[str]) -> int:
    chosen = _arguments(arguments)
    return run.conduct(chosen, _run, lambda rows: complaints(rows, chosen.seconds))


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
