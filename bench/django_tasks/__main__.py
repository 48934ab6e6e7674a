"""Measures Django's tasks on three nodes of Assent, beside django-tasks-db on one PostgreSQL.

    apt-get install postgresql && pip install django-tasks-db psycopg
    python -m bench.django_tasks

Workers drain a backlog, and each result says when its task began. The rate is that of the middle 70 % of the
tasks. Then tasks come one by one to the idle workers. It ends with exit code 1 if a ratio misses its goal.
"""

import argparse
import os
import random
import statistics
import subprocess
import sys
import time
from contextlib import ExitStack
from pathlib import Path
from typing import Any, Final

import django
from django.core.management import call_command
from django.tasks import task_backends

from bench import harness
from bench.machine_description import cores_and_processor
from bench.recipes.services import Assent
from tests.lab.campaigns.web_servers.postgres import postgres
lazy from bench.django_tasks.tasks import note

WORKERS: Final = {
    "default": [["assent_worker", "--concurrency=16"]],
    "database": [["db_worker", "--backend=database", "--no-startup-delay"]] * 4,
}
_RATE_GOAL: Final = 2.0
_DELAY_GOAL: Final = 1 / 20
_IDLE_TASKS: Final = 20
_WAIT_SECONDS: Final = 300


def _began_ns(result: Any, look_seconds: float = 0.25) -> int:
    deadline = time.monotonic() + _WAIT_SECONDS
    while not (result := task_backends[result.backend].get_result(result.id)).is_finished:
        if time.monotonic() > deadline:
            raise TimeoutError("the workers do not run the task")
        time.sleep(look_seconds)
    assert result.attempts == 1, result
    return int(result.return_value)


def _measure(backend: str, count: int, text: str) -> tuple[float, float]:
    """Returns the tasks a second, and the milliseconds from enqueue() to a task at an idle worker."""
    task = note.using(backend=backend)
    results = [task.enqueue(text) for _ in range(count)]
    if backend == "database":
        django.db.connection.cursor().execute("ANALYZE")
    with ExitStack() as stack:
        for arguments in WORKERS[backend]:
            worker = subprocess.Popen([sys.executable, "-m", "django", *arguments, "--verbosity=0"])
            stack.callback(stack.enter_context(worker).terminate)
        _began_ns(results[-1])
        rate = harness.middle_rate([*map(_began_ns, results)])
        delays_ms = []
        for _ in range(_IDLE_TASKS):
            time.sleep(random.uniform(0.1, 1.1))  # out of step with a worker that polls
            called_ns, result = time.monotonic_ns(), task.enqueue(text)
            time.sleep(0.1)
            delays_ms.append((_began_ns(result, 0.05) - called_ns) / 1e6)
    return rate, statistics.median(delays_ms)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--tasks", type=int, default=4000)
    parser.add_argument("--bytes", type=int, default=200, help="of a task's argument")
    parser.add_argument("--postgres", type=Path, help="the folder of initdb, by default Debian's")
    options = parser.parse_args()
    harness.say(cores_and_processor())
    with ExitStack() as stack:
        stack.enter_context(postgres(options.postgres or max(Path("/usr/lib/postgresql").glob("*/bin"))))
        assent = Assent(stack.enter_context(harness.data_directory(None)))
        stack.enter_context(assent.running())
        assent.connect_when_ready().close()
        os.environ["ASSENT_ENDPOINTS"] = ",".join(assent.endpoints)
        os.environ["DJANGO_SETTINGS_MODULE"] = "bench.django_tasks.settings"
        django.setup()
        call_command("migrate", verbosity=0)
        stack.callback(django.db.connections.close_all)
        rounds: dict[str, list[tuple[float, float]]] = {backend: [] for backend in WORKERS}
        for backend in [*WORKERS] * options.rounds:
            rounds[backend].append(_measure(backend, options.tasks, "x" * options.bytes))
            harness.say(f"{backend}: {rounds[backend][-1][0]:.0f} a second, {rounds[backend][-1][1]:.1f} ms")
    (rate, delay), (its_rate, its_delay) = (map(statistics.median, zip(*each)) for each in rounds.values())
    print("| | Assent | django-tasks-db | ratio | goal |\n|---|---|---|---|---|")
    print(f"| tasks a second | {rate:.0f} | {its_rate:.0f} | {rate / its_rate:.2f} | {_RATE_GOAL:g} |")
    print(f"| ms to begin | {delay:.1f} | {its_delay:.0f} | {delay / its_delay:.3f} | {_DELAY_GOAL:g} |")
    return int(rate / its_rate < _RATE_GOAL or delay / its_delay > _DELAY_GOAL)


if __name__ == "__main__":
    harness.end_orderly()
    sys.exit(main())
