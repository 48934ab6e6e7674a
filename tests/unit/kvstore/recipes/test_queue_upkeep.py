"""Finding queues, and retrying dead jobs while workers and other operators act."""

import time
from collections.abc import Iterator

import pytest

from kvstore.client import Client
from kvstore.client.steps import Finish, Steps
from kvstore.errors import Throttled
from kvstore.recipes import Queue, job_search, queue_counts, queue_upkeep
from kvstore.recipes.job_search import EVERYWHERE, Search, below
from kvstore.recipes.queue_keys import MAX_JOB_BYTES
from kvstore.recipes.queue_upkeep import (
    CLAIMED,
    IN_QUEUE,
    NOT_DEAD,
    TOO_LARGE,
    count_dead,
    dead_jobs,
    list_queues,
    retry,
    retry_all,
)
from tests.unit.kvstore.client.fake_server import FakeCluster


@pytest.fixture
def client() -> Iterator[Client]:
    with FakeCluster(1) as cluster, Client(cluster.endpoints, timeout_seconds=30) as client:
        cluster.tell_time(time.time())
        yield client


def bury(client: Client, *values: str) -> list[bytes]:
    queue = Queue(client, "/q", max_attempts=1)
    ids = queue.put(*values)
    for value in values:
        queue.take().fail(f"no {value[:10]}")
    return [each.encode() for each in ids]


def keys(client: Client) -> list[bytes]:
    return [each.key for each in client.prefix("/q/", keys_only=True).items]


def listed(client: Client, scope, most: int):
    rows, is_cut = client.lowlevel.run(list_queues(scope, most))
    return [row[:5] for row in rows], is_cut


def interrupted(steps: Steps, at: int, action) -> Steps:
    """Calls `action` before the step with this number."""
    outcome = None
    try:
        for number in range(1000):
            step = steps.send(outcome)
            if number == at:
                action()
            outcome = yield step
    except StopIteration as end:
        return end.value


def test_queues_are_found_by_any_of_their_jobs_and_other_keys_are_no_queues(client):
    bury(client, "dead")
    Queue(client, "/a/later").put("1", delay_seconds=3600)
    Queue(client, "/a/jobs/inner").put("1")
    Queue(client, "bare").put("1")
    busy = Queue(client, "/a", ttl_seconds=600)
    busy.put("1", "2")
    for key in ("/b/jobs/report", "/b/jobs/100-a-b/schedule", "/jobs/100-a-b", "/b/jobs-later/100-a-b"):
        client.put(key, "")
    with busy.take():
        below_a = [(b"/a", 1, 0, 1, 0), (b"/a/jobs/inner", 1, 0, 0, 0), (b"/a/later", 0, 1, 0, 0)]
        others = [(b"/q", 0, 0, 0, 1), (b"bare", 1, 0, 0, 0)]
        assert listed(client, EVERYWHERE, 5) == (below_a + others, False)
        assert listed(client, below(b"/a/"), 2) == (below_a[:2], True)
    assert listed(client, below(b"/q/dead"), 5) == ([(b"/q/dead", 1, 0, 0, 0)], False)


def test_the_search_for_queues_skips_the_jobs_of_a_long_one(client, monkeypatch):
    monkeypatch.setattr(job_search, "PAGE_NAMES", 2)
    for name in ("/q", "/q/jobs/inner", "/r"):
        Queue(client, name).put(*"x" * 100)
    Queue(client, "/s").put(*"x" * 100, delay_seconds=60)
    search = Search(EVERYWHERE)
    for _ in range(5):
        client.lowlevel.run(search.step())
    assert search.is_done and search.queues == {b"/q", b"/q/jobs/inner", b"/r", b"/s"}


def test_dead_jobs_come_in_pages_and_a_retry_leaves_only_the_jobs_with_fresh_attempts(client, monkeypatch):
    monkeypatch.setattr(queue_upkeep, "PAGE_JOBS", 2)
    ids = bury(client, *"abcde")
    dead = Queue(client, "/q/dead", retry_seconds=3600)
    dead.take().fail()  # it is delayed among the dead jobs, and has a further note
    found, after = [], b""
    while not found or after:
        jobs, after, _ = client.lowlevel.run(dead_jobs(b"/q", after))
        found += jobs
    assert found == [(job_id, 1, f"no {value}", False) for job_id, value in zip(ids, "abcde", strict=True)]
    assert client.lowlevel.run(count_dead(b"/q"))[:2] == (5, 0)
    assert client.lowlevel.run(retry_all(b"/q")).moved == 5
    assert keys(client) == [b"/q/jobs/" + each for each in ids]
    with Queue(client, "/q", max_attempts=1).take() as job:
        assert (job.value, job.attempt) == (b"a", 1)


def test_named_jobs_are_retried_and_each_other_one_has_its_reason(client):
    delayed, claimed, copied, free, unnamed = bury(client, *"abcde")
    dead = Queue(client, "/q/dead", retry_seconds=3600, ttl_seconds=600)
    dead.take().fail()
    client.put(b"/q/jobs/" + copied, "another")
    with dead.take():
        named = [delayed, claimed, copied, free, free, b"100-1-none", claimed + b"/claim"]
        retried = client.lowlevel.run(retry(b"/q", named))
    reasons = {claimed: CLAIMED, copied: IN_QUEUE, **dict.fromkeys(named[-2:], NOT_DEAD)}
    assert (retried.moved, retried.left) == (2, reasons)
    assert [each.value for each in client.prefix("/q/jobs/").items] == [b"a", b"another", b"d"]
    assert [job.id for job in client.lowlevel.run(dead_jobs(b"/q")).jobs] == [copied, unnamed]


@pytest.mark.parametrize("rival", ["operator", "worker that holds", "worker that finishes", "new death"])
def test_no_job_is_lost_or_doubled_whatever_happens_between_the_read_and_the_move(client, rival):
    def act() -> None:
        if rival.startswith("worker"):
            taken.append(Queue(client, "/q/dead", ttl_seconds=600).take())
            if rival == "worker that finishes":
                taken.pop().done()
            return
        assert client.lowlevel.run(retry_all(b"/q")).moved == 1
        job = Queue(client, "/q", max_attempts=1).take()
        job.done() if rival == "operator" else job.fail("again")

    [job_id], taken = bury(client, "a"), []
    retried = client.lowlevel.run(interrupted(retry_all(b"/q"), 2, act))
    assert retried.moved == 0 and client.prefix("/q/jobs/").count == 0
    assert (client.get(b"/q/dead/jobs/" + job_id) is not None) == (
        rival in ("worker that holds", "new death")
    )
    assert retried.left == ({job_id: CLAIMED} if taken else {})
    for job in taken:
        job.done()


def test_a_job_that_has_died_since_the_operator_looked_stays(client):
    bury(client, "seen")
    seen = client.lowlevel.run(dead_jobs(b"/q")).revision
    [late] = bury(client, "late")
    assert client.lowlevel.run(retry_all(b"/q", until_revision=seen)).moved == 1
    assert [job.id for job in client.lowlevel.run(dead_jobs(b"/q")).jobs] == [late]


def test_the_largest_jobs_move_one_by_one_and_a_larger_one_blocks_no_other(client):
    for number, size_bytes in enumerate((MAX_JOB_BYTES, 1_572_700, MAX_JOB_BYTES)):
        client.put(f"/q/dead/jobs/100-{number}-a", bytes(size_bytes))
    client.put("/q/dead/jobs/100-3-a", "small")
    retried = client.lowlevel.run(retry_all(b"/q"))
    assert (retried.moved, retried.left) == (3, {b"100-1-a": TOO_LARGE})


def test_many_short_queues_are_counted_together_and_long_ones_apart(monkeypatch):
    with FakeCluster(1) as cluster, Client(cluster.endpoints, timeout_seconds=30) as client:
        cluster.tell_time(time.time())
        wanted = [(b"/q%02d" % at, 1 + at % 3, at % 2, 0, 0) for at in range(60)]
        for name, waiting, delayed, *_ in wanted:
            Queue(client, name).put(*"x" * waiting)
            for _ in range(delayed):
                Queue(client, name).put("x", delay_seconds=3600)
        [node] = cluster.nodes.values()
        node.seen.clear()
        assert listed(client, EVERYWHERE, 100) == (wanted, False)
        assert len(node.seen) < 25
        node.seen.clear()
        monkeypatch.setattr(queue_counts, "_BYTES_AT_ONCE", 1)
        assert listed(client, EVERYWHERE, 100) == (wanted, False)
        assert max(len(request.bodies) for request in node.seen) == 2


def test_a_limit_of_requests_that_refuses_pages_sent_together_stops_no_count(client):
    def throttled(steps):
        step = next(steps)
        try:
            while True:
                step = steps.throw(Throttled("")) if isinstance(step, Finish) else steps.send((yield step))
        except StopIteration as end:
            return end.value

    for name in ("/a", "/b"):
        Queue(client, name).put("x")
    rows = client.lowlevel.run(throttled(queue_upkeep.rows_of([b"/a", b"/b"])))
    assert [row.waiting for row in rows] == [1, 1]
