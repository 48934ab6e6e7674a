"""`manage.py` of a small project, in processes of its own."""

import os
import signal
import subprocess
import sys
from contextlib import contextmanager

import pytest

from kvstore.client import Client
from tests.harness.waiting import WAIT_SECONDS, wait_for
from tests.nobody import nobody
from tests.promises.docs.markdown import ROOT
from tests.unit.kvstore.recipes.timed_cluster import TimedCluster

pytestmark = [pytest.mark.posix]

FILES = {
    "manage.py": "from django.core.management import execute_from_command_line as run\nrun()",
    "shop/settings.py": """
SECRET_KEY, INSTALLED_APPS = "x", ["assentd.django"]
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "shop.sqlite3"}}
TASKS = {"default": {"BACKEND": "assentd.django.Backend", "QUEUES": ["default", "mail"]}}
TASKS["limited"] = {"BACKEND": "assentd.django.Backend", "OPTIONS": {"max_seconds": 0.1}}
""",
    "beside/work.py": """
import asyncio, multiprocessing, time
from django.db import connection
from django.tasks import task

@task(queue_name="mail")
def ask():
    was_closed = connection.connection is None
    connection.ensure_connection()
    print(was_closed, flush=True)
    return input()

@task
async def hang():
    child = multiprocessing.get_context("fork").Process(target=time.sleep, args=[30])
    child.start(), time.sleep(0.2), child.terminate(), child.join()
    print(child.exitcode, flush=True)
    await asyncio.to_thread(time.sleep, 600)
""",
    "test_shop.py": """
from django.test import SimpleTestCase
from beside.work import ask

class Tasks(SimpleTestCase):
    def test_it_waits(self):
        self.assertEqual(ask.get_result(ask.enqueue().id).status, "READY")
""",
}


@pytest.fixture
def manage(tmp_path):
    for name, text in FILES.items():
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text(text)
    (tmp_path / "tmp").mkdir()

    @contextmanager
    def manage(endpoints, *arguments):
        variables = {"ASSENT_ENDPOINTS": endpoints, "DJANGO_SETTINGS_MODULE": "shop.settings"}
        variables |= {"PYTHONPATH": str(ROOT), "TMPDIR": str(tmp_path / "tmp")}
        pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
        command = [sys.executable, "manage.py", *arguments]
        with subprocess.Popen(command, cwd=tmp_path, env=os.environ | variables, text=True, **pipes) as child:
            try:
                yield child
            finally:
                child.kill()

    return manage


def outcome(started, text=""):
    with started as child:
        return (*child.communicate(text, timeout=WAIT_SECONDS), child.returncode)


def test_a_worker_closes_connections_and_drains_at_sigterm(manage):
    with TimedCluster() as cluster, Client(cluster.endpoints) as client:
        endpoints = ",".join(cluster.endpoints)
        enqueue = "from beside.work import ask; [ask.enqueue() for _ in range(3)]"
        assert outcome(manage(endpoints, "shell", "-v0", "-c", enqueue)) == ("", "", 0)
        with manage(endpoints, "assent_worker") as worker:
            assert "/django/default/queues/mail" in worker.stdout.readline()
            print("first", file=worker.stdin, flush=True)
            assert [worker.stdout.readline(), worker.stdout.readline()] == ["True\n"] * 2
            wait_for(lambda: client.prefix("/django/default/queues/default/takers/").count)
            worker.send_signal(signal.SIGTERM)
            wait_for(lambda: not client.prefix("/django/default/queues/default/takers/").count)
            _, logged = worker.communicate("second\n", timeout=WAIT_SECONDS)
        assert (worker.returncode, logged.count("state=SUCCESSFUL")) == (0, 2), logged
        assert client.prefix("/django/default/results/").count == 2


@pytest.mark.parametrize(("backend", "code"), [("default", 0), ("limited", 1)])
def test_a_task_that_hangs_keeps_no_worker_alive_and_its_children_hear_signals(manage, backend, code):
    with TimedCluster() as cluster:
        endpoints = ",".join(cluster.endpoints)
        enqueue = f"from beside.work import hang; hang.using(backend={backend!r}).enqueue()"
        assert outcome(manage(endpoints, "shell", "-v0", "-c", enqueue)) == ("", "", 0)
        with manage(endpoints, "assent_worker", "-v0", "--stop-seconds=0", "--backend", backend) as worker:
            assert worker.stdout.readline() == f"{-signal.SIGTERM}\n"
            if backend == "default":
                worker.send_signal(signal.SIGTERM)
            assert worker.wait(WAIT_SECONDS) == code


def test_tests_have_a_cluster_of_their_own_and_leave_nothing(manage, tmp_path):
    with TimedCluster() as usual, Client(usual.endpoints) as client:
        _, said, code = outcome(manage(",".join(usual.endpoints), "test"))
        assert code == 0 and "Ran 1 test" in said, said
        assert (client.prefix("/").count, [*(tmp_path / "tmp").iterdir()]) == (0, [])


def test_commands_start_without_a_cluster_and_refuse_what_is_wrong(manage):
    with nobody() as down:
        assert outcome(manage(down, "check"))[2] == 0
        for wrong in ("--queue=male", "--concurrency=0", "--backend=other", "--stop-seconds=soon"):
            _, said, code = outcome(manage(down, "assent_worker", wrong))
            assert (code, said.count("\n"), wrong.partition("=")[2] in said) == (1, 1, True), said
