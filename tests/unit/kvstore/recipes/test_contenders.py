"""An outage ends no wait, repeats no finished job, and lets no worker overtake its own run."""

import sys
import threading

import pytest

from kvstore.client import Client, NotHeld
from kvstore.errors import AssentError, RequestRefused
from kvstore.recipes import DoubleBarrier, Jobs, Queue, RoundNotBegun, Schedule
from kvstore.system.this_system import acquire
from tests.harness.waiting import wait_for
from tests.lab.waiters import WAITS, held_up, leases_of
from tests.unit.kvstore.recipes.either_client import WAIT_SECONDS, in_thread


@pytest.fixture
def other(cluster):
    with Client(cluster.endpoints, timeout_seconds=WAIT_SECONDS) as client:
        yield client


def placed(client, other):
    """Returns the client's only lease, once that has a key."""
    wait_for(lambda: leases_of(client) and other.lease_info(*leases_of(client), keys=True).keys)
    [held] = client._keeper()._renewal._held.values()
    return held


def outlast(cluster, other, seconds):
    """An outage that is longer than a call with this timeout."""
    with pytest.raises(AssentError):
        other.get("/any", timeout_seconds=seconds)
    cluster.lead("n2")


@pytest.mark.nightly
def test_contenders_of_all_kinds_keep_their_leases_through_an_outage(either, cluster, other):
    contenders = []
    for kind in sorted(WAITS.keys() - {"barrier"}):
        ended = threading.Event()
        (rival := held_up(kind, other, f"/{kind}", ended.is_set)).__enter__()
        waiting = either.begin(WAITS[kind], client := either.client(), f"/{kind}", 2)
        waiting.add_done_callback(lambda _, ended=ended: ended.set())
        contenders.append((rival, waiting, placed(client, other).id))
    cluster.lead(None)
    outlast(cluster, other, 4.5)
    for rival, waiting, lease in contenders:
        assert not waiting.done()
        rival.__exit__(None, None, None)
        assert other.get(waiting.result(WAIT_SECONDS).is_held().key).lease == lease


def test_a_contender_whose_lease_has_lapsed_renews_it_before_its_turn(either, other):
    with held_up("lock", other, "/it"):
        waiting = either.begin(WAITS["lock"], client := either.client(), "/it", 600)
        placed(client, other).expires_at = float("-inf")
    held = waiting.result(WAIT_SECONDS)
    assert held.remaining() > 0 and not held.lost.is_set()


def test_a_lease_that_the_cluster_denies_ends_the_wait(either, other):
    with held_up("lock", other, "/it"):
        waiting = either.begin(WAITS["lock"], client := either.client(), "/it", 600)
        (held := placed(client, other)).expires_at = float("-inf")
        other.revoke_lease(held.id)
    with pytest.raises(NotHeld):
        waiting.result(WAIT_SECONDS)


@pytest.mark.nightly
def test_a_wait_ends_at_its_deadline_in_an_outage_and_its_place_goes_later(either, cluster, other):
    with held_up("lock", other, "/it"):
        waiting = either.begin((client := either.client()).lock("/it", ttl_seconds=2, wait_seconds=5).acquire)
        placed(client, other)
        cluster.lead(None)
        with pytest.raises(RequestRefused):
            waiting.result(WAIT_SECONDS)
        cluster.lead("n2")
    wait_for(lambda: not other.leases().ids)


@pytest.mark.nightly
def test_a_thread_behind_a_holder_of_the_same_object_outlasts_an_outage(cluster, other):
    with Client(cluster.endpoints) as client:
        lock = client.lock("/it", ttl_seconds=600, reentrant=False)
        with lock:
            waiting = in_thread(lock.acquire)
            wait_for(lambda: any(each.f_code is acquire.__code__ for each in sys._current_frames().values()))
            cluster.lead(None)
            client._timeout_seconds = 0.05
        outlast(cluster, other, 0.5)
        assert waiting.result(WAIT_SECONDS).token


def test_a_client_does_not_pass_a_barrier_with_a_place_that_it_has_given_up(either, other):
    client, lease = either.client(), other.grant_lease(600).id
    other.put(f"/it/members/{lease:x}", "", lease=lease)
    client._keeper()._revocations.add(lease, None)
    with pytest.raises(RoundNotBegun):
        either.do(DoubleBarrier(client, "/it", 2, wait_seconds=0).acquire)


@pytest.mark.nightly
def test_the_end_of_a_job_waits_for_the_cluster(either, cluster, other):
    Queue(other, "/it").put("mail")
    job = either.do(WAITS["queue"], client := either.client(), "/it", 600)
    cluster.lead(None)
    client._timeout_seconds = 0.05
    ending = either.begin(job.done)
    outlast(cluster, other, 0.5)
    ending.result(WAIT_SECONDS)
    assert Queue(other, "/it").length() == 0


def test_a_worker_behind_a_killed_one_finds_a_job(either, other, monkeypatch):
    monkeypatch.setattr("kvstore.recipes.queue_claim._STALL_MS", 50)
    lease = other.grant_lease(600).id
    other.put(f"/it/takers/{lease:x}", "delays", lease=lease)
    waiting = either.begin(WAITS["queue"], client := either.client(), "/it", 600)
    placed(client, other)
    Queue(other, "/it").put("mail")
    assert waiting.result(WAIT_SECONDS).value == b"mail"


@pytest.mark.nightly
@pytest.mark.parametrize("end", ["return", "operator", "limit"])
@pytest.mark.parametrize("died", ["skip", "retry"])
def test_a_worker_waits_for_its_own_run_that_lost_its_claim(cluster, other, end, died, caplog):
    runs, may_return = [], threading.Event()
    with Client(cluster.endpoints) as client:
        schedule = Schedule(client, "job", 0.1, ttl_seconds=600, died=died)
        schedule.start(lambda run: (runs.append(run), may_return.wait(3 * WAIT_SECONDS)))
        wait_for(lambda: runs)
        (held := placed(client, other)).expires_at = float("-inf")
        other.revoke_lease(held.id)
        wait_for(lambda: "event=run_awaited" in caplog.text or runs[1:])
        assert len(runs) == 1
        if end == "return":
            may_return.set()
        elif end == "operator":
            assert len(Jobs(other).end("job")) == 1
        else:
            runs[0]._limit._until = 0.0
            schedule._bell.ring()
        wait_for(lambda: runs[1:])
        may_return.set()
        schedule.stop()


def test_a_worker_does_not_wait_for_an_interrupted_run(other):
    schedule = Schedule(other, "job", 3600, ttl_seconds=600)
    schedule.claim()
    Jobs(other).run_now("job")
    with pytest.raises(SystemExit), schedule.claim() as run:
        sys.exit()
    assert not run._stray_seconds()
