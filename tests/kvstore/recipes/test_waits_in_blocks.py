"""A blocking wait ends if an outage takes the hold of a block around it. No other loss ends a wait."""

from __future__ import annotations

from contextlib import nullcontext, suppress

import pytest

from kvstore.client import Client, NotHeld
from kvstore.recipes import Jobs, Queue, Schedule, Semaphore
from kvstore.recipes.queue import _Claim
from tests.harness.waiting import wait_for
from tests.kvstore.recipes.faces import WAIT_SECONDS, in_thread
from tests.lab.waiters import LONG_TTL, WAITS, end_turn, held_up


@pytest.fixture
def client(cluster):
    with Client(cluster.endpoints, timeout_seconds=WAIT_SECONDS) as client:
        yield client


def lapse(held):
    """Does to a hold what an outage does."""
    tenure = getattr(held, "_held", held)._tenure
    tenure._held.expires_at = float("-inf")
    tenure.lose("it was not renewed in time")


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


def test_a_dispatcher_that_has_only_acquired_a_lost_slot_gets_its_job(client):
    assert error_of_wait(client, "queue", nullcontext(slots(client).acquire())) is None


def test_a_slot_that_somebody_deletes_ends_no_wait(client):
    assert error_of_wait(client, "queue", slots(client), lambda held: client.delete(held.key)) is None


def test_a_scheduled_run_that_lost_its_claim_gets_its_lock(client):
    schedule = Schedule(client, "job", "@yearly", ttl_seconds=LONG_TTL)
    schedule.claim()
    Jobs(client).run_now("job")
    assert error_of_wait(client, "lock", schedule.claim()) is None


def test_a_job_that_was_claimed_as_the_slot_was_lost_keeps_its_only_attempt(client, monkeypatch):
    def claim_and_lose(place, seconds_left, claim=_Claim.wait_for_turn):
        yield from claim(place, seconds_left)
        lapse(slot)

    jobs = Queue(client, "/inner", max_attempts=1, ttl_seconds=LONG_TTL)
    jobs.put("mail")
    with monkeypatch.context() as patch, pytest.raises(NotHeld, match="during a wait"), slots(client) as slot:
        patch.setattr(_Claim, "wait_for_turn", claim_and_lose)
        jobs.take()
    with jobs.take(wait_seconds=0) as again:
        assert again.attempt == 1
