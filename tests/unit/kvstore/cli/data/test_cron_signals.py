"""What the signal handlers of `assent cron` do, before its main thread has noticed them."""

import signal

import pytest

from kvstore.cli.data.cron import _Runner
from kvstore.client import Client
from kvstore.recipes import Jobs, Schedule
from tests.harness.waiting import wait_for
from tests.unit.kvstore.recipes.timed_cluster import TimedCluster


@pytest.fixture
def client():
    with TimedCluster() as cluster, Client(cluster.endpoints, timeout_seconds=30) as client:
        yield client


@pytest.fixture
def schedule(client):
    yield (schedule := Schedule(client, "job", "0 0 29 2 *"))
    schedule.stop()


def test_no_run_is_claimed_after_sigterm(client, schedule):
    runs = []
    schedule.start(runs.append)
    _Runner(schedule, (), {}).end(signal.SIGTERM, None)
    Jobs(client).run_now("job")
    wait_for(lambda: runs or schedule.wait(wait_seconds=0))
    assert not runs


def test_a_run_that_has_begun_before_sigterm_is_recorded(client, schedule):
    schedule.start(lambda: _Runner(schedule, (), {}).end(signal.SIGTERM, None))
    Jobs(client).run_now("job")
    assert wait_for(lambda: Jobs(client).get("job").last).outcome == "ok"
