"""A queue of jobs: their order, who gets which, and what becomes of a job whose worker failed."""

import asyncio
import threading

import pytest

from kvstore.client import AsyncClient, NotHeld
from kvstore.errors import AssentError
from kvstore.recipes import Queue, QueueCounts, QueueEmpty
from tests.unit.kvstore.recipes.either_client import WAIT_SECONDS, in_thread


@pytest.fixture
def queue(client):
    return Queue(client, "/queue", retry_seconds=0)


def values(queue):
    """Of all free jobs, in the order in which they are taken. They are all taken afterwards."""
    found = []
    while True:
        try:
            found.append(queue.take(wait_seconds=0).value)
        except QueueEmpty:
            return found


def test_jobs_come_by_priority_and_then_in_the_order_of_their_puts(either):
    queue = Queue(either.client(), "/queue")
    either.do(queue.put, "late", priority=101)
    either.do(queue.put, "a", "b")
    either.do(queue.put, "c")
    either.do(queue.put, b"urgent", priority=0)
    taken = [either.do(queue.take) for _ in range(5)]
    assert [job.value for job in taken] == [b"urgent", b"a", b"b", b"c", b"late"]
    assert len({job.token for job in taken}) == 5
    with pytest.raises(QueueEmpty, match=r"^/queue has no free job"):
        either.do(queue.take, wait_seconds=0)
    for job in taken:
        either.do(job.done)
    assert either.do(either.client().prefix, "/queue").count == 0


def test_a_job_is_done_at_the_end_of_its_block_and_given_back_after_an_exception(client, queue):
    queue.put("a", "b")
    with pytest.raises(ZeroDivisionError), queue.take() as job:
        assert (job.value, job.attempt) == (b"a", 1) and job.remaining() > 0.0
        raise ZeroDivisionError
    with queue.take() as job:
        assert (job.value, job.attempt) == (b"a", 2)
    with queue.take() as job:
        job.give_back()
    with queue.take() as job:
        assert (job.value, job.attempt) == (b"b", 2)
        job.done()
    assert client.prefix("/queue").count == 0


def test_the_same_with_asyncio(cluster):
    async def main():
        async with AsyncClient(cluster.endpoints) as client:
            queue = Queue(client, "/queue", retry_seconds=0.01)
            await queue.put("a")
            with pytest.raises(ZeroDivisionError):
                async with await queue.take():
                    raise ZeroDivisionError
            with pytest.raises(NotHeld):
                async with await queue.take() as job:
                    await client.delete(job.key + b"/claim")
                    await asyncio.sleep(WAIT_SECONDS)  # is cancelled
            async with await asyncio.wait_for(queue.take(), WAIT_SECONDS) as job:
                assert (job.value, job.attempt) == (b"a", 3)
            return (await client.prefix("/queue")).count

    assert asyncio.run(main()) == 0


def test_a_worker_that_lost_its_claim_does_not_end_the_job_of_the_next(client, queue):
    queue.put("a")
    lost = threading.Event()
    with pytest.raises(NotHeld), queue.take(on_lost=lost.set) as job:
        client.delete(job.key + b"/claim")
        assert lost.wait(WAIT_SECONDS) and job.lost.is_set()
        again = queue.take()
        assert again.key == job.key and again.token > job.token
        assert not client.txn().when(job.is_held()).commit()
    with pytest.raises(NotHeld):
        job.done()
    again.done()


@pytest.mark.nightly
def test_a_job_that_could_not_be_deleted_is_renewed_no_more(either, cluster, client_clock):
    """Otherwise nobody would do it while this worker lives."""
    queue = Queue(either.client(timeout_seconds=0.2), "/queue")
    either.do(queue.put, "a")
    job = either.do(queue.take)
    cluster.lead(None)
    with pytest.raises(AssentError):
        either.do(job.done)
    assert job.remaining() == 0.0
    cluster.lead("n1")


def test_a_job_is_put_and_done_once_whichever_answer_is_lost(either, unanswered):
    client = either.client()
    queue = Queue(client, "/queue")
    either.do(client.put, "/a", "1")  # opens its session
    for write in range(3):  # the job, the lease with the claim, and the end of both
        with unanswered(write):
            either.do(queue.put, str(write))
            job = either.do(queue.take)
            assert (job.value, job.attempt) == (b"%d" % write, 1)
            either.do(job.done)
        assert either.do(client.prefix, "/queue").count == 0


def test_a_job_can_be_done_by_another_thread_than_the_one_that_took_it(client, queue):
    queue.put("a")
    job = queue.take()

    def work():
        with job:
            return job.value

    assert in_thread(work).result(WAIT_SECONDS) == b"a"
    assert client.prefix("/queue").count == 0


def test_the_keys_of_others_are_neither_taken_nor_counted_nor_cancelled(client, queue):
    inner = Queue(client, "/queue/jobs/invoices")
    inner.put("inner")
    others = [
        "jobs/last-run",
        "jobs/100-1-a/b",
        "jobs-later/note",
        "jobs-later/000000000000001-x",
        "dead/jobs/x",
    ]
    for key in others:
        client.put(f"/queue/{key}", "")
    queue.put("own")
    assert queue.counts() == QueueCounts(1, 0, 0, 0) and not queue.cancel("last-run")
    assert values(queue) == [b"own"] and values(inner) == [b"inner"]
    assert all(client.get(f"/queue/{key}") for key in others)


def test_a_put_with_the_same_mark_adds_nothing_also_after_its_job_is_done(either):
    queue = Queue(either.client().under("/shop"), "/queue")
    ids = either.do(queue.put, "a", "b", once="order-7")
    either.do(either.do(queue.take).done)
    assert either.do(queue.put, "c", once="order-7") == ids and either.do(queue.length) == 1
    assert either.do(queue.put, "c", once="order-8", once_seconds=0) != either.do(
        queue.put, "c", once="order-8"
    )
    with pytest.raises(ValueError, match="once has at most 256 bytes"):
        either.do(queue.put, "c", once="x" * 257)


def test_a_job_that_a_forked_child_has_done_is_no_loss_to_the_parent(client, queue, monkeypatch):
    queue.put(bytes(300))
    with queue.take() as job:
        with monkeypatch.context() as child:
            child.setattr(type(job), "_is_of_parent", True)
            client.lowlevel.run(job._delete())
        job._is_over = False  # only the child knows that
        assert [item.key for item in client.prefix("/queue")] == [job.key + b"/claim"]
    assert client.prefix("/queue").count == 0 and not job.lost.is_set()


def test_wrong_priorities(queue):
    for wrong in (-1, 1000, 1.5, True, "1"):
        with pytest.raises(ValueError, match="priority"):
            queue.put("a", priority=wrong)


def test_a_worker_confirms_the_answers_with_large_jobs(either, cluster):
    """A node sends no more of them after 32 MiB without a confirmation."""
    queue, seen = Queue(either.client(), "/queue"), cluster.nodes[cluster.leader].seen
    either.do(queue.put, bytes(100_000))
    assert not seen[-1].confirmed_below  # small answers need none
    either.do(either.do(queue.take).done)
    assert seen[-1].confirmed_below == seen[-1].first_request_id
