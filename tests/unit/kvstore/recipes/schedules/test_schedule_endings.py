"""Runs that are ended: by their limit, by an operator, and beside workers of release 0.3."""

import asyncio
import functools
import os
import queue
import subprocess
import sys
import threading
from datetime import datetime

import pytest

from kvstore.client import NotHeld
from kvstore.recipes import Jobs, Schedule
from kvstore.recipes.schedules import ending as job_ending
from kvstore.recipes.schedules.function import JobFunction
from kvstore.recipes.schedules.state import Entry, JobState, Plan
from tests.harness.waiting import wait_for
from tests.promises.golden.releases import unpack_program
from tests.unit.kvstore.recipes.either_client import WAIT_SECONDS, NoClient, in_thread
from tests.unit.kvstore.recipes.timed_cluster import TimedCluster

OLD_WORKER = """
import sys
from kvstore.client import Client
from kvstore.recipes import Jobs, Schedule
def job(run):
    print("begun", run.attempt, flush=True)
    print("lost", run.lost.wait(20), flush=True)
client = Client(sys.argv[1:])
Schedule(client, "job", "@yearly", died="retry").start(job)
Jobs(client).run_now("job")
input()
"""


@pytest.fixture
def cluster():
    with TimedCluster() as cluster:
        yield cluster


@pytest.fixture
def jobs(client):
    return Jobs(client)


def claimed(client, **options):
    schedule = Schedule(client, "job", "@yearly", **options)
    assert schedule.claim() is None
    Jobs(client).run_now("job")
    return schedule, schedule.claim()


@pytest.mark.parametrize("why", ["ended at its limit of 0.3 s", "ended by an operator"])
def test_a_run_that_hangs_fails_and_the_job_goes_on(either, client, jobs, monkeypatch, why):
    monkeypatch.setattr(job_ending, "ENDING_SECONDS", 0.05)
    begun, may_end = queue.Queue(), threading.Event()

    def job(run):
        begun.put(run)
        return asyncio.to_thread(may_end.wait) if either.is_awaited else may_end.wait()

    limit = 0.3 if "limit" in why else None
    schedule = Schedule(either.client(), "job", "@yearly", died="retry", max_seconds=limit)
    either.do(schedule.start, job)
    try:
        jobs.run_now("job")
        first = begun.get(timeout=WAIT_SECONDS)
        if limit is None:
            assert [run.due for run in either.do(Jobs(either.client()).end, "job")] == [first.due]
        wait_for(lambda: jobs.get("job").last and first.lost.is_set())
        status = jobs.get("job")
        assert (status.last.error, status.counts) == (why, {"ok": 0, "failed": 1, "died": 0})
        wait_for(lambda: client.get(first.key) is None)  # so its fence holds
        jobs.run_now("job")
        assert begun.get(timeout=WAIT_SECONDS).attempt == 1
    finally:
        may_end.set()
    assert either.do(schedule.stop)


@pytest.mark.parametrize("ending", ["finish", "give_up"])
@pytest.mark.parametrize("limit", [0.05, None])
def test_no_run_begins_while_an_ended_one_winds_down(client, jobs, monkeypatch, limit, ending):
    monkeypatch.setattr(job_ending, "ENDING_SECONDS", WAIT_SECONDS)
    schedule, run = claimed(client, max_seconds=limit, died="retry")
    operator = in_thread(list if limit else lambda: jobs.end("job"))
    assert run.lost.wait(WAIT_SECONDS) and run.remaining() == 0
    jobs.run_now("job")
    assert schedule.claim() is None
    getattr(run, ending)()
    operator.result(WAIT_SECONDS)
    last = jobs.get("job").last
    assert (last.outcome, last.error) == ("failed", run.why_ended) and run.why_ended.startswith("ended")
    assert schedule.claim().attempt == 1


def test_a_run_within_its_limit_leaves_no_timer(client, jobs):
    _, run = claimed(client, max_seconds=3600)
    run.finish()
    wait_for(lambda: all(each.name != "assent-time-limit" for each in threading.enumerate()))
    assert jobs.get("job").last.outcome == "ok" and jobs.end("job") == []


def test_one_of_several_runs_is_ended_and_cannot_record_a_success_later(client, jobs, monkeypatch):
    monkeypatch.setattr(job_ending, "ENDING_SECONDS", 0)
    schedule = Schedule(client, "job", 0.1, overlap="allow", missed="all")
    runs = []
    wait_for(lambda: runs.extend(filter(None, [schedule.claim()])) or len(runs) == 2)
    with pytest.raises(TypeError, match="zone"):
        jobs.end("job", due=datetime(2030, 1, 1))
    assert len(jobs.end("job", due=runs[0].due)) == 1
    with pytest.raises(NotHeld):
        runs[0].finish()
    runs[1].finish()
    assert runs[0].why_ended and jobs.get("job").counts == {"ok": 1, "failed": 1, "died": 0}


def test_a_run_is_not_repeated_if_the_one_that_ends_it_dies():
    state = JobState(Plan("@yearly", "UTC", "latest", "wait", "retry", 1), 10**13)
    state.running.append(Entry(1, 1, lease="a", error="ended by an operator"))
    assert state.take((), 5) is None and (state.last.outcome, state.running) == ("failed", [])


@pytest.mark.posix
def test_the_run_of_a_worker_of_the_last_release_is_ended(cluster, jobs, tmp_path, monkeypatch):
    monkeypatch.setattr(job_ending, "ENDING_SECONDS", 0.2)
    with subprocess.Popen(
        [sys.executable, "-P", "-c", OLD_WORKER, *cluster.endpoints],
        env=os.environ | {"PYTHONPATH": str(unpack_program(tmp_path))},
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    ) as old:
        try:
            assert old.stdout.readline() == "begun 1\n"
            assert len(jobs.end("job")) == 1
            assert old.stdout.readline() == "lost True\n"
            jobs.run_now("job")
            assert old.stdout.readline() == "begun 1\n"
            assert jobs.get("job").counts == {"ok": 0, "failed": 1, "died": 0}
        finally:
            old.kill()


@pytest.mark.parametrize("limit", [0, -1, float("nan"), "soon"])
def test_a_wrong_limit(limit):
    with pytest.raises((TypeError, ValueError), match="max_seconds"):
        Schedule(NoClient(), "job", 1, max_seconds=limit)


def passing(function):
    return functools.wraps(function)(lambda *arguments, **options: function(*arguments, **options))


def test_the_arguments_of_a_function_behind_decorators():
    def work(session, run=None):
        return session, run

    class Site:
        @passing
        def work(self):
            return "site"

    def result(function):
        return JobFunction(function, may_be_awaited=False)("run")

    supplied = functools.wraps(work)(lambda: work("db"))
    assert result(supplied) == result(passing(supplied)) == ("db", None)
    assert result(functools.wraps(work)(lambda run: work("db", run))) == ("db", "run")
    assert result(passing(work)) == result(functools.cache(work)) == ("run", None)
    assert result(functools.partial(passing(work), "db")) == ("db", None)
    assert result(Site().work) == "site"


def test_a_generator_is_no_job():
    def steps():
        yield

    async def async_steps():
        yield

    for function in (steps, async_steps):
        with pytest.raises(TypeError, match="generator"):
            JobFunction(function, may_be_awaited=True)
        with pytest.raises(TypeError, match="generator"):
            JobFunction(passing(function), may_be_awaited=True)(None)
