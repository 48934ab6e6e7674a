"""The imports that `multiprocessing` repeats start no schedule and no worker, but a child's own call does."""

import subprocess
import sys

import pytest

from tests.harness.waiting import WAIT_SECONDS

APP = """
import os, sys, threading
from assentd import Client, Queue, Schedule
client = Client(os.environ["ENDPOINTS"])

def start():
    Schedule(client, str(os.getpid()), 3600)(lambda: None)
    Queue(client, "/q").work(print)
    names = {each.name for each in threading.enumerate()}
    print(sorted(names & {"assent-schedule", "assent-worker"}), flush=True)

start()
"""
MAIN = """
import multiprocessing, sys
if __name__ == "__main__" or sys.argv[2:] == []:
    import app
if __name__ == "__main__":
    context = multiprocessing.get_context(sys.argv[1])
    context.set_forkserver_preload(["__main__", *sys.argv[2:]])
    child = context.Process(target=app.start)
    child.start()
    child.join()
"""


@pytest.mark.parametrize("way", ["forkserver", "forkserver app", "spawn"])
def test_only_the_parent_and_a_call_in_the_child_start_anything(cluster, tmp_path, monkeypatch, way):
    (tmp_path / "app.py").write_text(APP)
    (tmp_path / "main.py").write_text(MAIN)
    monkeypatch.setenv("ENDPOINTS", ",".join(cluster.endpoints))
    words = [sys.executable, "main.py", *way.split()]
    done = subprocess.run(words, cwd=tmp_path, capture_output=True, text=True, timeout=2 * WAIT_SECONDS)
    both = str(["assent-schedule", "assent-worker"])
    assert done.stdout.splitlines() == [both, "[]", both], done.stderr
