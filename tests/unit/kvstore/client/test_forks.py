"""A client, and what it holds, in a forked child of the process that made it."""

import asyncio
import copy
import subprocess
import sys
import threading
from collections.abc import Callable, Coroutine

import pytest

from kvstore import protocol
from kvstore.client import AsyncClient, Client, Lock, State
from tests.harness.client_clock import ClientClock
from tests.harness.waiting import WAIT_SECONDS, wait_for
from tests.unit.kvstore.client.fake_server import FakeCluster
from tests.unit.kvstore.client.forked_child import told_by_child
from tests.unit.project.tree import ROOT

pytestmark = pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")


def sessions(cluster: FakeCluster) -> int:
    return sum(operation == protocol.OPEN_SESSION for *_, operation in cluster.nodes["n1"].writes())


@pytest.mark.posix
def test_a_child_has_a_connection_and_a_session_of_its_own(cluster: FakeCluster) -> None:
    """Whatever the threads of its parent were doing. The parent's connection stays whole."""
    with Client(cluster.endpoints) as client:
        watch, lease = client.watch("/a"), client.lease(10)
        held, goes_on = threading.Event(), threading.Event()

        def hold() -> None:
            with client._lock, client._lease_keeper._changed:  # type: ignore[union-attr]
                held.set()
                goes_on.wait(WAIT_SECONDS)

        holding = threading.Thread(target=hold)
        holding.start()
        assert held.wait(WAIT_SECONDS)
        assert told_by_child(lambda: client.put("/a", "child").revision) == "2"
        assert told_by_child(lambda: client.status(cluster.endpoints[1]).node) == "'n2'"
        assert told_by_child(lambda: client.lease(10).remaining() > 5) == "True"
        assert told_by_child(lambda: [client.state, client.put("/b", "1") and client.state]) == repr(
            [State.SUSPENDED, State.CONNECTED]
        )
        goes_on.set()
        holding.join()
        assert sessions(cluster) == 4
        client.put("/a", "parent")
        batches = [watch.next(WAIT_SECONDS), watch.next(WAIT_SECONDS)]
        assert [batch.events[0].value for batch in batches if batch] == [b"child", b"parent"]
        assert client.counters["connections_lost"] == 0 and lease.remaining() > 0.0


@pytest.mark.posix
def test_what_the_parent_holds_stays_the_parents(cluster: FakeCluster) -> None:
    with Client(cluster.endpoints) as client:
        watch, lease = client.watch("/a"), client.lease(10)
        with client.lock("/lock") as lock, client.election("/chief").campaign("a") as leadership:

            def leave_block() -> str:
                """As at the end of a child that was forked in the block."""
                lock.__exit__(None)
                return "left"

            assert "begin another one after the fork" in told_by_child(watch.next)
            assert f"ClientClosed: lease {lease.id} belongs to" in told_by_child(lease.revoke)
            assert "is held by the parent process" in told_by_child(lock.release)
            assert "is held by the parent process" in told_by_child(lambda: leadership.proclaim("b"))
            assert told_by_child(lambda: (lock.remaining(), lease.remaining())) == "(0.0, 0.0)"
            for quiet in (watch.cancel, lease.release, client.close):
                assert told_by_child(quiet) == "None"
            assert told_by_child(leave_block) == "'left'"
            assert lock.remaining() > 0.0 and leadership.remaining() > 0.0
            leader = client.election("/chief").leader()
            assert leader is not None and leader.value == b"a"


@pytest.mark.posix
def test_a_lock_that_was_made_before_the_fork_is_for_each_process(cluster: FakeCluster) -> None:
    def acquired(lock: Lock) -> bool:
        with lock:
            return lock.remaining() > 0.0

    with Client(cluster.endpoints) as client:
        lock = client.lock("/lock", wait_seconds=0.1)
        assert told_by_child(lambda: acquired(lock)) == "True"
        with lock:
            assert "HeldByAnother" in told_by_child(lambda: acquired(lock))
        assert told_by_child(lambda: acquired(lock)) == "True"


@pytest.mark.posix
def test_a_childs_client_is_told_of_another_cluster(cluster: FakeCluster, client_clock: ClientClock) -> None:
    """It goes on with what its parent knew."""
    with Client(cluster.endpoints, timeout_seconds=0.5) as client:
        client.put("/a", "1")
        for node in cluster.nodes.values():
            node.cluster_id = "other"
        assert "ClusterMismatch" in told_by_child(lambda: client.get("/a"))


@pytest.mark.posix
def test_a_listener_hears_of_the_childs_connection(cluster: FakeCluster) -> None:
    states: list[State] = []
    with Client(cluster.endpoints) as client:
        client.add_listener(states.append)

        def listen() -> list[State]:
            states.clear()
            client.put("/a", "1")
            wait_for(lambda: bool(states))
            return states

        client.put("/a", "1")
        wait_for(lambda: bool(states))
        assert told_by_child(listen) == repr([State.CONNECTED])


@pytest.mark.posix
def test_an_asyncio_client_works_in_a_child_of_its_loop(cluster: FakeCluster) -> None:
    """The child has a copy of the running loop, whose descriptors it must not touch."""

    async def main() -> None:
        async with AsyncClient(cluster.endpoints) as client:
            watch = await client.watch("/a")
            await client.put("/a", "1")

            async def put() -> int:
                return (await client.put("/a", "2")).revision

            async def ask_one_node() -> str:
                return (await client.status(cluster.endpoints[1])).node

            async def renewed() -> int:
                async with client.lease(10):
                    return len(client._lease_keeper._renewal)  # type: ignore[arg-type]

            def run(work: Callable[[], Coroutine[None, None, object]]) -> str:
                return told_by_child(lambda: in_another_thread(lambda: asyncio.run(work())))

            await client.lease(10)
            assert run(put) == "3"
            assert run(ask_one_node) == "'n2'"
            assert run(renewed) == "1", "the parent renews its own leases"
            assert "begin another one" in told_by_child(
                lambda: in_another_thread(lambda: asyncio.run(take(watch)))
            )
            await client.put("/a", "3")
            seen = [await asyncio.wait_for(anext(watch), WAIT_SECONDS) for _ in range(3)]
            assert [batch.events[0].value for batch in seen] == [b"1", b"2", b"3"]
            assert client.counters["connections_lost"] == 0

    async def take(watch: object) -> object:
        return await anext(watch)  # type: ignore[call-overload]

    def in_another_thread(work: Callable[[], object]) -> object:
        """In its own thread, the child is still inside the coroutine."""
        done: list[object] = []

        def run() -> None:
            try:
                done.append(work())
            except Exception as error:
                done.append(error)

        thread = threading.Thread(target=run)
        thread.start()
        thread.join()
        if isinstance(done[0], Exception):
            raise done[0]
        return done[0]

    asyncio.run(main())


QUIET = """
import os, sys, warnings
from kvstore.client import Client
warnings.filterwarnings("ignore", "This process .* is multi-threaded")
client = Client(sys.argv[1])
client.put("/a", "1")
held = client.lock("/lock").acquire()
child = os.fork()
if child:
    assert os.waitpid(child, 0)[1] == 0
    client.put("/a", "2")
    client.close()
elif sys.argv[2] == "daemon":
    os.closerange(3, 1000)
    taken = [os.open(os.devnull, os.O_RDONLY) for _ in range(100)]
    client.put("/a", "3")
    client.close()
    assert [os.fstat(descriptor).st_rdev for descriptor in taken] == [os.stat(os.devnull).st_rdev] * 100
"""


@pytest.mark.parametrize(("child", "opened"), [("idle", 1), ("daemon", 2)])
@pytest.mark.posix
def test_a_child_ends_quietly(cluster: FakeCluster, child: str, opened: int) -> None:
    """It ends as an interpreter does, with all its destructors. A daemon closes what it inherited."""
    ended = subprocess.run(
        [sys.executable, "-W", "error", "-c", QUIET, ",".join(cluster.endpoints), child],
        cwd=ROOT,
        capture_output=True,
        text=True,
        timeout=30.0,
    )
    assert (ended.returncode, ended.stdout, ended.stderr) == (0, "", "")
    assert sessions(cluster) == opened


def test_a_copy_has_its_own_connection(cluster: FakeCluster) -> None:
    """As when it is sent to a process that is not forked."""
    with Client(",".join(cluster.endpoints), timeout_seconds=3.0) as client, copy.copy(client) as other:
        client.put("/a", "1")
        other.put("/a", "2")
        assert other._timeout_seconds == 3.0
        assert sessions(cluster) == 2
        for own in (client.lock("/lock"), client.lease(10), client.watch("/a")):
            with pytest.raises(TypeError, match="send the client, and make one there"):
                copy.copy(own)
    assert isinstance(copy.copy(AsyncClient(cluster.endpoints)), AsyncClient)
