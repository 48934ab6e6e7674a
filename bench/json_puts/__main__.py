"""Measures requests in JSON beside the Python client, and prints one table. bench/README.md has the method.

`--rows 'put, 64.*session'` selects the rows whose "WORK, WAY" matches, and the Python client's beside them.
"""

import argparse
import itertools
import re
from collections.abc import Callable, Iterator
from functools import partial
from statistics import median

from bench.harness import data_directory, end_orderly, keep_bytecode, say
from bench.json_puts import clients, locks, rates, recipes
from bench.json_puts.nodes import Figures
from bench.machine_description import machine
from tests.harness.process_cluster import ProcessCluster

PYTHON = "Python client"
KILLS = "puts during ten leader kills"  # a count, so it has one round
Ways = dict[str, Callable[[ProcessCluster], Figures]]


def bursts(seconds: float) -> Iterator[tuple[str, Ways]]:
    for op, in_flight in itertools.product(("put", "get"), (1, 64)):
        burst = rates.Burst(op, in_flight, seconds)
        ways: Ways = {PYTHON: burst.from_python}
        for place, at_leader in ("the leader", True), ("a follower", False):
            in_json = partial(burst.in_json, at_leader=at_leader)
            ways[f"JSON at {place}"] = partial(in_json, has_session=False)
            if op == "put":
                ways[f"JSON at {place}, in a session"] = partial(in_json, has_session=True)
        yield f"{op}, {in_flight} in flight", ways
    for work, count, callers in (
        ("a free lock", 1, 1),
        ("16 locks with 4 callers", 16, 4),
        ("a lock with 64 callers", 1, 64),
    ):
        contest = locks.Contest(count, callers, seconds)
        yield work, {PYTHON: contest.from_python, "JSON at the leader": contest.in_json}
    for recipe, callers in itertools.product(recipes.RECIPES, (1, 16)):
        way = partial(recipes.in_json, recipe, callers, seconds)
        yield f"recipe: {recipe}, {callers} in flight", {"JSON at the leader": way}


def programs() -> Iterator[tuple[str, Ways]]:
    for work, run in (
        ("a lock's hand-over", clients.hand_over),
        ("50 idle waiters for a lock", clients.idle_waiters),
        ("a crashed holder blocks its lock", clients.crashed_holder),
        (KILLS, clients.leader_kills),
    ):
        yield (
            work,
            {PYTHON: partial(run, clients.python_client), "the example": partial(run, clients.example)},
        )
    yield "10 000 idle waits", {"JSON at the leader": clients.idle_waits}
    yield "10 000 waiters at once", {"JSON at the leader": locks.idle_waiters}


def selected(work: str, ways: Ways, pattern: str) -> Ways:
    names = [name for name in ways if re.search(pattern, f"{work}, {name}")]
    return {name: way for name, way in ways.items() if names and name in (PYTHON, *names)}


def measure(cluster: ProcessCluster, ways: Ways, rounds: int) -> dict[str, list[Figures]]:
    """Another way begins each round, so that no way always inherits the same one's leftovers."""
    found: dict[str, list[Figures]] = {name: [] for name in ways}
    names = list(ways)
    for _ in range(rounds):
        for name in names:
            found[name].append(ways[name](cluster))
        names = names[1:] + names[:1]
    return found


def spelled(number: float) -> str:
    return f"{number:,.0f}".replace(",", " ") if number >= 100 else f"{number:.3g}"


def lines(work: str, found: dict[str, list[Figures]]) -> Iterator[str]:
    """The ratio is that of the first figure, and is taken within each round."""
    for name, rounds in found.items():
        units, ratio = list(rounds[0]), ""
        figures = ", ".join(f"{spelled(median(each[unit] for each in rounds))} {unit}" for unit in units)
        pairs = [(own[units[0]], python[units[0]]) for own, python in zip(rounds, found.get(PYTHON, []))]
        if name != PYTHON and pairs and all(python for _, python in pairs):
            ratio = f"{median(own / python for own, python in pairs):.2f}"
        yield f"| {work} | {name} | {figures} | {ratio} |"


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m bench.json_puts", description=__doc__)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=1.0, help="of a burst of puts, gets or locks")
    parser.add_argument("--rows", default="", metavar="REGEX")
    options = parser.parse_args()
    end_orderly()
    keep_bytecode()
    with data_directory(None) as directory, ProcessCluster(directory / "nodes") as cluster:
        say(str(machine(directory)))
        rates.fill(cluster)
        for work, ways in bursts(0.2):  # warms up
            measure(cluster, selected(work, ways, options.rows), 1)
        print("| work | way | figures | first figure / Python client's |\n|---|---|---|---|")
        for work, ways in (*bursts(options.seconds), *programs()):
            rounds = 1 if work == KILLS else options.rounds
            for line in lines(work, measure(cluster, selected(work, ways, options.rows), rounds)):
                print(line, flush=True)


if __name__ == "__main__":
    main()
