"""Random programs use one shared lock or semaphore of an explicit kind, and must agree with a plain model."""

import asyncio
import os
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack, ExitStack, asynccontextmanager, contextmanager, suppress
from contextvars import Context
from random import Random
from types import SimpleNamespace

import pytest

from kvstore.client import AsyncClient, Client, HeldByAnother, NotHeld
from kvstore.recipes import Semaphore
from tests.harness.draws import draws
from tests.unit.kvstore.recipes.either_client import WAIT_SECONDS

SEEDS = range(int(os.environ.get("ASSENT_BLOCK_SEEDS", 4)))
WAYS = ["helper", "generator", "stack", "own block"]


def expected(holds, who, size, reentrant):
    """The model. Returns an error, the key in which the caller nests, or None for a new key."""
    own = [hold for hold in holds if hold.who == who]
    if reentrant and own:
        return NotHeld if own[0].is_lost else own[0].key
    if size == 1 and own and own[0].is_lost and own[0].way == "helper":
        holds.clear()  # whoever has lost what acquire() gave may begin anew
    taken = {hold.key for hold in holds if size == 1 or not hold.is_lost}
    return HeldByAnother if len(taken) == size else None


class Threads:
    """Four callers: two threads of pools, each with two contexts."""

    def __init__(self, stack, endpoints):
        self.client = stack.enter_context(Client(endpoints))
        self._pools = [stack.enter_context(ThreadPoolExecutor(1)) for _ in range(2)]
        self._contexts = [Context() for _ in range(4)]

    def run(self, who, *job):
        return self._pools[who % 2].submit(self._contexts[who].run, *job).result(WAIT_SECONDS)

    def await_loss(self, held):
        assert held.lost.wait(WAIT_SECONDS)

    def begin(self, shared, way):
        @contextmanager
        def generator():
            with shared as held:
                yield held

        if way == "helper":
            return (held := shared.acquire()), held.release
        make = {"generator": generator, "stack": lambda: shared, "own block": shared.acquire}[way]
        return (stack := ExitStack()).enter_context(make()), stack.close

    def loop(self, shared):
        step = shared(lambda: None)
        for _ in range(2):
            step()


class Tasks:
    """Four tasks, which outlive the cancellation by a lost lock."""

    def __init__(self, stack, endpoints):
        self._loop = stack.enter_context(asyncio.Runner()).get_loop()
        self._jobs = [asyncio.Queue() for _ in range(4)]
        self._tasks = [self._loop.create_task(self._work(jobs)) for jobs in self._jobs]
        self.client = AsyncClient(endpoints)
        stack.callback(self._jobs.clear)
        stack.callback(self.run, 0, self.client.close)

    async def _work(self, jobs):
        while self._jobs:
            asyncio.current_task().uncancel()
            with suppress(asyncio.CancelledError):
                outcome, function, *arguments = await jobs.get()
                try:
                    outcome.set_result(await function(*arguments))
                except Exception as error:
                    outcome.set_exception(error)

    def run(self, who, *job):
        self._jobs[who].put_nowait((outcome := self._loop.create_future(), *job))
        return self._loop.run_until_complete(asyncio.wait_for(outcome, WAIT_SECONDS))

    def await_loss(self, held):
        self._loop.run_until_complete(asyncio.wait_for(held.lost.wait(), WAIT_SECONDS))

    async def begin(self, shared, way):
        @asynccontextmanager
        async def generator():
            async with shared as held:
                yield held

        if way == "helper":
            return (held := await shared.acquire()), held.release
        make = {"generator": generator, "stack": lambda: shared, "own block": shared.acquire}[way]
        return await (stack := AsyncExitStack()).enter_async_context(make()), stack.aclose

    async def loop(self, shared):
        step = shared(asyncio.sleep)
        for _ in range(2):
            await step(0)


def outcome_of(callers, *job):
    try:
        return callers.run(*job)
    except (HeldByAnother, NotHeld) as error:
        return type(error)


@pytest.mark.parametrize("seed", draws(SEEDS))
@pytest.mark.parametrize("size", [1, 2], ids=["lock", "semaphore"])
@pytest.mark.parametrize("reentrant", [False, True])
@pytest.mark.parametrize("make", [Threads, Tasks])
def test_any_program_agrees_with_the_model(cluster, make, reentrant, size, seed):
    rng, holds, unended, made = Random(f"{make.__name__} {reentrant} {size} {seed}"), [], [], []
    with ExitStack() as stack, Client(cluster.endpoints) as other:
        callers = make(stack, cluster.endpoints)
        client, options = callers.client, {"wait_seconds": 0, "ttl_seconds": 600, "reentrant": reentrant}
        shared = client.lock("/it", **options) if size == 1 else Semaphore(client, "/it", size, **options)
        steps = rng.choices(["begin", "loop", "end", "release", "lose"], [6, 1, 4, 2, 1], k=30)
        for step in [*steps, *["end"] * len(steps)]:
            who, way = rng.choice([*range(4), *[hold.who for hold in holds] * 3]), rng.choice(WAYS)
            if step in ("begin", "loop"):
                wanted = expected(holds, who, size, reentrant)
                job = (callers.begin, shared, way) if step == "begin" else (callers.loop, shared)
                found = outcome_of(callers, who, *job)
                if isinstance(wanted, type) or step == "loop":
                    assert found is (wanted if isinstance(wanted, type) else None)
                else:
                    held, end = found
                    assert held.key == wanted if wanted else all(held.token > each.token for each in made)
                    about = {"key": held.key, "token": held.token, "is_lost": False}
                    hold = SimpleNamespace(held=held, end=end, who=who, way=way, **about)
                    for each in (holds, unended, made):
                        each.append(hold)
            elif not unended:
                continue
            elif step == "lose":
                lose(callers, other, rng.choice(unended), holds, made)
            else:
                hold = rng.choice(unended)
                found = outcome_of(callers, who, hold.end if step == "end" else hold.held.release)
                fails = hold.is_lost if hold in holds else step == "release" or hold.way == "helper"
                assert found is (NotHeld if fails else None)
                holds[:] = [each for each in holds if each is not hold]
                unended = [each for each in unended if each is not hold or step != "end"]
            assert {item.key for item in other.prefix("/it/")} == {h.key for h in holds if not h.is_lost}
            for hold in made:
                held = hold.held
                assert (held.key, held.token, held.lost.is_set()) == (hold.key, hold.token, hold.is_lost)
                assert bool(held.remaining()) == (hold in holds and not hold.is_lost)


def lose(callers, other, hold, holds, made):
    if hold in holds and not hold.is_lost:
        other.revoke_lease(other.get(hold.key).lease)
        callers.await_loss(hold.held)
        for each in made:
            each.is_lost |= each.key == hold.key
