"""The moments at which a worker's own steps could cost it a job, or a job an attempt."""

import pytest

from kvstore.recipes.queue import Queue
from tests.harness.client_world import new_world, pass_time


@pytest.fixture
def world():
    with new_world("traps") as world:
        yield world


def claims(world):
    store = world.cluster.systems["n1"]._by_name["applier"].actor._store.store
    return [key for key in store.keys(b"/it/jobs/", b"/it/jobs0", 99) if key.endswith(b"/claim")]


@pytest.mark.parametrize("ending", ["done", "fail"])
def test_the_end_of_its_own_claim_is_no_loss_to_a_worker(world, ending):
    """The watch of the claim may hear of its end before the worker has the answer."""
    program, losses = world.program(), []
    queue = Queue(program.client, "/it", retry_seconds=1000)

    async def work():
        await queue.put(*["job"] * 12)
        for _ in range(12):
            job = await queue.take(on_lost=lambda: losses.append("told"))
            await pass_time(0.1)
            await getattr(job, ending)()
            await pass_time(0.1)
            losses.extend(["set"] * job.lost.is_set())
        return await queue.counts()

    counts = program.do(work)
    assert (losses, counts.free, counts.taken, counts.delayed) == ([], 0, 0, 12 * (ending == "fail"))


def cancel_and_take(world, program, queue, task):
    """Returns the next attempt of the job, or None if the take had ended already."""

    async def end(job):
        await job.done()
        return job.attempt

    if task.done():
        program.do(end, task.result())
        return None
    program.loop.call_soon(task.cancel)
    [job] = world.finish(task)
    return program.do(end, job or program.do(lambda: queue.take(wait_seconds=1)))


@pytest.mark.parametrize(
    "max_attempts", [None, 1], ids=["grant and take", "and the question before the last"]
)
def test_a_take_that_is_cancelled_at_any_moment_uses_no_attempt(world, max_attempts):
    program, attempts, had_claim = world.program(), [], 0
    queue = Queue(program.client, "/it", max_attempts=max_attempts)
    for moment in range(1, 40):
        program.do(queue.put, "job")
        task = program.start(queue.take)
        world.run(moment * 0.0004)
        had_claim += bool(claims(world)) and not task.done()
        attempts.append(cancel_and_take(world, program, queue, task))
    assert had_claim >= 3 and set(attempts) == {1, None}


def test_a_take_that_is_cancelled_while_it_renews_a_late_lease_uses_no_attempt(world):
    program, producer, attempts = world.program(), world.program(), []
    queue = Queue(program.client, "/it", ttl_seconds=3)
    for moment in range(1, 8):
        task = program.start(queue.take)
        world.run(0.1)
        producer.start(Queue(producer.client, "/it").put, "job")
        assert world.run(1.0, lambda: claims(world))
        program.pause(2.3)
        world.run(2.3 + moment * 0.0003)
        attempts.append(cancel_and_take(world, program, queue, task))
    assert 1 in attempts and set(attempts) <= {1, None}
