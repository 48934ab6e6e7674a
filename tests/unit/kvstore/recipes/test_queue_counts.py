"""How long the oldest job has waited, and counts that leap over the names of a long queue."""

import random
from contextlib import ExitStack, suppress
from dataclasses import asdict
from functools import partial
from types import SimpleNamespace

import pytest

from kvstore.client import Client
from kvstore.protocol.recipes import QueueNames
from kvstore.recipes import Queue, QueueCounts, QueueEmpty, queue_counts
from kvstore.recipes.queue_upkeep import retry_all
from kvstore.store.store import Store
from tests.unit.kvstore.recipes.timed_cluster import TimedCluster

WEEK = 7 * 86_400


@pytest.fixture
def clock():
    """The cluster's, which is years away from the reader's."""
    return SimpleNamespace(now=1_500_000_000.0)


@pytest.fixture
def client(clock):
    with TimedCluster(lambda: clock.now) as cluster, Client(cluster.endpoints, timeout_seconds=30) as client:
        yield client


@pytest.fixture
def queue(client):
    return Queue(client, "/q", ttl_seconds=600, retry_seconds=50, max_attempts=2)


def leaping(client):
    return client.lowlevel.run(queue_counts.count_all([QueueNames(b"/q")], leaps=True))[0][0]


def test_the_oldest_job_is_found_behind_urgent_ones_and_a_taken_one_does_not_wait(queue, clock):
    assert queue.counts().oldest_seconds == 0
    queue.put("taken", priority=0)
    clock.now += 100
    queue.put("starved", priority=900)
    clock.now += 20
    queue.put("urgent", priority=1)
    assert queue.counts().oldest_seconds == 120
    with queue.take():
        clock.now += 5
        assert queue.counts().oldest_seconds == 25
        assert queue.counts() == QueueCounts(2, 1, 0, 0)


def test_a_delayed_job_waits_only_once_it_is_due_also_after_a_worker_has_moved_it(queue, clock):
    queue.put("first", "second", delay_seconds=WEEK)
    clock.now += WEEK - 1
    assert queue.counts().oldest_seconds == 0
    clock.now += 4
    assert queue.counts().oldest_seconds == 3
    queue.take().done()
    clock.now += 10
    assert 10 <= queue.counts().oldest_seconds <= 13


def test_a_job_that_failed_or_was_dead_waits_anew(client, queue, clock):
    queue.put("job")
    clock.now += WEEK
    queue.take().fail()
    clock.now += 57
    assert queue.counts().oldest_seconds == 7
    queue.take().fail()
    clock.now += WEEK
    assert queue.counts().oldest_seconds == 0
    client.lowlevel.run(retry_all(b"/q"))
    clock.now += 2
    assert queue.counts().oldest_seconds == 2


def test_the_age_outlasts_a_compaction_and_is_never_negative(client, queue, clock):
    queue.put("job")
    clock.now += 60
    client.compact(client.put("/other", "").revision)
    assert queue.counts().oldest_seconds == 60
    clock.now -= 3600
    assert queue.counts().oldest_seconds == 0


def test_a_long_queue_is_counted_without_most_of_its_names(client, queue, monkeypatch):
    monkeypatch.setattr(queue_counts, "LEAP_NAMES", 4)
    for options in ({}, {"priority": 7}, {"delay_seconds": 60}):
        queue.put(*"x" * 100, **options)
    Queue(client, "/q/dead").put(*"x" * 100)
    names, take = [], queue_counts._Count._take
    monkeypatch.setattr(queue_counts._Count, "_take", lambda self, it: names.append(it) or take(self, it))
    with queue.take(), queue.take(), queue.take():
        assert leaping(client) == QueueCounts(197, 3, 100, 100)
    assert len(names) < 40


def test_a_count_with_leaps_makes_the_node_pass_no_finished_job(client, queue, monkeypatch):
    monkeypatch.setattr(queue_counts, "LEAP_NAMES", 4)
    for priority in (1, 1, 1, 2):
        queue.put(*"x" * 100, priority=priority)
    for _ in range(10):
        queue.take().done()
    monkeypatch.setattr(Store, "slice_as_of", lambda _, *asked: slices.append(asked) or ([], None))
    slices = []
    assert leaping(client).free == 390
    assert [start for start, end, *_ in slices if end] == []


@pytest.mark.parametrize("size", [1, 1000])
def test_a_leap_misses_no_claim_behind_a_job_that_was_given_back(client, queue, monkeypatch, size):
    monkeypatch.setattr(queue_counts, "LEAP_NAMES", 1)
    queue.put(*["x" * size] * 9)
    first = queue.take()
    with queue.take():
        first.give_back()
        assert leaping(client) == QueueCounts(8, 1, 0, 0)


@pytest.mark.parametrize("seed", range(4))
def test_leaps_change_no_result(client, queue, clock, monkeypatch, seed):
    draw, held = random.Random(seed), []
    monkeypatch.setattr(queue_counts, "LEAP_NAMES", 1 + seed)
    with ExitStack() as stack:
        for _ in range(80):
            clock.now += draw.choice((1, 30))
            match draw.choice(("put", "take", "take", "end", "end", "retry")):
                case "put":
                    values = ["x" * draw.choice((1, 1000))] * draw.randint(1, 6)
                    queue.put(*values, priority=draw.choice((5, 100)), delay_seconds=draw.choice((0, 0, 90)))
                case "take":
                    with suppress(QueueEmpty):
                        held.append(stack.enter_context(queue.take(wait_seconds=0)))
                case "end" if held:
                    job = held.pop(draw.randrange(len(held)))
                    draw.choice((job.done, job.fail, job.give_back, partial(job.fail, is_final=True)))()
                case "retry":
                    client.lowlevel.run(retry_all(b"/q"))
            assert asdict(leaping(client)) == asdict(queue.counts())
