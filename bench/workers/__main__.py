"""Measures the jobs a second of a queue's worker, beside BullMQ on a Redis that syncs each write.

    apt-get install redis-server && pip install redis
    python -m bench.workers

Workers drain a backlog, and note when each job begins. The rate is that of the middle 70 % of the jobs. It
ends with exit code 1 if a ratio misses its goal.
"""

import argparse
import shutil
import statistics
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

from assentd import Client, Queue
from bench import harness
from bench.machine_description import cores_and_processor
from bench.recipes.services import Assent, Redis
from tests.system.node import package

SIDES: Final = "asyncio", "threads", "node", "bullmq"
_DRAIN_SECONDS: Final = 300


class Load(NamedTuple):
    jobs: int
    concurrency: int  # of each process
    goal: float = 0.0  # the least ratio to BullMQ, with asyncio and in Node.js
    size_bytes: int = 200
    most_ms: int = 0  # each job takes a random time up to this
    processes: int = 1


LOADS: Final = {
    "concurrency 1": Load(1500, 1, 0.27),
    "concurrency 16": Load(12_000, 16, 0.6),
    "concurrency 64": Load(20_000, 64, 1.0),
    "64, jobs of 0 to 50 ms": Load(6000, 64, most_ms=50),
    "16, jobs of 100 kB": Load(1500, 16, size_bytes=100_000),
    "8 processes of 16": Load(30_000, 16, processes=8),
}


def _drain(command: list[str], load: Load, is_empty: Callable[[], bool]) -> float:
    """Returns the jobs a second. Each worker begins at a line of input, and reports at the input's end."""
    with ExitStack() as stack:
        command = [*command, str(load.concurrency), str(load.most_ms)]
        start = partial(subprocess.Popen, command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        workers = [stack.enter_context(start()) for _ in range(load.processes)]
        for worker in workers:
            stack.callback(worker.kill)
            assert worker.stdout is not None and worker.stdout.readline() == "ready\n"
        for worker in workers:
            print(file=worker.stdin, flush=True)
        deadline = time.monotonic() + _DRAIN_SECONDS
        while not is_empty():
            if time.monotonic() > deadline:
                raise TimeoutError("the workers do not drain the queue")
            time.sleep(0.25)
        began_ns = [int(word) for worker in workers for word in worker.communicate()[0].split()]
    assert len(began_ns) == load.jobs, f"{len(began_ns)} runs of {load.jobs} jobs"
    return harness.middle_rate(began_ns)


def _assent(side: str, load: Load, folder: Path, script: str) -> float:
    with (assent := Assent(folder)).running(), assent.connect_when_ready() as client:
        per_put = min(128, 1_000_000 // load.size_bytes)
        for left in range(load.jobs, 0, -per_put):
            Queue(client, "/jobs").put(*["x" * load.size_bytes] * min(left, per_put))
        program = ["node", script] if side == "node" else [sys.executable, "-m", "bench.workers.worker"]
        return _drain([*program, side, ",".join(assent.endpoints)], load, partial(_is_empty, client))


def _is_empty(client: Client) -> bool:
    return not client.prefix("/jobs/jobs/", count_only=True).count


def _bullmq(_: str, load: Load, folder: Path, script: str) -> float:
    with (redis := Redis(folder)).running(), redis.connect_when_ready() as client:
        port = str(client.get_connection_kwargs()["port"])
        subprocess.run(["node", script, "fill", port, str(load.jobs), str(load.size_bytes)], check=True)
        client.wait(2, 60_000)
        lists = "bull:jobs:wait", "bull:jobs:active"
        return _drain(["node", script, "bullmq", port], load, lambda: not client.exists(*lists))


def _compare(name: str, options: argparse.Namespace, script: str) -> bool:
    """Prints a row. Returns False if it misses its goal."""
    load = LOADS[name]._replace(jobs=int(LOADS[name].jobs * options.scale))
    rates: dict[str, list[float]] = {side: [] for side in options.sides}
    for side in options.sides * options.rounds:
        with harness.data_directory(options.directory) as folder:
            rates[side].append((_bullmq if side == "bullmq" else _assent)(side, load, folder, script))
    cells, is_reached = [], True
    for side, own in rates.items():
        cells.append(f"{statistics.median(own):.0f}")
        if "bullmq" in rates and side != "bullmq":
            ratio = statistics.median(one / other for one, other in zip(own, rates["bullmq"]))
            cells[-1] += f" ({ratio:.2f})"
            is_reached &= side == "threads" or ratio >= load.goal
    harness.print_row(name, *cells, load.goal or "")
    return is_reached


def main(arguments: list[str] | None = None) -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--sides", nargs="+", choices=SIDES, default=list(SIDES))
    parser.add_argument("--loads", nargs="+", choices=LOADS, default=list(LOADS))
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--scale", type=float, default=1.0, help="of the backlogs")
    parser.add_argument("--directory", type=Path, help="chooses the disk")
    options = parser.parse_args(arguments)
    harness.say(cores_and_processor())
    with harness.data_directory(options.directory) as folder:
        script = str(shutil.copy(Path(__file__).with_name("worker.mjs"), folder))
        if {"node", "bullmq"}.intersection(options.sides):
            package.install(
                folder, package.pack(package.build(folder / "source"), folder), "bullmq", "ioredis"
            )
        harness.print_row("load", *options.sides, "goal", is_head=True)
        return int(not all([_compare(name, options, script) for name in options.loads]))  # noqa: C419 (all rows)


if __name__ == "__main__":
    harness.end_orderly()
    sys.exit(main())
