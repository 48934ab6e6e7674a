"""Programs that end while a run of their schedule goes on."""

import subprocess
import sys

import pytest

from kvstore.client import Client
from kvstore.recipes import Jobs
from tests.unit.kvstore.recipes.either_client import WAIT_SECONDS
from tests.unit.kvstore.recipes.timed_cluster import TimedCluster

# The job goes on only once the program's end has stopped the schedule, and then asks for another run.
THREADS = """
import sys, threading, time
from kvstore.client import Client
from kvstore.recipes import Jobs, Schedule

client, begun = Client(sys.argv[2:]), threading.Event()
schedule = Schedule(client, "job", "@yearly", ttl_seconds=600, exit_seconds=float(sys.argv[1]))

def job():
    begun.set()
    while schedule._is_started or sys.argv[1] != "20":
        time.sleep(0.01)
    Jobs(client).run_now("job")

schedule.start(job)
Jobs(client).run_now("job")
begun.wait()
"""
TASKS = """
import asyncio, sys
from kvstore.client import AsyncClient
from kvstore.recipes import Jobs, Schedule

client, begun = AsyncClient(sys.argv[2:]), asyncio.Event()
schedule = Schedule(client, "job", "@yearly", ttl_seconds=600, exit_seconds=float(sys.argv[1]))

async def job():
    begun.set()
    while schedule._is_started or sys.argv[1] != "20":
        await asyncio.sleep(0.01)
    await Jobs(client).run_now("job")

async def main():
    await schedule.start(job)
    await Jobs(client).run_now("job")
    await begun.wait()

asyncio.run(main())
"""
CLOSED_BY_A_HANDLER = THREADS + "import atexit; atexit.register(client.close)"
BESIDE_A_THREAD = THREADS + "threading.Thread(target=threading.main_thread().join).start()"
IN_A_CHILD_WITH_A_POOL = f"""
import concurrent.futures, multiprocessing
pool = concurrent.futures.ThreadPoolExecutor()
def work():
    pool.submit(int).result()
    exec({THREADS!r}, {{}})
multiprocessing.get_context("fork").Process(target=work).start()
"""


def end_of(program, exit_seconds):
    """Returns the status of the job after the program's end, and what the program has logged."""
    with TimedCluster() as cluster, Client(cluster.endpoints) as client:
        command = [sys.executable, "-c", program, exit_seconds, *cluster.endpoints]
        done = subprocess.run(command, capture_output=True, text=True, timeout=2 * WAIT_SECONDS, check=True)
        return Jobs(client).get("job"), done.stderr


@pytest.mark.parametrize(
    "program",
    [
        THREADS,
        TASKS,
        CLOSED_BY_A_HANDLER,
        BESIDE_A_THREAD,
        pytest.param(IN_A_CHILD_WITH_A_POOL, marks=pytest.mark.posix),
    ],
    ids=["threads", "tasks", "closed by a handler", "beside a thread", "in a child with a pool"],
)
def test_a_program_finishes_its_run_and_claims_no_other(program):
    job, said = end_of(program, "20")
    assert (job.counts, job.running, job.is_requested) == ({"ok": 1, "failed": 0, "died": 0}, [], True), said
    assert "Traceback" not in said and "run_abandoned" not in said


@pytest.mark.parametrize("program", [THREADS, TASKS], ids=["threads", "tasks"])
def test_a_run_that_takes_too_long_is_logged_and_released(program):
    job, said = end_of(program, "0.05")
    assert (job.last.outcome, job.running) == ("died", [])
    assert said.count("event=run_abandoned") == 1 and "Traceback" not in said
