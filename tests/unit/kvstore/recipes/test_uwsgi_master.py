"""In uWSGI's master, caches and schedules start no thread. The campaign `servers` tries the real one."""

import os
import sys
from types import SimpleNamespace

import pytest

from kvstore.client import Client
from kvstore.client import fork as forks
from kvstore.recipes import Cache, Schedule, uwsgi_master
from tests.harness.waiting import wait_for
from tests.unit.kvstore.recipes.either_client import WAIT_SECONDS


@pytest.fixture
def fork(monkeypatch):
    """This process is the master, until the fixture is called."""
    hooks, uwsgi = [], SimpleNamespace(masterpid=os.getpid)
    monkeypatch.setitem(sys.modules, "uwsgi", uwsgi)
    monkeypatch.setitem(vars(uwsgi_master), "postfork", hooks.append)

    def fork():
        uwsgi.masterpid = os.getppid
        for hook in hooks:
            hook()

    return fork


def test_a_cache_follows_in_the_workers_and_in_a_master_that_waits_for_it(cluster, fork):
    with Client(cluster.endpoints) as client, Cache(client, "/a") as cache, Cache(client, "/a") as awaited:
        client.put("/a/b", "1")
        assert awaited.wait_for("b", timeout_seconds=WAIT_SECONDS) == b"1"
        assert cache.get("b") is None and cache._following._thread is None
        fork()
        wait_for(lambda: cache.get("b") == b"1")


def test_a_schedule_begins_in_the_workers_unless_it_was_stopped(cluster, fork):
    runs = []
    with Client(cluster.endpoints) as client:
        wanted, stopped = (Schedule(client, name, "@every 0.2s") for name in ("wanted", "stopped"))
        for schedule in (wanted, stopped):
            schedule.start(lambda run: runs.append(run.name))
        stopped.stop()
        assert not client.prefix("/jobs/").items
        fork()
        wait_for(lambda: len(runs) > 2)
        wanted.stop()
    assert set(runs) == {"/jobs/wanted"}


def test_a_worker_names_the_threads_that_its_master_had(cluster, fork, monkeypatch, caplog):
    with Client(cluster.endpoints) as client, client.lease(60), monkeypatch.context() as patch:
        patch.setattr(forks, "_told", ())  # the process only seems to be forked
        patch.setattr(forks, "_told_id", 0)
        patch.setattr(forks, "_process_id", 0)
        forks.notice_fork()
    [warning] = [each for each in caplog.messages if "thread_in_uwsgi_master" in each]
    assert "assent-client-leases" in warning and "--lazy-apps" in warning
