"""Queue.work() with both clients: slots, outcomes, losses, outages and the drain."""

import _thread
import asyncio
import queue as queues
import threading
from contextlib import suppress

import pytest

from kvstore import protocol
from kvstore.base import codes
from kvstore.client import AsyncClient, Operation
from kvstore.errors import ClientClosed, QuotaExceeded, TooLarge
from kvstore.protocol.recipes import encode_ends
from kvstore.recipes import Queue, QueueCounts, queue_slots, queue_worker
from kvstore.state_machine.recipes import jobs
from tests.harness.waiting import until, wait_for
from tests.unit.kvstore.client.fake_server import Plan
from tests.unit.kvstore.recipes.either_client import WAIT_SECONDS

EMPTY = QueueCounts(0, 0, 0, 0)


class Desk:
    """A worker whose handlers wait until the test tells each what to do."""

    def __init__(self, either, concurrency=1, path="", **options):
        self.either, self._begun, self._orders = either, queues.SimpleQueue(), {}
        self._is_closed = False
        self.client = either.client()
        self.queue = Queue(self.client.under(path) if path else self.client, "/q", **options)
        handle = self._awaited if either.is_awaited else self._handle
        self.worker = either.do(self.queue.work, handle, concurrency=concurrency)

    def _handle(self, job):
        self._orders[job] = orders = queues.SimpleQueue()
        self._begun.put(job)
        if not self._is_closed and (failure := orders.get(timeout=WAIT_SECONDS)):
            raise failure

    async def _awaited(self, job):
        self._orders[job] = orders = queues.SimpleQueue()
        self._begun.put(job)
        while orders.empty():
            await asyncio.sleep(0.002)
        if failure := orders.get():
            raise failure

    def next(self):
        return self._begun.get(timeout=WAIT_SECONDS)

    def end(self, job, failure=None):
        self._orders[job].put(failure)

    def stop(self, seconds=0):
        self.either.do(self.worker.stop, wait_seconds=seconds)

    def close(self):
        self._is_closed = True
        for job in [*self._orders]:
            self.end(job)
        self.stop()


@pytest.fixture
def desk(either, monkeypatch):
    monkeypatch.setattr(queue_worker, "_CLEANUP_SECONDS", 0.01)
    monkeypatch.setattr(queue_worker, "_CHECK_SECONDS", 0.02)
    desks = []
    yield lambda *given, **options: desks.append(Desk(either, *given, **options)) or desks[-1]
    for each in desks:
        each.close()


def counts_become(client, *counts):
    wait_for(lambda: Queue(client, "/q").counts() == QueueCounts(*counts))


def sent(cluster, operation):
    return sum(each[3] == operation for each in cluster.nodes[cluster.leader].writes())


def test_a_backlog_takes_few_commands_and_leaves_nothing(either, client, cluster):
    queue, seen = Queue(either.client(), "/q"), []
    for first in range(0, 300, 100):
        Queue(client, "/q").put(*map(str, range(first, first + 100)))
    worker = either.do(queue.work, lambda job: seen.append(int(job.value)), concurrency=100)
    wait_for(lambda: len(seen) == 300)
    either.do(worker.stop)
    either.do(worker.wait)
    assert sorted(seen) == [*range(300)] and sent(cluster, codes.WORK) < 150
    assert (client.prefix("/q").count, client.leases().ids) == (0, [])


def test_a_slow_job_holds_up_no_other_and_no_job_is_fetched_ahead(desk, client):
    Queue(client, "/q").put("slow", "a", "b", "c")
    first = desk(2)
    quick = min(first.next(), first.next(), key=lambda job: job.value)
    counts_become(client, 2, 2, 0, 0)
    first.end(quick)
    assert first.next().value == b"b"
    assert desk(2).next().value == b"c"
    counts_become(client, 0, 3, 0, 0)


def test_idle_workers_write_nothing_and_take_turns(desk, client, cluster):
    first = desk(4)
    wait_for(lambda: client.prefix("/q/takers/").count == 1)
    second = desk(4)
    wait_for(lambda: len(cluster.nodes[cluster.leader].parked) == 2)
    assert sent(cluster, codes.WORK) == 2
    for each in first, second, first:
        Queue(client, "/q").put("job")
        assert each.next().attempt == 1
        wait_for(lambda: client.prefix("/q/takers/").count == 2)


class Mute(Exception):
    def __str__(self):
        raise ValueError


@pytest.mark.parametrize("failure", [Mute(), SystemExit(), asyncio.CancelledError()], ids=repr)
def test_a_failed_job_is_logged_and_tried_again_until_it_is_dead(desk, client, caplog, failure):
    worker = desk(retry_seconds=0, max_attempts=2)
    Queue(client, "/q").put("bad", "good")
    values = []
    while len(values) < 3:
        values.append((job := worker.next()).value)
        worker.end(job, failure if job.value == b"bad" else None)
    counts_become(client, 0, 0, 0, 1)
    with Queue(client, "/q").dead.take() as job:
        assert (job.value, job.failed_attempts, job.last_error) == (b"bad", 2, type(failure).__name__)
    assert sum("event=job_failed" in each.msg for each in caplog.records) == 2


def test_a_job_can_say_later_or_never(desk, client, either):
    worker = desk(max_attempts=2)
    Queue(client, "/q").put("job")
    for _ in range(3):
        either.do((job := worker.next()).give_back, is_attempt=False, delay_seconds=0.01)
        worker.end(job)
        assert job.attempt == 1 and not job.lost.is_set()
    either.do(worker.next().fail, "corrupt", is_final=True)
    with Queue(client, "/q").dead.take(wait_seconds=0) as job:
        assert (job.failed_attempts, job.last_error) == (1, "corrupt")


def test_work_that_has_not_begun_is_not_done(either, client):
    Queue(client, "/q").put("job")
    worker = either.do(Queue(either.client(), "/q", max_attempts=1).work, lambda job: (each for each in "ab"))
    counts_become(client, 0, 0, 0, 1)
    either.do(worker.stop)


def test_a_refused_write_fails_only_its_own_job(desk, client, either):
    client.put("/app/full/key", "")
    client.quotas.set("/app/full", keys=1)
    Queue(client, "/app/q").put("a", "b", "c")
    worker = desk(3, "/app", max_attempts=1)
    good, mended, failed = (worker.next() for _ in range(3))
    for job in mended, failed:
        with pytest.raises(QuotaExceeded):
            either.do(job.done, Operation.put("/full/result", "x", ttl_seconds=60))
    for job in good, mended:
        either.do(job.done, Operation.put(f"/results/{job.id}", job.value, ttl_seconds=60))
    for job in good, mended, failed:
        worker.end(job)
    with Queue(client, "/app/q").dead.take(wait_seconds=WAIT_SECONDS) as job:
        assert job.id == failed.id and job.last_error.startswith("QuotaExceeded")
    assert client.prefix("/app/results/").count == 2 and not any(
        each.lost.is_set() for each in (good, mended)
    )


def test_only_the_job_whose_claim_is_deleted_is_lost(desk, client):
    Queue(client, "/q").put("a", "b")
    worker = desk(2)
    lost, kept = worker.next(), worker.next()
    client.delete(lost.key + b"/claim")
    wait_for(lost.lost.is_set)
    worker.end(lost)
    again = worker.next()
    assert (again.id, again.attempt, lost.remaining()) == (lost.id, 2, 0) and again.token > lost.token
    assert [bool(client.txn().when(job.is_held()).commit()) for job in (lost, kept)] == [False, True]


def test_a_worker_goes_on_with_a_new_lease(desk, client):
    Queue(client, "/q").put("job")
    worker = desk()
    job = worker.next()
    client.revoke_lease(*client.leases().ids)
    wait_for(job.lost.is_set)
    worker.end(job)
    worker.end(again := worker.next())
    assert again.attempt == 2
    counts_become(client, 0, 0, 0, 0)


def test_an_outage_longer_than_the_lease_costs_no_attempt(desk, client):
    Queue(client, "/q").put("job")
    worker = desk(max_attempts=1)
    job = worker.next()
    job._held.lease._held.expires_at = 0.0  # the cluster gives its leases a grace
    wait_for(job.lost.is_set)
    worker.end(job)
    assert worker.next().attempt == 1


def test_a_limit_that_ends_during_a_refused_done_leaves_no_claim(client):
    queue, jobs = Queue(client, "/q", max_seconds=60, max_attempts=1), queues.SimpleQueue()
    queue.put("job")
    with queue.work(lambda job: jobs.put(job) or job.lost.wait()):
        job = jobs.get(timeout=WAIT_SECONDS)
        done = job._delete((Operation.put("/result", ""),))
        next(done)  # it is on its way
        job.after_limit = lambda _: iter(())
        client.lowlevel.run(job._end_late())
        with pytest.raises(TooLarge):
            done.throw(TooLarge("refused"))
        counts_become(client, 0, 0, 0, 1)


@pytest.mark.parametrize("swallowed", [(), (asyncio.CancelledError,)], ids=["raises", "returns"])
def test_the_end_of_an_event_loop_gives_its_jobs_back(client, cluster, swallowed):
    """So does a second Ctrl-C, after which asyncio.run() cancels all tasks at once, in any order."""
    own, begun, queue = AsyncClient(cluster.endpoints), [], Queue(client, "/q")

    async def handle(job):
        begun.append(job)
        with suppress(*swallowed):
            await asyncio.Event().wait()

    async def main():
        await Queue(own, "/q").work(handle, concurrency=20)
        await until(lambda: len(begun) == 20)

    queue.put(*["job"] * 20)
    asyncio.run(main())
    asyncio.run(own.close())
    for _ in range(20):
        with queue.take(wait_seconds=0) as job:
            assert job.attempt == 1


def test_a_job_that_fails_just_as_a_timeout_of_the_worker_ends_has_failed(client, cluster):
    """asyncio.timeout() cancels the worker's task for a moment."""

    async def main():
        async def handle(job):
            await asyncio.sleep(0)
            worker._main._task.cancelling = lambda: 1
            asyncio.get_running_loop().call_soon(delattr, worker._main._task, "cancelling")
            raise KeyError

        async with AsyncClient(cluster.endpoints) as own:
            queue = Queue(own, "/q", max_attempts=1)
            async with queue.work(handle) as worker:
                await queue.put("job")
                await until(lambda: Queue(client, "/q").counts().dead)

    asyncio.run(main())


def test_a_job_that_takes_too_long_has_failed(desk, client):
    Queue(client, "/q").put("job")
    wait_for(desk(max_seconds=0.05, max_attempts=1).next().lost.is_set)
    counts_become(client, 0, 0, 0, 1)


def test_as_many_threads_as_there_are_slots_may_hang_beside_them(client, monkeypatch, caplog):
    monkeypatch.setattr(queue_slots, "_OVERDUE_SECONDS", 0.01)
    queue, may_end = Queue(client, "/q", max_seconds=0.01, max_attempts=1), threading.Event()
    queue.put("a", "b", "c")
    with queue.work(lambda job: job.value == b"c" or may_end.wait()):
        wait_for(lambda: "slot=blocked" in caplog.text)
        assert queue.counts() == QueueCounts(1, 0, 0, 2)
        may_end.set()
        wait_for(lambda: not queue.length())


def test_a_thread_that_hangs_after_its_done_loses_its_slot(client, monkeypatch):
    monkeypatch.setattr(queue_slots, "_OVERDUE_SECONDS", 0.01)
    queue, may_end = Queue(client, "/q", max_seconds=0.3, retry_seconds=0), threading.Event()
    queue.put("hangs", "next")
    with queue.work(lambda job: job.done() or job.value == b"next" or may_end.wait()):
        wait_for(lambda: not queue.length())
        may_end.set()


def test_a_job_whose_workers_have_died_is_buried_without_a_slot(desk, client):
    Queue(client, "/q").put("deadly", "good")
    Queue(client, "/q").take().give_back()
    assert desk(max_attempts=1).next().value == b"good"
    counts_become(client, 0, 1, 0, 1)


@pytest.mark.parametrize("write", [2, 3], ids=["take", "end"])
def test_a_lost_answer_loses_no_job_and_no_attempt(desk, client, unanswered, write):
    Queue(client, "/q").put("a", "b")
    with unanswered(write):  # after the opening of the session, and the grant
        worker = desk()
        for value in b"a", b"b":
            worker.end(job := worker.next())
            assert (job.value, job.attempt) == (value, 1)
    counts_become(client, 0, 0, 0, 0)


def test_claims_that_no_answer_has_named_are_given_back(desk, client, cluster):
    Queue(client, "/q").put("first", "unseen")
    worker = desk()
    first = worker.next()
    [lease] = client.leases().ids
    unseen = protocol.write_body(codes.WORK, 0, 0, 0, b"/q", lease, 1, 0, encode_ends([]))
    cluster.do(lambda: cluster.commit(cluster.nodes[cluster.leader], [unseen]))
    counts_become(client, 1, 1, 0, 0)
    worker.end(first)
    assert worker.next().attempt == 1


def test_a_worker_outlasts_refusals(desk, client, cluster):
    Queue(client, "/q").put("a", "b")
    worker = desk()
    job = worker.next()
    cluster.do(lambda: cluster.nodes[cluster.leader].plan.extend([protocol.OVERLOADED, Plan.CUT_AFTER]))
    worker.end(job)
    assert worker.next().value == b"b"


def test_stop_lets_running_jobs_finish_and_takes_no_more(desk, client, either):
    Queue(client, "/q").put("running")
    worker = desk(2)
    job = worker.next()
    wait_for(lambda: client.prefix("/q/takers/").count)
    stopping = either.begin(worker.worker.stop)
    wait_for(lambda: not client.prefix("/q/takers/").count)
    Queue(client, "/q").put("later")
    assert not stopping.done()
    worker.end(job)
    stopping.result(WAIT_SECONDS)
    assert Queue(client, "/q").counts() == QueueCounts(1, 0, 0, 0)
    with Queue(client, "/q").take() as later:
        assert (later.value, later.attempt) == (b"later", 1)


def test_jobs_that_stop_interrupts_keep_their_attempts(desk, client):
    Queue(client, "/q").put("long")
    for _ in range(3):
        worker = desk(max_attempts=1)
        job = worker.next()
        worker.stop()
        assert job.lost.is_set() and job.attempt == 1
        assert Queue(client, "/q").counts() == QueueCounts(1, 0, 0, 0)


def test_a_handler_that_returns_because_it_is_interrupted_has_not_done_its_job(client):
    queue, has_begun = Queue(client, "/q"), threading.Event()
    queue.put("long")
    with queue.work(lambda job: has_begun.set() or job.lost.wait()) as worker:
        wait_for(has_begun.is_set)
        worker.stop(wait_seconds=0)
    with queue.take(wait_seconds=0) as job:
        assert job.attempt == 1


def test_a_handler_can_stop_its_worker(either, client):
    workers, is_known = [], threading.Event()
    queue = Queue(either.client(), "/q")
    workers.append(either.do(queue.work, lambda job: is_known.wait() and workers[0].stop()))
    is_known.set()
    Queue(client, "/q").put("last", "left")
    either.do(workers[0].wait)
    assert Queue(client, "/q").counts() == QueueCounts(1, 0, 0, 0)


def test_an_error_that_no_retry_mends_reaches_wait_after_the_last_end(desk, client, either, monkeypatch):
    Queue(client, "/q").put("job")
    worker = desk()
    job = worker.next()
    monkeypatch.setattr(jobs, "MAX_PASSED_KEYS", 2)
    for name in "abc":
        client.put(f"/q/jobs/0{name}", "foreign")
    worker.end(job)
    with pytest.raises(TooLarge):
        either.do(worker.worker.wait)
    assert Queue(client, "/q").counts() == EMPTY


def test_a_closed_client_ends_its_worker(desk, client, either):
    worker = desk()
    wait_for(lambda: client.prefix("/q/takers/").count)
    either.do(worker.client.close)
    with pytest.raises(ClientClosed):
        either.do(worker.worker.wait)


@pytest.mark.parametrize(
    ("handle", "concurrency"), [(None, 1), (asyncio.sleep, 1), (print, 0), (print, 1001), (print, 2.0)]
)
def test_wrong_arguments_start_nothing(client, handle, concurrency):
    with pytest.raises((TypeError, ValueError), match=r"handle|concurrency"):
        Queue(client, "/q").work(handle, concurrency=concurrency)


def test_a_signal_that_wakes_no_thread_ends_the_wait_all_the_same(client):
    """So it is with one that comes just before the main thread falls asleep."""
    with Queue(client, "/q").work(print) as worker:
        timers = [threading.Timer(0.1, _thread.interrupt_main), threading.Timer(WAIT_SECONDS, worker.stop)]
        with pytest.raises(KeyboardInterrupt):
            for timer in timers:
                timer.start()
            worker.wait()
        for timer in timers:
            timer.cancel()
            timer.join()
        assert not worker._is_stopping
