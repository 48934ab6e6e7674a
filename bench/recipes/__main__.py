"""Measures the recipes beside kazoo on ZooKeeper and redis-py on Redis.

    apt-get install zookeeper redis-server && pip install kazoo redis
    python -m bench.recipes

It ends with exit code 1 if a ratio misses its goal.
"""

import argparse
import statistics
import sys
from contextlib import ExitStack
from pathlib import Path
from typing import Final

from bench import harness
from bench.machine_description import cores_and_processor
from bench.recipes.bursts import Figures, burst
from bench.recipes.services import Assent, Redis, Service, ZooKeeper

# The peer of each work, and the least ratio to its rate, by the number of programs.
GOALS: Final[dict[str, tuple[type[ZooKeeper | Redis], dict[int, float]]]] = {
    "counter": (ZooKeeper, {1: 1.3, 16: 9}),
    "queue": (ZooKeeper, {1: 2, 16: 6}),
    "semaphore": (ZooKeeper, {1: 2, 16: 3}),
    "lock": (ZooKeeper, {1: 1.1, 16: 1.2}),
    "rate limit": (Redis, {1: 0.45, 16: 0.3}),
    "put with a TTL": (Redis, {1: 0.5, 16: 0.35}),
}


def _compare(work: str, programs: int, sides: list[Service], options: argparse.Namespace) -> bool:
    """Prints a row. Returns False if it misses its goal."""
    rounds = [[burst(side, work, programs, options.seconds) for side in sides] for _ in range(options.rounds)]
    medians = [Figures(*map(statistics.median, zip(*of_side))) for of_side in zip(*rounds)]
    ratio = statistics.median(each[0].per_second / each[-1].per_second for each in rounds)
    goal = GOALS[work][1].get(programs, 0) if sides[1:] else 0
    cells = (" / ".join(f"{figure:.{int(figure < 100)}f}" for figure in each) for each in zip(*medians))
    compared = (type(sides[1]).__name__, f"{ratio:.2f}", goal or "") if sides[1:] else ("", "", "")
    harness.print_row(work, programs, *compared, *cells)
    return ratio >= goal


def _compare_all(options: argparse.Namespace, folder: Path) -> bool:
    head = "work", "programs", "peer", "ratio", "goal", "a second", "p99, ms", "servers' µs", "clients' µs"
    harness.print_row(*head, is_head=True)
    are_reached = []
    with ExitStack() as stack:
        services: dict[type[Service], Service] = {}
        for work in options.works:
            kinds = [Assent] if options.alone else [Assent, GOALS[work][0]]
            for kind in kinds:
                if kind not in services:
                    services[kind] = kind(folder)
                    stack.enter_context(services[kind].running())
                burst(services[kind], work, 2, min(kind.warm_seconds, 5 * options.seconds))
            sides = [services[kind] for kind in kinds]
            are_reached += [_compare(work, programs, sides, options) for programs in options.programs]
    return all(are_reached)


def main(arguments: list[str] | None = None) -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--works", nargs="+", choices=GOALS, default=list(GOALS))
    parser.add_argument("--programs", nargs="+", type=int, default=[1, 16])
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=2.0, help="of each round")
    parser.add_argument("--alone", action="store_true", help="without the peers")
    parser.add_argument("--directory", type=Path, help="chooses the disk")
    options = parser.parse_args(arguments)
    harness.say(cores_and_processor())
    with harness.data_directory(options.directory) as folder:
        return int(not _compare_all(options, folder))


if __name__ == "__main__":
    harness.end_orderly()
    sys.exit(main())
