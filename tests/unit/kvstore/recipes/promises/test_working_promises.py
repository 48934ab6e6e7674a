"""The guarantees of queues and schedules, against plain models, while programs are paused and cut off."""

import asyncio
import itertools
from collections import defaultdict
from contextlib import suppress
from itertools import pairwise

import pytest

from kvstore.recipes import Jobs, Queue, QueueEmpty, Schedule
from tests.harness.client_world import pass_time


class QueueModel:
    """What programs have seen of a queue."""

    def __init__(self, world):
        self.world, self._numbers = world, itertools.count()
        self.due_at = {}  # by value, once the put is acknowledged
        self.jobs = defaultdict(list)  # by value: each attempt
        self.finished, self.deleted = set(), set()
        self.claims = {}  # by call of take(): until when it may have a job that nobody sees

    async def put(self, client, count):
        rng = self.world.rng
        values, delay_seconds = [b"%d" % next(self._numbers) for _ in range(count)], rng.choice([0, 0, 2])
        await Queue(client, "/it").put(*values, priority=rng.randrange(3), delay_seconds=delay_seconds)
        self.due_at |= dict.fromkeys(values, self.world.now() + delay_seconds + 0.01)

    async def take(self, queue, wait_seconds):
        world, call, began_at = self.world, object(), self.world.now()
        self.claims[call] = float("inf")
        try:
            job = await queue.take(wait_seconds=wait_seconds)
        except QueueEmpty:
            del self.claims[call]
            unseen = sum(at < began_at and value not in self.jobs for value, at in self.due_at.items())
            assert unseen <= sum(until > began_at for until in self.claims.values()), "jobs were free"
            raise
        except BaseException:
            self.claims[call] = world.now() + 6
            raise
        del self.claims[call]
        if job.remaining():
            assert job.value not in self.deleted
            assert not any(other.remaining() for other in self.jobs[job.value]), "two workers have one job"
        self.jobs[job.value].append(job)
        return job

    async def work(self, client, failing):
        rng = self.world.rng
        queue = Queue(client, "/it", ttl_seconds=rng.choice([2, 5]), retry_seconds=rng.choice([0, 0.5]))
        with suppress(ZeroDivisionError):
            async with await self.take(queue, rng.choice([0, 0, 0.01, 2])) as job:
                await asyncio.sleep(self.world.any_seconds(0.001, 0.3))
                if rng.random() < failing:
                    raise ZeroDivisionError
                self.finished.add(job.value)
            self.deleted.add(job.value)


@pytest.mark.nightly
def test_each_job_is_done_and_has_one_worker_at_a_time(world):
    model = QueueModel(world)
    for program in [world.program() for _ in range(4)]:
        program.repeat(model.work, program.client, 0.1, rest_seconds=0.1)
    program.repeat(model.put, program.client, 30, rest_seconds=6)
    world.storm(20)
    world.run(6)
    program.do(model.put, program.client, 60)
    world.run(3)

    async def drain(client):
        while await Queue(client, "/it").length():
            with suppress(QueueEmpty):
                await model.work(client, 0)

    world.finish(*(each.start(drain, each.client) for each in world.programs))
    assert model.due_at.keys() <= model.finished


def test_a_take_that_is_cancelled_uses_no_attempt(world):
    program, seen = world.program(), set()
    queue = Queue(program.client, "/it", max_attempts=1)

    async def drain():
        await queue.put(*map(str, range(20)))
        while await queue.length():
            with suppress(TimeoutError, QueueEmpty):
                async with asyncio.timeout(world.any_seconds(0.005, 0.03)):
                    job = await queue.take(wait_seconds=0)
                seen.add(job.value)
                await job.done()

    program.do(drain)
    assert (len(seen), program.do(queue.counts).dead) == (20, 0)


def test_the_best_of_many_jobs_that_become_due_comes_first(world):
    program = world.program()
    queue = Queue(program.client, "/it")

    async def first():
        await queue.put(*["usual"] * 120, delay_seconds=1)
        await queue.put("urgent", priority=0, delay_seconds=1)
        await pass_time(2)
        return (await queue.take()).value

    assert program.do(first) == b"urgent"


@pytest.mark.nightly(but_first=True)
@pytest.mark.parametrize(
    "rules",
    [{}, {"overlap": "allow"}, {"missed": "all", "died": "retry"}],
    ids=["at most once", "as in a beat", "at least once"],
)
def test_each_due_time_is_run_as_often_as_the_rules_say(world, rules):
    runs, finished, working = defaultdict(list), set(), set()

    async def job(run):
        due = run.due.timestamp()
        assert due <= world.unix_time()
        if run.remaining() and "overlap" not in rules:
            assert not any(other.remaining() for other in working)
        runs[due].append(run)
        working.add(run)
        await asyncio.sleep(world.any_seconds(0.01, 1.5))
        working.remove(run)
        finished.add(due)

    async def checked(run):
        try:
            await job(run)
        except AssertionError as error:  # the schedule would only log it
            world.failures.append(error)

    async def work(client):
        schedule = Schedule(client, "/it", 1, ttl_seconds=world.rng.choice([2, 5]), **rules)
        try:
            await schedule.start(checked)
            await asyncio.sleep(world.rng.uniform(0, 10))
        finally:
            await schedule.stop()

    for program in [world.program() for _ in range(3)]:
        program.repeat(work, program.client)
    world.storm(30)
    owed_until = int(world.unix_time())
    program.do(Schedule(program.client, "/it", 1, **rules).start, checked)
    assert world.run(120, lambda: max(finished, default=0) > owed_until)
    if "died" in rules:
        assert finished >= set(range(int(min(runs)), owed_until))
        assert all(len({run.attempt for run in each}) == len(each) for each in runs.values())
    else:
        assert len(runs) > 5 and all(len(each) == 1 for each in runs.values())


def run_once(world, job, seconds, **options):
    """Returns the status of a job with one run and two workers, after this time."""
    for program in (world.program(), world.program()):
        program.do(Schedule(program.client, "/it", "@yearly", died="retry", **options).start, job)
    program.do(Jobs(program.client).run_now, "/it")
    world.run(seconds)
    return program.do(Jobs(program.client).get, "/it")


@pytest.mark.parametrize(("options", "attempts"), [({}, 6), ({"max_attempts": 4}, 4)])
def test_a_run_that_always_dies_is_repeated_with_growing_pauses_up_to_its_limit(world, options, attempts):
    begun = []

    async def dies(run):
        begun.append(world.now())
        assert len(begun) < 20 or world.failures.append(AssertionError("no pauses"))
        asyncio.current_task().cancel()
        await pass_time(1)

    assert run_once(world, dies, 25, **options).counts == {"ok": 0, "failed": 0, "died": attempts}
    assert [round(later - one) for one, later in pairwise(begun)] == [0, 1, 2, 4, 8][: attempts - 1]


async def cancel_a_helper():
    helper = asyncio.create_task(pass_time(3600))
    helper.cancel()
    await helper


def test_a_run_that_awaits_a_cancelled_helper_has_failed(world):
    assert run_once(world, cancel_a_helper, 2).counts == {"ok": 0, "failed": 1, "died": 0}
