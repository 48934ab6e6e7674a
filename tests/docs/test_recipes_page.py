"""docs/recipes.md: its code runs, from top to bottom."""

from __future__ import annotations

import os
import re
import signal
import subprocess
import sys
from subprocess import PIPE

import pytest

from kvstore.client import Client
from kvstore.recipes import Queue
from tests.docs.markdown import ROOT, blocks
from tests.harness.waiting import wait_for
from tests.kvstore.recipes.timed_cluster import TimedCluster


@pytest.mark.full
def test_its_code_runs():
    code = "\n".join(block.text for block in blocks(ROOT / "docs" / "recipes.md") if block.info == "python")
    assert "assert " in code
    with TimedCluster() as cluster:
        done = subprocess.run(
            [sys.executable, "-c", code],
            capture_output=True,
            text=True,
            env=os.environ | {"ASSENT_ENDPOINTS": ",".join(cluster.endpoints), "PYTHONPATH": str(ROOT)},
            timeout=60,
        )
    logged = re.sub(r"event=job_dead .*\n", "", done.stderr)  # an example shows it
    assert (done.returncode, logged) == (0, "")


WORKERS = [each.text for each in blocks(ROOT / "docs" / "recipes.md") if each.info == "python worker"]


@pytest.mark.full
@pytest.mark.posix
@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT], ids=["SIGTERM", "Ctrl-C"])
@pytest.mark.parametrize("at", [0, 1], ids=["threads", "asyncio"])
def test_its_workers_finish_their_jobs_at_a_signal_and_end_with_0(at, number):
    wait = "await asyncio.to_thread(input)" if at else "input()"
    code = WORKERS[at].replace("flush=True)", f"flush=True); {wait}")
    with TimedCluster() as cluster, Client(cluster.endpoints) as client:
        queue = Queue(client, "/app/films")
        queue.put("film")
        variables = os.environ | {"ASSENT_ENDPOINTS": ",".join(cluster.endpoints), "PYTHONPATH": str(ROOT)}
        with subprocess.Popen(
            [sys.executable, "-c", code], stdin=PIPE, stdout=PIPE, stderr=PIPE, text=True, env=variables
        ) as worker:
            try:
                assert worker.stdout.readline() == "b'film' 1\n"
                wait_for(lambda: client.prefix("/app/films/takers/").count)
                worker.send_signal(number)
                wait_for(lambda: not client.prefix("/app/films/takers/").count)
                assert (*worker.communicate("\n", timeout=60), worker.returncode) == ("", "", 0)
            finally:
                worker.kill()
        assert (queue.length(), client.leases().ids) == (0, [])
