"""A wait fails if an outage takes another hold of its caller. No other loss ends a wait."""

import asyncio
from contextlib import ExitStack, nullcontext, suppress

import pytest

from kvstore.client import AsyncClient, Client, NotHeld
from kvstore.client.locks.waits import OuterHolds
from kvstore.recipes import Barrier, DoubleBarrier, Jobs, Queue, RateLimit, Schedule, Semaphore
from kvstore.recipes.queue_claim import Claim
from tests.harness.waiting import wait_for
from tests.lab.waiters import LONG_TTL, WAITS, end_turn, held_up
from tests.unit.kvstore.recipes.either_client import WAIT_SECONDS, in_thread


@pytest.fixture
def client(cluster):
    with Client(cluster.endpoints, timeout_seconds=WAIT_SECONDS) as client:
        yield client


def lapse(held):
    """Does to a hold what an outage does."""
    shared = getattr(held, "_held", held)._shared_hold
    shared._held.expires_at = float("-inf")
    shared.lose("it was not renewed in time")


def error_of_wait(client, kind, block, lose=lapse):
    """Waits inside the block, whose hold is lost before the turn comes."""
    rival, error = held_up(kind, client, "/inner"), None
    in_thread(rival.__enter__).result(WAIT_SECONDS)
    before = client.prefix("/inner/").count

    def meanwhile(held):
        try:
            wait_for(lambda: client.prefix("/inner/").count > before)
            lose(held)
            assert held.lost.wait(WAIT_SECONDS)
        finally:
            rival.__exit__(None, None, None)

    with suppress(NotHeld), block as held:
        losing = in_thread(meanwhile, held)
        try:
            end_turn(WAITS[kind](client, "/inner", LONG_TTL))
        except NotHeld as raised:
            error = raised
    losing.result(WAIT_SECONDS)
    return error


def slots(client):
    return Semaphore(client, "/outer", 1, ttl_seconds=LONG_TTL, reentrant=False)


def job(client):
    Queue(client, "/outer").put("mail")
    return WAITS["queue"](client, "/outer", LONG_TTL)


@pytest.mark.parametrize(("kind", "outer"), [("queue", slots), ("lock", job)])
def test_a_wait_in_a_lost_block_fails_and_leaves_no_place(client, kind, outer):
    error = error_of_wait(client, kind, outer(client))
    assert error is not None and error.key.startswith(b"/outer/")
    assert not any(item.lease for item in client.prefix("/inner/"))


@pytest.mark.parametrize("kind", ["queue", "lock"])
def test_a_wait_fails_if_an_acquired_slot_was_lost(client, kind):
    error = error_of_wait(client, kind, nullcontext(slots(client).acquire()))
    assert error is not None and error.key.startswith(b"/outer/")
    assert not any(item.lease for item in client.prefix("/inner/"))


def test_a_dispatcher_outlasts_the_loss_of_a_job_that_it_has_handed_on(client):
    assert error_of_wait(client, "lock", nullcontext(job(client))) is None


def test_a_dispatcher_outlasts_the_loss_of_a_slot_that_a_worker_has_entered(client):
    with suppress(NotHeld), ExitStack() as worker:

        def enter_and_lapse(slot):
            worker.enter_context(slot)
            lapse(slot)

        assert error_of_wait(client, "queue", nullcontext(slots(client).acquire()), enter_and_lapse) is None


@pytest.fixture
def lost_in_each_wait(monkeypatch):
    """The holds in this list lapse as soon as a wait has begun."""
    holds, begin = [], OuterHolds.__init__

    def begin_and_lapse(outer, *arguments):
        begin(outer, *arguments)
        for held in holds:
            lapse(held)

    monkeypatch.setattr(OuterHolds, "__init__", begin_and_lapse)
    return holds


OTHER_WAITS = {
    "barrier": lambda client: Barrier(client, "/inner").wait(),
    "rate limit": lambda client: RateLimit(client, "/inner", 5).acquire(),
    "lock": lambda client: client.lock("/inner").acquire(),
}


@pytest.mark.parametrize("kind", OTHER_WAITS)
@pytest.mark.parametrize("block", [lambda held: held, nullcontext], ids=["entered", "acquired"])
def test_no_work_begins_behind_a_wait_without_its_slot(client, lost_in_each_wait, kind, block):
    with pytest.raises(NotHeld, match="during a wait"), block(slots(client).acquire()) as slot:
        lost_in_each_wait.append(slot)
        OTHER_WAITS[kind](client)


@pytest.mark.parametrize("kind", OTHER_WAITS)
def test_no_task_begins_work_behind_a_wait_without_its_acquired_slot(cluster, lost_in_each_wait, kind):
    async def main():
        async with AsyncClient(cluster.endpoints) as client:
            lost_in_each_wait.append(await slots(client).acquire())
            with pytest.raises(NotHeld, match="during a wait"):
                await OTHER_WAITS[kind](client)

    asyncio.run(main())


def test_no_work_begins_behind_the_end_of_a_round_without_its_slot(client, lost_in_each_wait):
    slot = slots(client).acquire()
    with pytest.raises(NotHeld, match="during a wait"), DoubleBarrier(client, "/inner", 1):
        lost_in_each_wait.append(slot)


def test_a_dispatcher_gets_its_next_slot_although_an_earlier_one_was_lost(client, lost_in_each_wait):
    semaphore = Semaphore(client, "/slots", 2)
    lost_in_each_wait.append(semaphore.acquire())
    semaphore.acquire().release()


def test_a_slot_that_somebody_deletes_ends_no_wait(client):
    assert error_of_wait(client, "queue", slots(client), lambda held: client.delete(held.key)) is None


def test_a_scheduled_run_that_lost_its_claim_gets_its_lock(client):
    schedule = Schedule(client, "job", "@yearly", ttl_seconds=LONG_TTL)
    schedule.claim()
    Jobs(client).run_now("job")
    assert error_of_wait(client, "lock", schedule.claim()) is None


def test_a_job_that_was_claimed_as_the_slot_was_lost_keeps_its_only_attempt(client, monkeypatch):
    def claim_and_lose(place, seconds_left, claim=Claim.wait_for_turn):
        yield from claim(place, seconds_left)
        lapse(slot)

    jobs = Queue(client, "/inner", max_attempts=1, ttl_seconds=LONG_TTL)
    jobs.put("mail")
    with monkeypatch.context() as patch, pytest.raises(NotHeld, match="during a wait"), slots(client) as slot:
        patch.setattr(Claim, "wait_for_turn", claim_and_lose)
        jobs.take()
    with jobs.take(wait_seconds=0) as again:
        assert again.attempt == 1
