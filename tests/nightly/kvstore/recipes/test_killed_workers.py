"""Real nodes and real workers: one worker is killed, one is stopped for longer than its lease lasts, and the
leader is killed as well."""

import os
import signal
import subprocess
import sys

import pytest

from kvstore.client import Client
from kvstore.recipes import Queue, Semaphore
from tests.harness.process_cluster import ProcessCluster
from tests.unit.project.tree import ROOT

WAIT_SECONDS = 30.0
WORKER = """
from kvstore.client import Client, NotHeld
from kvstore.recipes import Queue, Semaphore

with Client() as client:
    slot = Semaphore(client, "/slots", 2, ttl_seconds=2).acquire()
    job = Queue(client, "/queue", ttl_seconds=2).take()
    print("taken", flush=True)
    job.lost.wait()
    try:
        job.done()
    except NotHeld:
        print("too late", flush=True)
"""


@pytest.mark.posix
def test_others_get_what_they_held(tmp_path):
    with ProcessCluster(tmp_path) as cluster, Client(cluster.endpoints) as client:
        queue, slots = Queue(client, "/queue"), Semaphore(client, "/slots", 2, wait_seconds=WAIT_SECONDS)
        queue.put("a", "b")
        env = os.environ | {"ASSENT_ENDPOINTS": ",".join(cluster.endpoints), "PYTHONPATH": str(ROOT)}
        workers = [
            subprocess.Popen([sys.executable, "-c", WORKER], env=env, stdout=subprocess.PIPE, text=True)
            for _ in range(2)
        ]
        try:
            killed, stopped = workers
            assert [worker.stdout.readline() for worker in workers] == ["taken\n"] * 2
            killed.kill()
            stopped.send_signal(signal.SIGSTOP)
            cluster.kill(cluster.wait_for_leader(WAIT_SECONDS))
            jobs = [queue.take(wait_seconds=WAIT_SECONDS) for _ in range(2)]
            assert sorted((job.value, job.attempt) for job in jobs) == [(b"a", 2), (b"b", 2)]
            assert len({slots.acquire().token for _ in range(2)}) == 2
            stopped.send_signal(signal.SIGCONT)
            assert stopped.communicate(timeout=WAIT_SECONDS) == ("too late\n", None)
            for job in jobs:
                job.done()
        finally:
            for worker in workers:
                worker.kill()
                worker.communicate()
