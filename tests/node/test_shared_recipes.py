"""Node.js shares queues and semaphores with Python's clients of this code and of the last release."""

from __future__ import annotations

import shutil
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager

import pytest

from kvstore.client import Client
from kvstore.recipes import Queue, Semaphore
from tests.docs.tour import environment
from tests.golden.releases import unpack_program
from tests.harness.process_cluster import ProcessCluster
from tests.node import package

pytestmark = [
    pytest.mark.full,
    pytest.mark.skipif(shutil.which("npm") is None, reason="npm is not installed"),
]

WAIT_SECONDS = 90
KILLS = 10
BACKLOG = 20  # a put is quicker than a job, so the last wait would grow with the test's duration
PYTHON = "from assentd import *\nimport time\nclient = Client(timeout_seconds=90)\n"
JAVASCRIPT = """
import { setTimeout as sleep } from "node:timers/promises";
import { connect } from "assentd";
const client = await connect({ timeoutMs: 90_000 });
"""
# Each prints a job once the cluster has confirmed that it is done.
WORKERS = {
    "old": """
while True:
    with Queue(client, "/q", ttl_seconds=90).take() as job:
        time.sleep(0.01)
    print(job.value.decode())
""",
    "node": """
while (true) console.log(await client.take("/q", ({ value }) => sleep(10, value), { ttlSeconds: 90 }));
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


@contextmanager
def running(kind, code, folder, cluster):
    """Yields a function that returns the lines that the program has printed. It fails if the program has."""
    variables = environment(cluster) | {"PYTHONPATH": str(folder / "released")}
    if kind == "node":
        command = ["node", "--input-type=module", "--eval", JAVASCRIPT + code]
    else:
        command = [sys.executable, "-P", "-u", "-c", PYTHON + code]
    output = cluster.directory / f"{kind}.out"

    def lines():
        assert not program.poll(), f"the program {kind} has failed"
        return output.read_text().split("\n")[:-1]

    with (
        output.open("w") as file,
        subprocess.Popen(command, stdout=file, env=variables, cwd=folder / "app") as program,
    ):
        try:
            yield lines
        finally:
            program.kill()


def test_no_job_is_lost_or_finished_twice_through_ten_leader_kills(folder, tmp_path):
    with ProcessCluster(tmp_path) as cluster, ExitStack() as stack:
        client = stack.enter_context(Client(cluster.endpoints, timeout_seconds=WAIT_SECONDS))
        queue, values, is_over = Queue(client, "/q"), [], threading.Event()
        workers = [stack.enter_context(running(*each, folder, cluster)) for each in WORKERS.items()]

        def finished():
            return [line for lines in workers for line in lines()]

        def produce():
            while not is_over.wait(0.01):
                if len(values) < len(finished()) + BACKLOG:
                    queue.put(value := str(len(values)), delay_seconds=0.2 * (len(values) % 5 == 0))
                    values.append(value)

        def await_progress():
            for lines in workers:
                enough = len(lines()) + 10
                cluster.wait_for("jobs", lambda n=enough, it=lines: len(it()) >= n, WAIT_SECONDS)

        producer = stack.enter_context(ThreadPoolExecutor(1)).submit(produce)
        stack.callback(is_over.set)
        for _ in range(KILLS):
            await_progress()
            cluster.kill(leader := cluster.wait_for_leader())
            await_progress()
            cluster.start(leader)
            cluster.wait_until_caught_up(leader)
        is_over.set()
        producer.result()

        cluster.wait_for("all jobs", lambda: not queue.length() and {*finished()} >= {*values}, WAIT_SECONDS)
        assert sorted(finished(), key=int) == values


@pytest.mark.parametrize(("first", "last"), [("node", "old"), ("old", "node")])
def test_three_kinds_of_clients_share_one_semaphore(folder, tmp_path, first, last):
    with ProcessCluster(tmp_path, 1) as cluster, ExitStack() as stack:
        client = stack.enter_context(Client(cluster.endpoints, timeout_seconds=WAIT_SECONDS))
        stack.enter_context(Semaphore(client, "/s", 2, ttl_seconds=WAIT_SECONDS))
        holder = stack.enter_context(running(first, HOLDERS[first], folder, cluster))
        cluster.wait_for("the second holder", holder, WAIT_SECONDS)
        waiter = stack.enter_context(running(last, HOLDERS[last], folder, cluster))

        def versions():
            return sorted(each.version for each in client.prefix("/s/").items if each.value == b"size=2")

        cluster.wait_for("the waiter", lambda: versions() == [1, 2, 2], WAIT_SECONDS)
        assert not waiter()
        client.put(f"/{first}", "")
        cluster.wait_for("the hand-over", lambda: waiter() and versions() == [2, 2], WAIT_SECONDS)
