"""What undo and revert do to large jobs, to the marks of `once`, and to rate limits."""

import asyncio

import pytest

from assentd import ClusterForTests
from kvstore.client import AsyncClient, Client
from kvstore.client.aio.acting_for_user import ActingClient
from kvstore.recipes import Queue, RateLimit
from kvstore.state_machine.recipes import queues
from tests.harness.waiting import wait_for

SMALL, LARGE = "x" * queues.SMALL_JOB_BYTES, "x" * (queues.SMALL_JOB_BYTES + 1)
of_each_size = pytest.mark.parametrize("value", [SMALL, LARGE], ids=["small", "large"])


@pytest.fixture
def queue(client):
    return Queue(client, "/q", retry_seconds=0)


def put(client, queue, value, **options):
    queue.put(value, **options)
    return client.prefix("/q/").revision


def state(client):
    return {item.key: item.value for item in client.walk("/")}


@of_each_size
@pytest.mark.parametrize("stage", ["at work", "failed", "done"])
@pytest.mark.parametrize("taken", ["before the plan", "before its rest", "after the plan"])
def test_an_undo_leaves_a_job_that_has_begun_and_its_mark(client, queue, value, stage, taken):
    revision = put(client, queue, value, once="a")
    plan = client.history.plan_undo(revision)
    assert len(plan.changes) == 3  # the job, its mark, and its note of that
    job = queue.take()
    if stage != "at work":
        job.fail("again") if stage == "failed" else job.done()
    if taken == "before the plan":
        plan = client.history.plan_undo(revision)
        assert plan.changes == []
        codes = ["job"] if stage == "done" else ["job", "changed_since"]
        assert [each.code for each in plan.skipped] == [*codes, "job"]
    elif taken == "before its rest":
        plan = client.history.plan_rest(plan)
    before = state(client)
    assert client.history.apply(plan).done == []
    assert state(client) == before
    if stage == "at work":
        job.done()


@of_each_size
@pytest.mark.parametrize("delay_seconds", [0, 3600])
def test_an_undo_takes_a_waiting_job_back_with_its_mark(client, queue, value, delay_seconds):
    revision = put(client, queue, value, once="a", delay_seconds=delay_seconds)
    before = state(client)
    applied = client.history.undo(revision)
    assert (state(client), applied.skipped, len(applied.revisions)) == ({}, [], 1)
    assert client.history.undo(applied.revisions[0]).skipped == []
    assert state(client) == before


def test_an_undo_of_a_marked_jobs_end_changes_nothing(client, queue):
    queue.put("job", once="a")
    queue.take().done()
    assert client.history.plan_undo(client.prefix("/q/").revision).changes == []


@of_each_size
def test_a_forced_undo_deletes_a_job_at_work(client, queue, value):
    revision = put(client, queue, value, once="a")
    with queue.take():
        assert client.history.undo(revision, force=True).skipped == []
        assert [key[-6:] for key in state(client)] == [b"/claim"]


@of_each_size
@pytest.mark.parametrize("is_late", [False, True])
def test_a_revert_deletes_only_the_jobs_that_its_plan_has_seen_as_they_are(client, queue, value, is_late):
    then = client.put("/setting", "1").revision
    queue.put(value, once="a")
    queue.take().fail("again")
    assert client.history.plan_revert("/q", then).changes == []
    plan = client.history.plan_revert("/q", then, jobs=True)
    if is_late:
        queue.take().fail("again")
    before = state(client)
    client.history.apply(plan)
    assert state(client) == (before if is_late else {b"/setting": b"1"})


@of_each_size
def test_the_end_of_a_single_tried_job_counts_as_a_workers(client, queue, value):
    queue.put(value)
    queue.take().fail("again")
    assert client.history.undo(client.delete_tree("/q").revision).done == []


def test_the_compares_of_many_large_jobs_fit_their_transactions(client, queue):
    then = client.put("/setting", "1").revision
    for _ in range(1700):
        queue.put(LARGE)
    assert len(client.history.revert("/q", then, jobs=True).done) == 1700


@pytest.mark.parametrize("is_undo", [True, False])
@pytest.mark.parametrize("lease_ends", ["never", "before the plan", "after the plan"])
def test_a_deleted_limit_comes_back_used_up(client, is_undo, lease_ends):
    limit = RateLimit(client, "/app/limit", 1, 86400)
    client.put("/app/setting", "1")
    limit.acquire()
    lease = client.get("/app/limit").lease
    mistake = client.delete_tree("/app").revision

    def new_plan():
        return client.history.plan_undo(mistake) if is_undo else client.history.plan_revert("/", mistake - 1)

    if lease_ends == "before the plan":
        client.revoke_lease(lease)
    plan = new_plan()
    if lease_ends == "after the plan":
        client.revoke_lease(lease)
    assert client.history.apply(plan)[1:3] == ([b"/app/limit", b"/app/setting"], [])
    assert client.get("/app/limit").lease == (lease if lease_ends == "never" else 0)
    assert new_plan()[:2] == ([], [])
    assert not limit.acquire(wait_seconds=0)


def test_a_user_gets_a_limit_back_without_the_lease_of_nobody(cluster, client):
    RateLimit(client, "/app/limit", 1, 86400).acquire()
    before, mistake = state(client), client.delete_tree("/app").revision

    async def main():
        async with AsyncClient(cluster.endpoints) as root:
            user = ActingClient(root, (await root.users.add("ann", read="/app", write="/app")).number)
            assert (await user.history.undo(mistake)).skipped == []

    asyncio.run(main())
    assert state(client) == before


def test_the_turns_of_limits_hold_no_revert_up(client):
    old, new = (RateLimit(client, f"/app/{name}", 5, 86400) for name in ("old", "new"))
    old.acquire()
    then, before = client.put("/app/setting", "good").revision, state(client)
    client.put("/app/setting", "bad")
    assert old.acquire() and new.acquire()
    assert client.history.revert("/app", then).skipped == []
    assert state(client) == before


@pytest.mark.posix
def test_a_limit_that_has_expired_stays_away(tmp_path):
    with ClusterForTests(tmp_path, 1) as cluster, Client(cluster.endpoints, timeout_seconds=30) as client:
        RateLimit(client, "/app/limit", 1, 1).acquire()
        wait_for(lambda: not state(client), "the end of the idle limit")
        expiry, turn, *_ = client.history.log("/app").entries  # a turn that comes late is booked again
        assert client.history.plan_revert("/app", turn.revision)[:2] == ([], [])
        assert client.history.plan_undo(expiry.revision).changes == []


def test_a_revert_of_the_jobs_alone_deletes_a_large_one_that_was_tried(client):
    queue, goal = Queue(client, "/q"), client.put("/other", "").revision
    queue.put(LARGE)
    queue.take().give_back()
    assert not client.history.apply(client.history.plan_revert("/q/jobs", goal, jobs=True)).skipped
    assert not client.prefix("/q").items
