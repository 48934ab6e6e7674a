"""An exception at any line of the client, as a signal handler raises it, ends one call and nothing else."""

import asyncio
import inspect
import linecache
import os
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from itertools import count

import pytest

import kvstore.client
from kvstore.client import AsyncClient, Client
from tests.harness.waiting import WAIT_SECONDS, wait_for
from tests.unit.kvstore.client.fake_server import FakeCluster, Plan

PACKAGE = os.path.dirname(kvstore.client.__file__)
# Python runs no signal handler in these lines, which may stand between a block and its clean-up.
UNINTERRUPTED = "with ", "try:", "break", "return\n"


class Interrupter:
    """Raises KeyboardInterrupt in each block at the first line of the client where it has not done so yet."""

    def __init__(self, *files):
        self.places = set()
        self.has_raised = True
        self._files = tuple(map(os.path.normpath, files)) or ("",)

    def __enter__(self):
        self.has_raised = False
        self._former = sys.gettrace()
        sys.settrace(self._trace)

    def __exit__(self, kind, *_):
        sys.settrace(self._former)
        return kind is KeyboardInterrupt

    def _trace(self, frame, event, _):
        file = frame.f_code.co_filename
        if not file.startswith(PACKAGE) or not file.endswith(self._files):
            return None
        code = frame.f_code
        if code.co_flags & inspect.CO_GENERATOR or code.co_name in ("__del__", "_end_reports"):
            return None  # the collector may run these, and Python then ignores the exception
        place = file, frame.f_lineno
        is_possible = not linecache.getline(*place).lstrip().startswith(UNINTERRUPTED)
        if event == "line" and is_possible and place not in self.places:
            self.places.add(place)
            self.has_raised = True
            raise KeyboardInterrupt
        return self._trace

    def rounds(self):
        """Yields numbers until a block has passed all its lines."""
        for number in count():
            yield number
            if not self.has_raised:
                return


@pytest.fixture
def cluster():
    with FakeCluster(1) as cluster:
        yield cluster


@pytest.fixture
def client(cluster):
    with Client(cluster.endpoints, timeout_seconds=WAIT_SECONDS) as client:
        client.put("/first", "")
        yield client


def check_once_and_in_order(client, rounds):
    for number in range(rounds):
        cut, later = client.get(f"/cut/{number}"), client.get(f"/later/{number}")
        assert later.version == 1
        assert cut is None or (cut.version == 1 and cut.mod_revision < later.mod_revision), number
    core = client._engine.core
    assert (core.outstanding, core.in_flight, core.opener.session.has_unanswered) == (0, 0, False)
    assert client._driving is None and not client._driver.is_sleeping


@pytest.mark.nightly
def test_a_put_is_interrupted_at_each_line(client):
    interrupter, seen = Interrupter(), {}
    for number in interrupter.rounds():
        with interrupter:
            client.put(f"/cut/{number}", "")
        if number % 2:
            seen[number] = client.get(f"/cut/{number}")
        client.put(f"/later/{number}", "")
    assert number > 150
    check_once_and_in_order(client, number + 1)
    assert {each: client.get(f"/cut/{each}") for each in seen} == seen
    assert None in seen.values() and any(seen.values())


@pytest.mark.nightly
def test_the_first_put_of_a_client_is_interrupted_at_each_line(cluster, client):
    """It opens a connection and a session. Where libzmq's sockets are half made, they are left to Python."""
    parts = (
        "failover.py",
        "leader_search.py",
        "link.py",
        "link_health.py",
        "deadline_errors.py",
        "session_opener.py",
    )
    interrupter = Interrupter("core.py", "pool.py", "session.py", "engine.py", "waiting_threads.py", *parts)
    for number in interrupter.rounds():
        with Client(cluster.endpoints, timeout_seconds=WAIT_SECONDS) as new:
            with interrupter:
                new.put(f"/cut/{number}", "")
            new.put(f"/later/{number}", "")
    check_once_and_in_order(client, number + 1)


def test_an_interrupted_put_that_arrives_late_does_not_replace_a_later_one(cluster, client, monkeypatch):
    node = cluster.nodes["n1"]

    def interrupt(_):
        wait_for(lambda: not node.plan)
        raise KeyboardInterrupt

    node.plan.append(Plan.LOSE)
    with monkeypatch.context() as patch, pytest.raises(KeyboardInterrupt):
        client._engine.looked_at = float("inf")  # so it sends before it first sleeps
        patch.setattr(client._driver, "sleep", interrupt)
        client.put("/a", "earlier")
    late = node.seen[-1].bodies
    client.put("/a", "later")
    cluster.do(lambda: cluster.commit(node, late))
    assert client.get("/a").value == b"later"


def test_the_write_of_another_thread_goes_on_and_is_applied_once(cluster, client):
    node = cluster.nodes["n1"]
    node.plan.append(Plan.COMMIT_ONLY)
    with ThreadPoolExecutor(1) as pool:
        other = pool.submit(client.put, "/other", "")
        wait_for(lambda: not node.plan)
        with Interrupter("pending.py"):
            client.put("/cut", "")
        assert other.result(WAIT_SECONDS).revision == client.get("/other").mod_revision
    assert client.counters["interrupts"] == 1 and cluster.applied(b"/other") == 1


@pytest.mark.nightly
def test_a_watch_misses_nothing_if_the_call_that_reads_its_socket_is_interrupted(cluster, client):
    files = "watching/manager.py", "watching/watch.py", "watching/decoder.py", "watching/queues.py"
    files += "history_requests.py", "stream_health.py", "node_choice.py"
    interrupter, written = Interrupter(*files), []
    with client.watch("/w") as watch, Client(cluster.endpoints) as writer:
        for _ in interrupter.rounds():
            written.append(writer.put("/w", "").revision)
            with interrupter:
                while not watch._watch.queue:
                    client.get("/first")
            assert watch.next(WAIT_SECONDS).revision == written[-1]
    assert len(written) > 30


@pytest.mark.nightly
def test_mending_is_interrupted_at_each_line(cluster, client):
    interrupter = Interrupter("engine.py", "waiting_threads.py", "session.py")
    with client.watch("/later/", prefix=True) as watch:
        for number in interrupter.rounds():
            with client._lock, interrupter:
                client._engine.recover()
                assert not client._engine._is_recovering
            revision = client.put(f"/later/{number}", "").revision
            assert watch.next(WAIT_SECONDS).revision == revision
    check_once_and_in_order(client, number + 1)


def test_the_engine_of_an_async_client_is_interrupted_at_each_line(cluster, client):
    interrupter = Interrupter("core.py", "session.py", "pending.py", "sockets.py")
    loop = asyncio.new_event_loop()
    aio = AsyncClient(cluster.endpoints, timeout_seconds=WAIT_SECONDS)

    async def put(key):
        await aio.put(key, "")

    def run(task):
        """After an interrupt, the loop may still have the order to stop that was meant for another task."""
        task.add_done_callback(lambda _: loop.stop())
        while not task.done():
            loop.run_forever()
        task.result()

    try:
        loop.run_until_complete(put("/warm"))
        for number in interrupter.rounds():
            cut = loop.create_task(put(f"/cut/{number}"))
            with interrupter:
                run(cut)
            run(loop.create_task(put(f"/later/{number}")))
            with suppress(KeyboardInterrupt):
                run(cut)
        assert number > 80 and aio._engine.core.outstanding == 0
    finally:
        run(loop.create_task(aio.close()))
        loop.close()
    check_once_and_in_order(client, number + 1)
