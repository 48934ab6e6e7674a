"""docs/jobs.md: each example does what the page says. tests/system/node runs the one for Node.js."""

import importlib.util
import os
import shlex
import signal
import subprocess
import sys
import time
from datetime import datetime
from pathlib import Path
from subprocess import PIPE
from types import SimpleNamespace

import pytest
from httpx2 import Request, Response

from assentd import ConditionFailed, Jobs, NotHeld, Operation, Queue
from tests.harness.waiting import wait_for
from tests.promises.docs.markdown import ROOT, blocks
from tests.unit.kvstore.recipes.timed_cluster import TimedCluster


def shown(info):
    return [block.text for block in blocks(ROOT / "docs" / "jobs.md") if block.info == info]


@pytest.fixture
def clock():
    """The cluster's time, which stands still until a test moves it."""
    return SimpleNamespace(now=time.time())


@pytest.fixture
def page(clock, monkeypatch, tmp_path):
    """The page's code as a module. Programs that a test starts find the same cluster."""
    (tmp_path / "page.py").write_text("\n".join(shown("python")))
    spec = importlib.util.spec_from_file_location("page", tmp_path / "page.py")
    with TimedCluster(lambda: clock.now) as cluster:
        monkeypatch.setenv("ASSENT_ENDPOINTS", ",".join(cluster.endpoints))
        monkeypatch.setenv("PYTHONPATH", str(ROOT))
        spec.loader.exec_module(module := importlib.util.module_from_spec(spec))
        with module.client:
            yield module


def handle_next(queue, handle):
    with queue.take(wait_seconds=0) as job:
        handle(job)
    return job


@pytest.mark.posix
@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT], ids=["SIGTERM", "Ctrl-C"])
@pytest.mark.parametrize("at", [0, 1], ids=["threads", "asyncio"])
def test_a_deploy_finishes_the_running_job_and_leaves_new_ones(page, at, number):
    wait = "await asyncio.to_thread(input)" if at else "input()"
    command = sys.executable, "-c", shown("python worker")[at].replace("flush=True)", f"flush=True); {wait}")
    with subprocess.Popen(command, stdin=PIPE, stdout=PIPE, stderr=PIPE, text=True) as worker:
        try:
            assert worker.stdout.readline() == "b'intro.mov' 1\n"
            wait_for(lambda: page.client.prefix("/app/films/takers/").count)
            worker.send_signal(number)
            wait_for(lambda: not page.client.prefix("/app/films/takers/").count)
            page.films.put("later")
            assert (*worker.communicate("\n", timeout=60), worker.returncode) == ("", "", 0)
        finally:
            worker.kill()
    with page.films.take(wait_seconds=0) as job:
        assert (job.value, job.attempt, page.films.length()) == (b"later", 1, 1)
    assert all(page.client.lease_info(each).ttl_seconds > 60 for each in page.client.leases().ids), "of marks"


def test_a_repeated_put_adds_nothing(page):
    assert (page.films.put("intro.mov", once="order-7"), page.films.length()) == ([page.job_id], 1)


def test_progress_comes_before_the_result_and_a_lost_job_overwrites_neither(page):
    client, key = page.client, f"/app/results/{page.job_id}"
    paused = page.films.take()
    began = client.delete(paused.key + b"/claim").revision
    with page.films.work(page.encode):
        wait_for(lambda: not page.films.length())
    with pytest.raises(ConditionFailed):
        page.encode(paused)
    with pytest.raises(NotHeld):
        paused.done(Operation.put(key, "stale"))
    with client.watch(key, start_revision=began) as watch:
        values = [batch.events[0].value for _, batch in zip(range(4), watch, strict=False)]
    assert values == [b"25 %", b"50 %", b"75 %", b"ready"]
    assert client.get(key).version == 4 and client.get(key).lease


def test_the_vendor_gets_ten_calls_a_second_and_is_obeyed(page, clock):
    def post(status):
        request = Request("POST", "https://vendor.example")
        return Response(int(status), headers={"Retry-After": "30"}, text="no such order", request=request)

    page.post, calls = post, Queue(page.client, "/app/calls", retry_seconds=3600)
    calls.put("429", "404", "503", *["200"] * 7)
    with calls.work(page.call_vendor):
        wait_for(lambda: (counts := calls.counts()).free == counts.taken == 0)
    assert not page.vendor.acquire(wait_seconds=0)
    assert (calls.counts().delayed, calls.counts().dead) == (2, 1)
    with calls.dead.take() as job:
        assert (job.value, job.last_error, job.failed_attempts) == (b"404", "no such order", 1)
    clock.now += 31
    page.client.put("/time", "has passed")
    with calls.take() as job:
        assert (job.value, job.attempt) == (b"429", 1)


def test_a_quiet_tenant_overtakes_what_a_noisy_one_has_beyond_its_share(page):
    assert page.films.cancel(page.job_id)
    for tenant in ["noisy"] * 23 + ["quiet"]:
        page.submit(tenant, tenant)
    order = [handle_next(page.films, id).value for _ in range(24)]
    assert order == [b"noisy"] * 20 + [b"quiet"] + [b"noisy"] * 3


def test_the_last_step_waits_for_every_page_although_one_is_done_twice(page, clock):
    page.start("atlas")
    page.start("atlas")
    assert (page.pages.length(), page.books.length()) == (1000, 1)
    slow = page.pages.take(wait_seconds=0)
    page.pages.put("atlas/7")
    with page.pages.work(page.render, concurrency=16):
        wait_for(lambda: page.pages.length() == 1)
    handle_next(page.books, page.bind)
    assert page.client.get("/app/bound/atlas") is None
    page.render(slow)
    clock.now += 2
    page.client.put("/time", "has passed")
    with page.books.take() as job:
        page.bind(job)
    assert (job.attempt, page.client.get("/app/bound/atlas").value) == (1, b"ready")
    assert (page.books.length(), page.client.prefix("/app/rendered/").count) == (0, 0)


@pytest.mark.posix
def test_a_night_gives_one_job_although_its_run_is_repeated(page, monkeypatch):
    monkeypatch.setenv("PATH", f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}")
    [text] = shown("sh")
    command = shlex.split(text.replace("\\\n", ""))
    jobs, reports = Jobs(page.client), Queue(page.client, "/app/reports")
    with subprocess.Popen(command) as cron:
        try:
            wait_for(jobs.list)
            jobs.run_now("report")
            wait_for(lambda: jobs.list()[0].last)
        finally:
            cron.terminate()
    [report] = jobs.list()
    with reports.take(wait_seconds=0) as job:
        due = job.value.decode()
    assert (report.last.outcome, report.last.due) == ("ok", datetime.fromisoformat(due))
    again = command[command.index("--") + 1 :]
    subprocess.run(again, env=os.environ | {"ASSENT_JOB_DUE": due}, check=True, timeout=60)
    assert reports.length() == 0
