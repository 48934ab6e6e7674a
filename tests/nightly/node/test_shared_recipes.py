"""Node.js shares queues and semaphores with Python's clients of this code and of the last release."""

import shutil
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest

from kvstore.client import Client
from kvstore.recipes import Queue, Semaphore
from tests.harness.deployed_program import Program
from tests.harness.process_cluster import ProcessCluster
from tests.promises.docs.tour import environment
from tests.promises.golden.releases import unpack_program
from tests.system.node import package

pytestmark = [
    pytest.mark.skipif(shutil.which("npm") is None, reason="npm is not installed"),
]

WAIT_SECONDS = 90
KILLS = 10
BACKLOG = 20  # a put is quicker than a job, so the last wait would grow with the test's duration
PYTHON = """
import asyncio, logging, os, signal, threading, time
from contextlib import suppress
from assentd import *
logging.basicConfig(level=logging.ERROR)  # the client may warn of an election
client, options = Client(timeout_seconds=90), {"ttl_seconds": 90, "max_attempts": 1}
"""
JAVASCRIPT = """
import { setTimeout as sleep } from "node:timers/promises";
import { connect } from "assentd";
const client = await connect({ timeoutMs: 90_000 });
"""
# Each prints a job once the cluster has confirmed that it is done. One wasted attempt makes a job dead.
WORKERS = {
    "old": """
is_over = threading.Event()
signal.signal(signal.SIGTERM, lambda *_: is_over.set())
print("ready")
while not is_over.is_set():
    with suppress(QueueEmpty):
        with Queue(client, "/q", **options).take(wait_seconds=1) as job:
            time.sleep(0.01)
        print(job.value.decode())
client.close()
""",
    "threads": r"""
def handle(job):
    time.sleep(0.05)
    job.done()
    os.write(1, job.value + b"\n")

signal.signal(signal.SIGTERM, signal.default_int_handler)
with suppress(KeyboardInterrupt), client:
    with Queue(client, "/q", **options).work(handle, concurrency=3) as worker:
        os.write(1, b"ready\n")
        worker.wait()
""",
    "asyncio": """
async def handle(job):
    await asyncio.sleep(0.05)
    await job.done()
    print(job.value.decode())

async def main():
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, asyncio.current_task().cancel)
    async with AsyncClient(timeout_seconds=90) as client:
        async with Queue(client, "/q", **options).work(handle, concurrency=3) as worker:
            print("ready")
            await worker.wait()

with suppress(asyncio.CancelledError):
    asyncio.run(main())
""",
    "node": """
const worker = client.work("/q", async (job) => {
  await sleep(50);
  await job.done();
  console.log(job.value);
}, { concurrency: 3, ttlSeconds: 90, maxAttempts: 1 });
process.on("SIGTERM", () => worker.stop());
console.log("ready");
await worker.wait();
await client.close();
""",
}
# Each holds a slot until its name is a key.
HOLDERS = {
    "old": """
with Semaphore(client, "/s", 2, ttl_seconds=90):
    print("held")
    while client.get("/old") is None:
        time.sleep(0.05)
""",
    "node": """
const work = async () => {
  console.log("held");
  while (!(await client.get("/node"))) await sleep(50);
};
await client.lock("/s", work, { size: 2, ttlSeconds: 90 });
await client.close();
""",
}


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    folder = tmp_path_factory.mktemp("shared")
    unpack_program(folder / "released")
    package.install(folder / "app", package.pack(package.build(folder / "built"), folder / "packed"))
    yield folder
    shutil.rmtree(folder)


def running(kind, code, folder, cluster):
    variables = environment(cluster) | ({"PYTHONPATH": str(folder / "released")} if kind == "old" else {})
    if kind == "node":
        command = ["node", "--input-type=module", "--eval", JAVASCRIPT + code]
    else:
        command = [sys.executable, "-P", "-u", "-c", PYTHON + code]
    return Program(cluster.directory / kind, command, variables, cwd=folder / "app")


def test_no_job_is_lost_doubled_or_dead_through_ten_leader_kills_and_twenty_redeploys(folder, tmp_path):
    with ProcessCluster(tmp_path) as cluster, ExitStack() as stack:
        client = stack.enter_context(Client(cluster.endpoints, timeout_seconds=WAIT_SECONDS))
        queue, values, is_over = Queue(client, "/q"), [], threading.Event()
        workers = [stack.enter_context(running(*each, folder, cluster)) for each in WORKERS.items()]

        def produce():
            while not is_over.wait(0.01):
                if queue.length() < BACKLOG:
                    queue.put(value := str(len(values)), delay_seconds=0.2 * (len(values) % 5 == 0))
                    values.append(value)

        def await_progress():
            for lines, enough in [(worker.lines, len(worker.lines()) + 10) for worker in workers]:
                cluster.wait_for("jobs", lambda n=enough, it=lines: len(it()) >= n, WAIT_SECONDS)

        producer = stack.enter_context(ThreadPoolExecutor(1)).submit(produce)
        stack.callback(is_over.set)
        for kill in range(KILLS):
            await_progress()
            workers[(kill + 2) % len(workers)].redeploy()
            cluster.kill(leader := cluster.wait_for_leader())
            workers[kill % len(workers)].redeploy()  # while there is no leader
            await_progress()
            cluster.start(leader)
            cluster.wait_until_caught_up(leader)
        is_over.set()
        producer.result()

        cluster.wait_for("all jobs", lambda: not queue.length(), WAIT_SECONDS)
        for worker in workers:
            worker.stop()
        assert queue.counts().dead == 0
        assert sorted((line for worker in workers for line in worker.lines()), key=int) == values


@pytest.mark.parametrize(("first", "last"), [("node", "old"), ("old", "node")])
def test_three_kinds_of_clients_share_one_semaphore(folder, tmp_path, first, last):
    with ProcessCluster(tmp_path, 1) as cluster, ExitStack() as stack:
        client = stack.enter_context(Client(cluster.endpoints, timeout_seconds=WAIT_SECONDS))
        stack.enter_context(Semaphore(client, "/s", 2, ttl_seconds=WAIT_SECONDS))
        holder = stack.enter_context(running(first, HOLDERS[first], folder, cluster))
        cluster.wait_for("the second holder", holder.lines, WAIT_SECONDS)
        waiter = stack.enter_context(running(last, HOLDERS[last], folder, cluster))

        def versions():
            return sorted(each.version for each in client.prefix("/s/").items if each.value == b"size=2")

        cluster.wait_for("the waiter", lambda: versions() == [1, 2, 2], WAIT_SECONDS)
        assert not waiter.lines()
        client.put(f"/{first}", "")
        cluster.wait_for("the hand-over", lambda: waiter.lines() and versions() == [2, 2], WAIT_SECONDS)
