"""Jobs that wait, fail and die, by a clock that the test moves."""

import asyncio
import time
from contextlib import suppress
from types import SimpleNamespace

import pytest

from kvstore.client import AsyncClient, Client, NotHeld, Operation
from kvstore.errors import QuotaExceeded, TooLarge
from kvstore.recipes import Party, Queue, QueueCounts, QueueEmpty
from kvstore.recipes.queue_keys import MAX_JOB_BYTES, QueueKeys
from kvstore.state_machine.recipes.queues import MOVED_BYTES
from tests.harness.waiting import wait_for
from tests.unit.kvstore.recipes.either_client import WAIT_SECONDS, in_thread


@pytest.fixture
def clock(monkeypatch):
    """The date that the steps of both clients see."""
    clock = SimpleNamespace(now=1_800_000_000.0, monotonic=time.monotonic, sleep=time.sleep)
    clock.time = lambda: clock.now
    for folder in ("blocking", "aio"):
        monkeypatch.setattr(f"kvstore.client.{folder}.lowlevel.time", clock)
    return clock


def is_empty(queue, do=lambda take, **options: take(**options)):
    with pytest.raises(QueueEmpty):
        do(queue.take, wait_seconds=0)
    return True


def test_a_job_that_always_fails_waits_longer_each_time_and_holds_up_no_other(client, clock):
    queue = Queue(client, "/queue", max_retry_seconds=5)
    queue.put("broken")
    keys = set()
    for attempt, seconds in enumerate([1, 2, 4, 5, 5], 1):
        with pytest.raises(ZeroDivisionError), queue.take(wait_seconds=0) as job:
            assert (job.value, job.attempt) == (b"broken", attempt)
            keys.add(job.key)
            raise ZeroDivisionError
        queue.put("good")
        clock.now += seconds - 0.01
        with queue.take(wait_seconds=0) as job:
            assert job.value == b"good"
        assert is_empty(queue)
        clock.now += 0.02
    queue.take(wait_seconds=0).done()
    assert len(keys) == 1 and client.prefix("/queue").count == 0


def test_a_delayed_job_returns_to_its_place_in_the_order(either, clock):
    queue = Queue(either.client(), "/queue")
    either.do(queue.put, "a", "b", delay_seconds=60)
    either.do(queue.put, "urgent", delay_seconds=70, priority=0)
    clock.now += 59
    assert is_empty(queue, either.do)
    either.do(queue.put, "c")
    assert either.do(queue.counts) == QueueCounts(1, 0, 3, 0)
    clock.now += 12
    assert either.do(queue.counts) == QueueCounts(4, 0, 0, 0)
    jobs = [either.do(queue.take, wait_seconds=0) for _ in range(4)]
    assert [(job.value, job.attempt) for job in jobs] == [(b"urgent", 1), (b"a", 1), (b"b", 1), (b"c", 1)]
    assert either.do(queue.counts) == QueueCounts(0, 4, 0, 0) and either.do(queue.length) == 4


def test_a_client_with_a_wrong_date_counts_by_the_clock_of_the_cluster(cluster, client, clock):
    queue, cluster.clock = Queue(client, "/queue"), lambda now=clock.now: now
    queue.put("a", delay_seconds=60)
    clock.now += 120
    assert queue.counts() == QueueCounts(0, 0, 1, 0)


def test_a_worker_that_waits_wakes_for_a_delayed_job(either):
    """Its lease is so long that only the job can wake it."""
    client = either.client()
    queue = Queue(client, "/queue", ttl_seconds=600)
    either.do(queue.put, "much later", delay_seconds=600)
    taking = either.begin(queue.take)
    wait_for(lambda: bool(either.do(Party(client, "/queue/takers").members)))
    either.do(queue.put, "soon", delay_seconds=0.1)
    assert taking.result(WAIT_SECONDS).value == b"soon"


def test_a_job_is_dead_after_its_last_attempt(either, clock, caplog):
    client = either.client()
    queue = Queue(client, "/queue", max_attempts=2)
    either.do(queue.put, "broken")
    for _ in range(2):
        either.do(either.do(queue.take, wait_seconds=0).fail)
        clock.now += 100
    assert is_empty(queue, either.do) and "event=job_dead" in caplog.text
    job = either.do(queue.dead.take, wait_seconds=0)
    assert job.value == b"broken"
    assert either.do(queue.counts) == QueueCounts(0, 0, 0, 1) and either.do(queue.length) == 0
    either.do(job.done)
    assert either.do(client.prefix, "/queue").count == 0


def test_a_job_that_kills_its_workers_is_dead_too(client):
    queue = Queue(client, "/queue", max_attempts=2)
    queue.put("deadly", "good")
    for _ in range(2):
        job = queue.take(wait_seconds=0)
        assert job.value == b"deadly"
        client.revoke_lease(client.get(job.key + b"/claim").lease)
    assert queue.take(wait_seconds=0).value == b"good"
    assert queue.counts() == QueueCounts(0, 1, 0, 1)


def test_a_worker_that_lost_its_claim_does_not_delay_the_job_of_the_next(client):
    queue = Queue(client, "/queue")
    queue.put("a")
    job = queue.take()
    client.delete(job.key + b"/claim")
    queue.take()
    with pytest.raises(NotHeld):
        job.fail()
    assert queue.counts() == QueueCounts(0, 1, 0, 0)


def test_an_exception_is_a_failure_and_a_cancellation_is_none(cluster, clock):
    async def main():
        async with AsyncClient(cluster.endpoints) as client:
            queue, counts = Queue(client, "/queue"), []
            await queue.put("a")
            for kind in (asyncio.CancelledError, ZeroDivisionError):
                with pytest.raises(kind):
                    async with await queue.take(wait_seconds=0):
                        raise kind
                counts.append(await queue.counts())
            return counts

    assert asyncio.run(main()) == [QueueCounts(1, 0, 0, 0), QueueCounts(0, 0, 1, 0)]


def test_the_exception_of_the_body_is_raised_though_the_job_cannot_be_delayed(cluster, client_clock, caplog):
    with Client(cluster.endpoints, timeout_seconds=0.2) as client:
        queue = Queue(client, "/queue")
        queue.put("a")
        with pytest.raises(ZeroDivisionError), queue.take() as job:
            cluster.lead(None)
            raise ZeroDivisionError
        assert job.remaining() == 0.0 and "event=job_not_delayed" in caplog.text
        cluster.lead("n1")


def test_more_jobs_and_bytes_than_one_transaction_moves(client, clock, monkeypatch):
    monkeypatch.setattr("kvstore.state_machine.recipes.queues.MOVED_JOBS", 5)
    queue = Queue(client, "/queue")
    for _ in range(3):
        queue.put(bytes(MOVED_BYTES), delay_seconds=1)
    queue.put(*["small"] * 6, delay_seconds=2)
    clock.now += 3
    for _ in range(9):
        queue.take(wait_seconds=0).done()
    assert client.prefix("/queue").count == 0


def test_the_largest_job_waits_and_dies_under_a_long_name_and_a_larger_one_is_refused(client, clock):
    client = client.under("/" + "p" * 2000)
    name = "/" + "q" * 2000
    with pytest.raises(TooLarge, match="Store the data"):
        Queue(client, name, max_attempts=2).put("small", bytes(MAX_JOB_BYTES + 1))
    with pytest.raises(TooLarge, match="Store the data"):
        Queue(client, name).put(bytes(MAX_JOB_BYTES + 1), delay_seconds=1)
    queue = Queue(client, name, max_attempts=2)
    queue.put(bytes(MAX_JOB_BYTES), delay_seconds=1)
    for each in (queue, queue, queue.dead):
        clock.now += 10
        each.take(wait_seconds=0).fail()
    clock.now += 10
    assert len(queue.dead.take(wait_seconds=0).value) == MAX_JOB_BYTES and queue.length() == 0


def test_a_plain_job_may_be_as_large_as_in_the_last_release(client):
    queue = Queue(client, "/queue")
    queue.put(bytes(1_572_000))
    with queue.take(wait_seconds=0) as job:
        assert len(job.value) == 1_572_000


@pytest.mark.nightly
def test_more_delayed_jobs_than_a_transaction_may_look_at(client, clock):
    queue, keys, due_ms = Queue(client, "/queue"), QueueKeys(b"/queue"), int(clock.now + 9) * 1000
    for batch in range(161):
        ids = [b"100-%d-%d" % (batch, number) for number in range(125)]
        client.txn().then(*(Operation.put(keys.later_key(due_ms, each), "") for each in ids)).commit()
    queue.put("now")
    assert queue.take(wait_seconds=0).value == b"now"
    clock.now += 10
    assert queue.take(wait_seconds=0).value == b""
    assert queue.counts() == QueueCounts(20_124, 2, 0, 0)


def test_a_job_stays_done_if_its_worker_is_cancelled_at_the_end_of_the_block(cluster, client):
    async def work(queue):
        async with queue.take():
            asyncio.get_running_loop().call_soon(asyncio.current_task().cancel)

    async def main():
        async with AsyncClient(cluster.endpoints) as own:
            await asyncio.wait([asyncio.create_task(work(Queue(own, "/queue")))])
            await own.put("/later", "")

    Queue(client, "/queue").put("mail")
    asyncio.run(main())
    assert Queue(client, "/queue").counts() == QueueCounts(0, 0, 0, 0)


def test_the_worker_behind_one_that_takes_nothing_gets_the_job_in_the_end(client, monkeypatch):
    monkeypatch.setattr("kvstore.recipes.queue_claim._STALL_MS", 20)
    queue, takers = Queue(client, "/queue"), Party(client, "/queue/takers")
    with takers:  # stands at the head of the line, as a killed worker would
        behind = in_thread(queue.take)
        wait_for(lambda: len(takers.members()) == 2)
        queue.put("later", delay_seconds=0.01)
        behind.result(WAIT_SECONDS).done()
    assert client.prefix("/queue").count == 0


@pytest.mark.parametrize("wrong", [-1, float("inf"), float("nan"), "soon", None])
def test_wrong_options(client, wrong):
    for name in ("retry_seconds", "max_retry_seconds"):
        with pytest.raises((TypeError, ValueError), match=name):
            Queue(client, "/queue", **{name: wrong})
    with pytest.raises((TypeError, ValueError), match="delay_seconds"):
        Queue(client, "/queue").put("a", delay_seconds=wrong)
    with pytest.raises(ValueError, match="max_attempts"):
        Queue(client, "/queue", max_attempts=wrong or 0)


def test_a_dead_job_that_fails_again_still_counts_as_dead(client):
    queue = Queue(client, "/q", max_attempts=1)
    queue.put("job")
    queue.take().fail()
    queue.dead.take().fail()
    assert (queue.counts().dead, queue.length()) == (1, 0)


@pytest.mark.parametrize("quota", [{"keys": 6}, {"keys": 1}, {"size_bytes": 10}])
def test_a_queue_at_or_far_above_its_quota_is_drained(cluster, client, clock, quota):
    cluster.tell_time(clock.now)
    queue = Queue(client, "/queue", max_attempts=2)
    queue.put("broken", *"abcde")
    client.quotas.set("/queue", **quota)
    with pytest.raises(QuotaExceeded):
        queue.put("more")
    queue.take(wait_seconds=0).fail()
    jobs = [queue.take(wait_seconds=0) for _ in range(5)]
    assert is_empty(queue) and [job.value for job in jobs] == [b"a", b"b", b"c", b"d", b"e"]
    for job in jobs:
        job.done()
    clock.now += 2
    with suppress(QueueEmpty):  # if the quota had room for the note of its first attempt
        Queue(client, "/queue", max_attempts=1).take(wait_seconds=0).fail()
    assert queue.counts() == QueueCounts(0, 0, 0, 1)


def test_a_job_is_cancelled_wherever_it_waits(either, client, clock):
    queue = Queue(either.client(), "/queue")
    [failed, taken, free] = either.do(queue.put, "failed", "taken", "free")
    [delayed] = either.do(queue.put, "delayed", delay_seconds=60)
    either.do(either.do(queue.take).fail)
    job = either.do(queue.take)
    assert job.id == taken and not either.do(queue.cancel, taken)
    assert not either.do(queue.cancel, free[:-1])
    for job_id in (delayed, failed, free):
        assert either.do(queue.cancel, job_id) and not either.do(queue.cancel, job_id)
    either.do(job.done)
    assert client.prefix("/queue").count == 0
    with pytest.raises(TypeError, match="one of the ids"):
        either.do(queue.cancel, [free])


def test_a_dead_job_has_its_last_error_and_its_attempts(client, caplog):
    queue = Queue(client, "/queue", max_attempts=2, retry_seconds=0)
    ids = queue.put("raises", "is given back")
    queue.take().fail("the first error")
    with pytest.raises(KeyError), queue.take() as job:
        assert (job.last_error, job.failed_attempts) == ("", 0)
        raise KeyError("user")
    for is_attempt in (False, False, True, True):
        queue.take(wait_seconds=0).give_back(is_attempt=is_attempt)
    assert is_empty(queue) and "attempts=2 error=\"KeyError: 'user'\"" in caplog.text
    with queue.dead.take() as first, queue.dead.take() as second:
        assert (first.id, first.last_error, first.failed_attempts) == (ids[0], "KeyError: 'user'", 2)
        assert "gave the job back" in second.last_error and second.failed_attempts == 2
    assert client.prefix("/queue").count == 0


@pytest.mark.parametrize(
    "note", [b"", b"\xff", b"[]", b'{"attempts": "2", "error": 1}', b"[" * 100_000], ids=len
)
def test_a_broken_or_forgotten_note_of_a_dead_job_does_no_harm(client, note):
    dead = Queue(client, "/queue").dead
    for job_id in (*dead.put("job"), "forgotten"):
        client.put(f"/queue/dead/jobs-why/{job_id}", note)
    with dead.take() as job:
        assert (job.last_error, job.failed_attempts) == ("", 0)
    assert is_empty(dead)
    assert [item.key for item in client.prefix("/queue")] == [b"/queue/dead/jobs-why/forgotten"]


@pytest.mark.parametrize("retry_seconds", [0, 0.01])
def test_a_job_that_is_held_too_long_has_failed(either, retry_seconds):
    queue = Queue(either.client(), "/queue", max_seconds=0.05, max_attempts=2, retry_seconds=retry_seconds)
    either.do(queue.put, "hangs")
    first, second = either.do(queue.take), either.do(queue.take)
    assert (second.attempt, first.remaining()) == (2, 0)
    dead = either.do(queue.dead.take)
    assert (dead.last_error, dead.failed_attempts) == ("ended at its limit of 0.05 s", 2)
    for job in (first, second):
        wait_for(job.lost.is_set)
        with pytest.raises(NotHeld):
            either.do(job.done)


def test_the_limit_does_not_bring_back_a_job_that_was_done_just_then(client):
    queue = Queue(client, "/queue")
    queue.put("job")
    job = queue.take()
    client.delete(job.key)  # as done() does, before it ends the claim
    client.lowlevel.run(job._end_late())
    assert queue.length() == 0


def test_a_full_queue_ends_a_late_job_and_cancels_another(cluster, client, clock):
    cluster.tell_time(clock.now)
    queue = Queue(client, "/queue", max_attempts=1, max_seconds=0.05)
    [_, other] = queue.put("hangs", "other")
    client.quotas.set("/queue", keys=1)
    assert queue.take().lost.wait(WAIT_SECONDS) and queue.cancel(other)
    assert queue.counts() == QueueCounts(0, 0, 0, 1)


def test_an_interrupted_job_waits_from_its_second_attempt_on(client, clock):
    queue = Queue(client, "/queue")
    queue.put("hangs", "short")
    for attempt in 1, 2:
        with pytest.raises(KeyboardInterrupt), queue.take(wait_seconds=0) as job:
            assert (job.value, job.attempt) == (b"hangs", attempt)
            raise KeyboardInterrupt
    assert queue.counts() == QueueCounts(1, 0, 1, 0)


def test_an_error_without_a_text_is_an_ordinary_failure(client):
    class Mute(Exception):
        def __str__(self):
            raise ValueError

    queue = Queue(client, "/queue", max_attempts=1)
    queue.put("job")
    with pytest.raises(Mute), queue.take():
        raise Mute
    with queue.dead.take(wait_seconds=0) as job:
        assert job.last_error == "Mute"


@pytest.mark.parametrize(("is_attempt", "attempt"), [(True, 2), (False, 1)])
def test_a_job_can_be_given_back_for_later(client, clock, is_attempt, attempt):
    queue = Queue(client, "/queue")
    queue.put("job")
    queue.take().give_back(is_attempt=is_attempt, delay_seconds="30s")
    clock.now += 29
    assert is_empty(queue)
    clock.now += 2
    job = queue.take(wait_seconds=0)
    assert job.attempt == attempt
    job.fail("corrupt", is_final=True)
    assert queue.counts() == QueueCounts(0, 0, 0, 1)


def test_a_cancel_deletes_a_mark_that_names_only_its_job(client, clock):
    queue = Queue(client, "/queue")
    [alone], [first, _] = queue.put("a", delay_seconds=9, once="one"), queue.put("b", "c", once="two")
    [old] = queue.put("d", once="three", once_seconds=1)
    clock.now += 2
    new = queue.put("e", once="three")
    assert all(map(queue.cancel, (alone, first, old)))
    assert queue.put("a", once="one") != [alone]
    assert queue.put("b", once="two")[0] == first and queue.put("e", once="three") == new


def test_a_cancel_of_a_finished_job_is_one_read(client, cluster):
    queue = Queue(client, "/queue")
    [finished] = queue.put("job")
    queue.take().done()
    queue.put("reminder", delay_seconds=60)
    before = sum(len(node.seen) for node in cluster.nodes.values())
    assert not queue.cancel(finished)
    assert sum(len(node.seen) for node in cluster.nodes.values()) == before + 1


def test_a_job_ends_together_with_writes(either, client):
    queue = Queue(either.client(), "/queue")
    client.put("/open", "")
    either.do(queue.put, "job")
    job = either.do(queue.take)
    either.do(job.done, Operation.put("/result", "ok", ttl_seconds="1d"), Operation.delete("/open"))
    [result] = client.prefix("/").items
    assert result.mod_revision == job.token + 1 and client.leases().ids == [result.lease]


def test_a_worker_that_has_lost_its_job_writes_nothing(client):
    queue = Queue(client, "/queue")
    queue.put("job")
    job = queue.take()
    client.delete(job.key + b"/claim")
    with pytest.raises(NotHeld):
        job.done(Operation.put("/result", "stale"))
    assert client.get("/result") is None and queue.length() == 1


@pytest.mark.parametrize(("is_repeated", "dead"), [(True, 0), (False, 1)])
def test_after_a_refused_write_the_job_has_failed_unless_it_is_done_again(client, is_repeated, dead):
    queue = Queue(client, "/queue", max_attempts=1)
    queue.put("job")
    client.quotas.set("/results", size_bytes=1)
    with queue.take() as job:
        with pytest.raises(QuotaExceeded):
            job.done(Operation.put("/results/a", "too long"))
        assert job.remaining() and queue.counts().taken
        if is_repeated:
            job.done(Operation.put("/elsewhere", ""))
    assert queue.counts() == QueueCounts(0, 0, 0, dead)


def test_a_transaction_takes_no_put_with_a_ttl(client):
    with pytest.raises(ValueError, match="ttl_seconds"):
        client.txn().then(Operation.put("/key", "", ttl_seconds=5)).commit()
