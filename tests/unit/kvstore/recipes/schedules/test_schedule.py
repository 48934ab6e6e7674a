"""Schedules that work in the background, with both clients."""

import asyncio
import os
import queue
import sys
import threading
import time

import pytest

from kvstore.client import AsyncClient, Client, RevisionWentBack
from kvstore.client.steps import Sleep
from kvstore.recipes import Jobs, Schedule
from tests.harness.waiting import wait_for
from tests.unit.kvstore.recipes.either_client import WAIT_SECONDS, NoClient
from tests.unit.kvstore.recipes.timed_cluster import TimedCluster

IDLE_SECONDS = float(os.environ.get("ASSENT_IDLE_SECONDS", "1"))


@pytest.fixture
def cluster():
    with TimedCluster() as cluster:
        yield cluster


@pytest.fixture
def jobs(cluster):
    with Client(cluster.endpoints) as client:
        yield Jobs(client)


def test_each_due_time_is_run_once_by_one_of_the_workers(either):
    runs = []
    schedules = [Schedule(either.client(), "job", 0.1, missed="all") for _ in range(3)]
    for schedule in schedules:
        assert either.do(schedule, function := lambda run: runs.append(run)) is function
    wait_for(lambda: len(runs) >= 6)
    assert all(either.do(schedule.stop) for schedule in schedules)
    tenths = [round(run.due.timestamp() * 10) for run in runs]
    assert tenths == list(range(tenths[0], tenths[0] + len(runs)))


def test_a_worker_wakes_for_a_request_and_outlives_what_its_function_raises(either, jobs, caplog):
    ends = iter([lambda: 1 / 0, lambda: sys.exit(3), lambda: sys.exit(0)])
    schedule = Schedule(either.client(), "job", "@yearly")
    either.do(schedule.start, lambda: next(ends)())
    errors = []
    for count in (1, 2, 3):
        jobs.run_now("job")
        wait_for(lambda count=count: sum(jobs.get("job").counts.values()) == count)
        errors.append(jobs.get("job").last.error)
    assert errors == ["ZeroDivisionError: division by zero", "RuntimeError: the job called sys.exit(3)", ""]
    assert either.do(schedule.stop) and caplog.text.count("event=run_failed") == 2


def test_stop_waits_for_the_runs_and_one_worker_has_several_if_they_may_overlap(either, jobs):
    begun, may_end = queue.Queue(), threading.Event()

    def job(run):
        begun.put(run)
        return asyncio.to_thread(may_end.wait) if either.is_awaited else may_end.wait()

    schedule = Schedule(either.client(), "job", "@yearly", overlap="allow")
    either.do(schedule.start, job)
    try:
        for _ in range(2):
            jobs.run_now("job")
            begun.get(timeout=WAIT_SECONDS)
        assert not either.do(schedule.stop, wait_seconds=0.01)
    finally:
        may_end.set()
    assert either.do(schedule.wait) and jobs.get("job").counts["ok"] == 2


def test_a_run_stops_its_own_schedule_and_a_closed_client_ends_another(either, jobs):
    client = either.client()
    first, second = Schedule(client, "first", "@yearly"), Schedule(client, "second", "@yearly")
    either.do(first.start, lambda: first.stop())
    either.do(second.start, lambda: None)
    with pytest.raises(RuntimeError, match="running already"):
        either.do(second.start, lambda: None)
    jobs.run_now("first")
    assert either.do(first.wait, wait_seconds=WAIT_SECONDS) and jobs.get("first").last.outcome == "ok"
    either.do(client.close)
    assert either.do(second.wait, wait_seconds=WAIT_SECONDS)


def test_a_worker_starts_during_an_outage(either, cluster):
    cluster.lead(None)
    ran = threading.Event()
    schedule = Schedule(either.client(timeout_seconds=0.2), "job", 0.1)
    either.do(schedule.start, ran.set)
    cluster.lead("n2")
    assert ran.wait(WAIT_SECONDS) and either.do(schedule.stop)


@pytest.fixture
def short_pauses(monkeypatch):
    monkeypatch.setattr("kvstore.recipes.schedules.schedule.AGAIN_SECONDS", 0.01)


def start_before_nodes_that_are_behind(either, cluster, is_wiped, function):
    """No watch begins there. Unless they are wiped, they answer no read either."""
    either.do((client := either.client()).put, "/seen", "")

    def fall_behind():
        for node in cluster.nodes.values():
            node.forget()
            node.lags = not is_wiped

    cluster.do(fall_behind)
    client._timeout_seconds = 0.2
    either.do(
        schedule := Schedule(client, "job", 0.1), function
    )  # unlike start(), this begins with the watch
    return schedule


def test_a_schedule_ends_on_a_wiped_cluster(either, cluster, short_pauses):
    schedule = start_before_nodes_that_are_behind(either, cluster, True, lambda: None)
    with pytest.raises(RevisionWentBack):
        either.do(schedule.wait, wait_seconds=WAIT_SECONDS)


def test_a_schedule_outlasts_nodes_that_only_lag(either, cluster, short_pauses, caplog):
    schedule = start_before_nodes_that_are_behind(either, cluster, False, (ran := threading.Event()).set)
    wait_for(lambda: "DeadlineExceeded" in caplog.text)
    schedule._client._timeout_seconds = WAIT_SECONDS
    for node in cluster.nodes.values():
        cluster.do(lambda node=node: (setattr(node, "lags", False), node.apply()))
    assert ran.wait(WAIT_SECONDS) and either.do(schedule.stop)


def test_a_lost_run_is_cancelled_and_repeated(cluster):
    async def main():
        attempts, done = [], asyncio.Event()

        async def job(run):
            try:
                if run.attempt == 1:
                    await client.delete(run.key)
                    await asyncio.sleep(WAIT_SECONDS)
            except asyncio.CancelledError:
                attempts.append("cancelled")
                done.set()
                raise
            attempts.append(run.attempt)

        async with AsyncClient(cluster.endpoints) as client:
            schedule = Schedule(client, "job", "@yearly", died="retry")
            await schedule.start(job)
            await Jobs(client).run_now("job")
            async with asyncio.timeout(WAIT_SECONDS):
                await done.wait()
                while not (await Jobs(client).get("job")).counts["ok"]:
                    await asyncio.sleep(0.01)
            await schedule.stop()
        assert set(attempts) == {"cancelled", 2}

    asyncio.run(main())


def test_wrong_arguments_are_refused_at_once(cluster):
    async def coroutine():
        pass

    for options in ({"missed": "some"}, {"overlap": True}, {"died": ""}, {"ttl_seconds": 0}):
        with pytest.raises(ValueError, match=next(iter(options))):
            Schedule(NoClient(), "job", 1, **options)
    for function in (coroutine, lambda one, two: None, None):
        with pytest.raises(TypeError):
            Schedule(NoClient(), "job", 1)(function)
    with pytest.raises(RuntimeError, match=r"await schedule\.start"):
        Schedule(AsyncClient(cluster.endpoints), "job", 1)(coroutine)


@pytest.mark.nightly
def test_a_thousand_idle_schedules_on_ten_workers_send_no_requests(cluster, monkeypatch):
    """Each worker has a hundred. With `make campaign NAME=schedules`, each has all thousand, and idles
    for over a minute."""
    monkeypatch.setattr("kvstore.recipes.schedules.schedule.LOOK_SECONDS", IDLE_SECONDS / 3)
    monkeypatch.setattr("kvstore.recipes.schedules.cluster_clock.FRESH_SECONDS", IDLE_SECONDS / 2)
    step = 1 if "ASSENT_IDLE_SECONDS" in os.environ else 10

    def requests():
        return sum(len(request.bodies) for node in cluster.nodes.values() for request in list(node.seen))

    async def main():
        clients = [AsyncClient(cluster.endpoints, timeout_seconds=120) for _ in range(10)]
        ran, schedules = asyncio.Queue(), []
        for number, client in enumerate(clients):
            own = [Schedule(client, f"j{each}", "@yearly") for each in range(number % step, 1000, step)]
            await asyncio.gather(*(schedule.start(lambda run: ran.put(run.name)) for schedule in own))
            schedules += own
        before, until = -1, time.monotonic() + 60
        while before != (before := requests()):  # each looks once more when its watch has begun
            assert time.monotonic() < until, "the requests do not end"
            await asyncio.sleep(max(0.5, IDLE_SECONDS / 20))
        await asyncio.sleep(IDLE_SECONDS)
        print(f"{len(schedules)} schedules: {before} requests to start, {requests() - before} while idle")
        assert requests() == before
        assert [len(client.lowlevel.watches.active()) for client in clients] == [5] * 10
        await Jobs(clients[0]).run_now("j777")
        assert await asyncio.wait_for(ran.get(), WAIT_SECONDS) == "/jobs/j777"
        await asyncio.gather(*(schedule.stop() for schedule in schedules))
        assert not any(client.lowlevel.watches.active() for client in clients)
        await asyncio.gather(*(client.close() for client in clients))

    asyncio.run(main())


def test_an_error_with_a_file_name_that_is_no_utf_8_can_be_shown(cluster, jobs):
    with Client(cluster.endpoints) as client:
        schedule = Schedule(client, "job", "@yearly", worker="host\udcff")
        schedule.claim()
        jobs.run_now("job")
        schedule.claim().finish("no file \udcff")
    last = jobs.get("job").last
    assert (last.worker.encode(), last.error.encode()) == (b"host?", b"no file ?")


def test_a_coroutine_that_nobody_awaits_is_no_success(cluster, jobs, caplog):
    with Client(cluster.endpoints) as client:
        schedule = Schedule(client, "job", "@yearly")
        schedule.start(lambda: asyncio.sleep(0))
        jobs.run_now("job")
        wait_for(lambda: jobs.get("job").last)
        schedule.stop()
    assert "AsyncClient" in jobs.get("job").last.error and "event=run_failed" in caplog.text


def one():
    pass


def other():
    pass


def test_a_second_function_for_one_job_is_refused(either):
    first, second = (Schedule(either.client(), "job", "@weekly") for _ in range(2))
    either.do(first.start, one)
    for start in (second.start, second):
        with pytest.raises(ValueError, match=r"runs \S*one already"):
            either.do(start, other)
    assert either.do(first.stop)


def test_a_second_function_is_refused_while_the_first_one_starts(either):
    first, second = (Schedule(either.client(), "job", "@weekly") for _ in range(2))
    is_asking, may_go_on, claim = threading.Event(), threading.Event(), first._claim

    def slow_claim(*arguments):
        is_asking.set()
        while not may_go_on.is_set():
            yield Sleep(0.001)
        return (yield from claim(*arguments))

    first._claim = slow_claim
    starting = either.begin(first.start, one)
    assert is_asking.wait(WAIT_SECONDS)
    with pytest.raises(ValueError, match="already"):
        either.do(second.start, other)
    may_go_on.set()
    starting.result(WAIT_SECONDS)
    assert either.do(first.stop)


def test_a_job_has_many_workers_of_one_function_and_another_after_their_end(either):
    client, closed = either.client(), either.client()
    either.do(Schedule(closed, "job", "@weekly").start, other)
    either.do(closed.close)
    together = [(client, one), (either.client(), one), (client.under("/shop"), other)]
    for workers in together, [(client, other)]:
        schedules = [Schedule(each, "job", "@weekly") for each, _ in workers]
        for schedule, (_, function) in zip(schedules, workers, strict=True):
            either.do(schedule.start, function)
        assert all(either.do(schedule.stop) for schedule in schedules)


@pytest.mark.parametrize(("when", "is_doubtful"), [("*/90 * * * *", True), (7 * 86400, True), (86400, False)])
def test_a_schedule_that_probably_means_something_else_is_warned_of(caplog, when, is_doubtful):
    Schedule(NoClient(), "job", when)
    assert ("event=schedule_doubtful" in caplog.text) == is_doubtful
