"""What a client has given up, it clears away, and never reports as done.

No lease runs out in this cluster. So each one outlives its holder's trust, and only a revocation ends it.
"""

import asyncio
import threading
from contextlib import contextmanager

import pytest

from kvstore.client import AsyncClient, Client, NotHeld
from kvstore.client.engine.leasing.revocations import RevocationQueue
from kvstore.client.errors import KeyRefused
from kvstore.client.ops.leases import grant_call
from kvstore.errors import AssentError, LeaseNotFound, OutcomeUnknown
from kvstore.recipes import Jobs, Partitioner, Party, Queue, Registry, Schedule, Semaphore
from tests.harness.waiting import wait_for
from tests.unit.kvstore.client.fake_server import Plan
from tests.unit.kvstore.recipes.either_client import WAIT_SECONDS

TAKERS = {
    "lock": lambda client: client.lock("/it", ttl_seconds=600).acquire(),
    "leadership": lambda client: client.election("/it", ttl_seconds=600).campaign("me"),
    "slot": lambda client: Semaphore(client, "/it", 2, ttl_seconds=600).acquire(),
    "party": lambda client: Party(client, "/it", ttl_seconds=600).acquire(),
    "share": lambda client: Partitioner(client, "/it", 2, ttl_seconds=600).join(),
    "job": lambda client: Queue(client, "/it", ttl_seconds=600).take(),
}
ENDS = {"share": "leave", "job": "done"}


@pytest.fixture
def other(cluster):
    with Client(cluster.endpoints) as client:
        Queue(client, "/it").put("mail")
        yield client


def run_out(either, client):
    """The client's clock says that its leases are over, as after an outage."""
    keeper = client._keeper()

    def wind():
        for held in [*keeper._renewal._held.values()]:
            held.expires_at = float("-inf")
        if either.is_awaited:
            keeper._on_timer()
        else:
            with keeper._changed:
                keeper._changed.notify_all()

    either.do(wind)


@contextmanager
def outage(cluster):
    cluster.lead(None)
    yield
    cluster.lead("n2")


@pytest.mark.parametrize("kind", TAKERS)
def test_what_was_lost_is_revoked_after_its_end_and_the_outage_by_an_idle_client(
    either, cluster, other, kind
):
    client = either.client()
    held = either.do(TAKERS[kind], client)
    run_out(either, client)
    wait_for(held.lost.is_set)
    either.do(client.put, "/later", "write")
    assert len(other.leases().ids) == 1, "the work may still go on"
    with outage(cluster), pytest.raises(NotHeld):
        either.do(getattr(held, ENDS.get(kind, "release")))
    wait_for(lambda: not other.leases().ids)
    assert Queue(other, "/it").counts().free == 1


def test_a_release_that_found_no_cluster_is_made_later(either, cluster, other):
    held = either.do(TAKERS["lock"], either.client(timeout_seconds=WAIT_SECONDS))
    with outage(cluster):
        held._client._timeout_seconds = 0.05
        either.do(held.release)
    wait_for(lambda: not other.leases().ids)


@pytest.mark.parametrize("kind", ["lock", "slot"])
def test_the_claim_of_a_failed_acquire_goes_although_the_program_is_idle(either, cluster, other, kind):
    client = either.client()
    either.do(client.put, "/warm", "up")
    client._timeout_seconds = 0.3
    cluster.do(lambda: cluster.nodes["n1"].plan.extend([Plan.COMMIT_ONLY, *[Plan.LOSE] * 1000]))
    with pytest.raises(OutcomeUnknown):
        either.do(TAKERS[kind], client)
    wait_for(lambda: len(other.leases().ids) == 1)
    cluster.lead("n2")
    wait_for(lambda: not other.leases().ids)


def test_who_acquires_its_lost_lock_again_does_not_wait_for_itself(cluster, other):
    with Client(cluster.endpoints) as client:
        lock = client.lock("/lock", ttl_seconds=600, wait_seconds=WAIT_SECONDS)
        first = lock.acquire()
        first._shared_hold.lose("as planned")
        assert lock.acquire().token > first.token


@pytest.mark.parametrize(("number", "left"), [(0, []), (77, [77])], ids=["free id", "chosen id"])
def test_the_block_of_a_lease_ends_it_later_unless_its_id_may_be_used_again(cluster, other, number, left):
    with Client(cluster.endpoints) as client:
        with client.lease(600, id=number):
            cluster.lead(None)
            client._timeout_seconds = 0.05
        cluster.lead("n2")
        wait_for(lambda: not client._keeper()._is_clearing)
        assert other.leases().ids == left


def test_the_next_event_loop_goes_on_with_what_was_given_up(cluster, other):
    client = AsyncClient(cluster.endpoints)

    async def first():
        async with client.lock("/lock", ttl_seconds=600):
            cluster.lead(None)
            client._timeout_seconds = 0.05

    async def second():
        while (await client.leases(timeout_seconds=WAIT_SECONDS)).ids:
            await asyncio.sleep(0.01)
        await client.close()

    asyncio.run(first())
    cluster.lead("n2")
    asyncio.run(asyncio.wait_for(second(), WAIT_SECONDS))


def test_a_job_whose_block_ends_after_its_loss_stays(either, other):
    client = either.client()

    def work(job):
        run_out(either, client)
        wait_for(job.lost.is_set)

    with pytest.raises(NotHeld):
        either.within(either.do(TAKERS["job"], client), work).result(WAIT_SECONDS)
    with Queue(other, "/it").take(wait_seconds=WAIT_SECONDS) as again:
        assert again.attempt == 2


@pytest.mark.parametrize("error", ["", "stopped"])
def test_a_run_that_ends_after_its_loss_is_dead_and_repeated(either, other, error):
    client = either.client()
    schedule = Schedule(client, "job", "@yearly", died="retry", ttl_seconds=600)
    assert either.do(schedule.claim) is None
    Jobs(other).run_now("job")
    run = either.do(schedule.claim)
    run_out(either, client)
    wait_for(run.lost.is_set)
    with pytest.raises(NotHeld):
        either.do(run.finish, error)
    wait_for(lambda: not other.leases().ids)
    assert either.do(schedule.claim).attempt == 2
    assert Jobs(other).get("job").last.outcome == "died"


@pytest.mark.parametrize("failures", [0, 1])
def test_nobody_sees_a_registration_go_whose_lease_was_given_up(either, other, failures, monkeypatch):
    client = either.client()
    instance = either.do(Registry(client, "/s", ttl_seconds=600).register, "web", "h:80")
    before, take, failed = other.get("/s/web/h:80"), instance._take, threading.Semaphore(failures)

    def failing(*arguments):
        if failed.acquire(blocking=False):
            raise OutcomeUnknown("the outage came back after the grant")
        return take(*arguments)

    monkeypatch.setattr(instance, "_take", failing)
    run_out(either, client)
    wait_for(lambda: instance.token > before.mod_revision and len(other.leases().ids) == 1)
    after = other.get("/s/web/h:80")
    assert after.create_revision == before.create_revision and after.lease != before.lease
    either.do(instance.deregister)


def test_a_registration_that_ends_in_an_outage_is_removed_after_it(either, cluster, other):
    client = either.client()
    instance = either.do(Registry(client, "/s", ttl_seconds=600).register, "web", "h:80")
    with outage(cluster):
        client._timeout_seconds = 0.05
        either.do(instance.deregister)
    wait_for(lambda: other.get("/s/web/h:80") is None)


def test_a_revocation_that_may_have_overtaken_its_grant_is_repeated():
    given_up, grant, missing = RevocationQueue(), grant_call(10, 7), LeaseNotFound("")
    given_up.add(7, grant)
    assert given_up.batch() == [7]
    grant.done = True
    assert not given_up.settle(7, missing)
    assert given_up.batch() == [7] and given_up.settle(7, missing) and not given_up.batch()


@pytest.mark.parametrize(("error", "left"), [(OutcomeUnknown(""), [7]), (KeyRefused((), ""), [])])
def test_only_an_error_that_passes_is_followed_by_another_attempt(error: AssentError, left):
    given_up = RevocationQueue()
    given_up.add(7, None)
    given_up.settle(7, error)
    assert given_up.batch() == left


def test_a_share_that_waits_for_a_change_ends_with_its_lease(either, cluster):
    client = either.client()
    share = either.do(Partitioner(client, "/it", 2, ttl_seconds=2).join)
    either.do(share.partitions)
    cut = threading.Timer(0.2, cluster.lead, [None])
    cut.start()
    with pytest.raises(NotHeld):
        either.do(lambda: share.partitions(wait_seconds=600))
    cut.join()
