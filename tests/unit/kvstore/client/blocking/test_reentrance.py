"""Calls from a signal handler, a `__del__` or a log handler that interrupted the client in the same
thread."""

import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest

from kvstore import errors, protocol
from kvstore.client import Client
from tests.harness.client_clock import ClientClock
from tests.harness.systems import OWN_SIGNAL, signal_this_process
from tests.harness.waiting import WAIT_SECONDS, wait_for
from tests.unit.kvstore.client.fake_server import FakeCluster
from tests.unit.project.tree import ROOT

SIGNAL_SECONDS = 0.001  # between two signals


@pytest.fixture
def client(cluster: FakeCluster) -> Iterator[Client]:
    with Client(cluster.endpoints, timeout_seconds=WAIT_SECONDS) as client:
        yield client


@contextmanager
def handling(number: int, handler: Callable[[], object]) -> Iterator[None]:
    former = signal.signal(number, lambda *_: handler())
    try:
        yield
    finally:
        signal.signal(number, former)


def interrupt_soon(client: Client) -> None:
    """Sends the signal as soon as this thread waits for the sockets."""

    def send() -> None:
        wait_for(lambda: client._driver.is_sleeping)
        signal_this_process(OWN_SIGNAL)

    threading.Thread(target=send).start()


def test_calls_in_the_middle_of_the_engine_take_another_connection(
    cluster: FakeCluster, client: Client
) -> None:
    """An interrupted thread holds the client's lock until the handler has returned."""
    client.put("/a", "1")
    with client._lock:
        assert client.put("/a", "2").revision == 3
        assert cluster.nodes["n1"].machine.status()["sessions"] == 2
        assert client.status(cluster.endpoints[1]).node == "n2"
        assert len(client.status_all()) == 3
        assert client.counters["retries"] == 0
        with client.lock("/lock"), client.lease(10) as lease, client.watch("/a") as watch:
            assert lease.remaining() > 0.0
            client.put("/a", "3")
            batch = watch.next(WAIT_SECONDS)
            assert batch is not None and batch.events[0].value == b"3"
    client.put("/a", "4")
    opened = [write for write in cluster.nodes["n1"].writes() if write[3] == protocol.OPEN_SESSION]
    assert len(opened) == 2
    client.close()
    wait_for(lambda: cluster.nodes["n1"].machine.status()["sessions"] == 0)  # close() waits only briefly


def test_the_other_connection_refuses_another_cluster_too(
    cluster: FakeCluster, client_clock: ClientClock
) -> None:
    with Client(cluster.endpoints, timeout_seconds=0.5) as client:
        client.put("/a", "1")
        for node in cluster.nodes.values():
            node.cluster_id = "other"
        with client._lock, pytest.raises(errors.NotApplied, match="is of cluster other"):
            client.get("/a")


def test_in_the_middle_of_the_engine_a_watch_can_be_cancelled_and_not_read(client: Client) -> None:
    watch = client.watch("/a")
    with client._lock:
        with pytest.raises(RuntimeError, match="read it where the program continues"):
            watch.next()
        with pytest.raises(RuntimeError, match="read it where the program continues"):
            watch.request_progress()
        watch.cancel()
    assert watch.next(WAIT_SECONDS) is None
    with client._lock:
        client.close()
    wait_for(lambda: client._is_closed)


def test_a_handler_deregisters_while_its_thread_follows_a_watch(client: Client) -> None:
    client.put("/me", "up")
    watch = client.watch("/jobs/", prefix=True)

    def stop() -> None:
        assert client.delete("/me").deleted == 1
        watch.cancel()

    with handling(OWN_SIGNAL, stop):
        interrupt_soon(client)
        assert list(watch) == []
    assert client.get("/me") is None


def test_a_handler_closes_the_client_at_once(client: Client) -> None:
    """It waited for the interrupted thread to let go of the sockets."""
    watch = client.watch("/a")
    alarm = client._driver._alarm_in
    with handling(OWN_SIGNAL, client.close):
        interrupt_soon(client)
        with pytest.raises(errors.ClientClosed):
            watch.next()
    assert alarm.fileno() == -1


def test_a_handler_may_read_the_watch_that_it_interrupted(client: Client) -> None:
    """The interrupted read gets what comes after."""
    watch = client.watch("/a")

    def read() -> None:
        client.put("/a", "1")
        seen.append(watch.next(WAIT_SECONDS))
        client.put("/a", "2")

    seen: list[object] = []
    with handling(OWN_SIGNAL, read):
        interrupt_soon(client)
        seen.append(watch.next(WAIT_SECONDS))
    assert [batch.events[0].value for batch in seen] == [b"1", b"2"]  # type: ignore[attr-defined]


def test_a_handler_may_wait_for_threads_that_use_the_client(client: Client) -> None:
    """The interrupted thread drove the sockets for them, and does nothing until they have ended."""
    watch = client.watch("/jobs/", prefix=True)

    def stop() -> None:
        worker.start()
        worker.join(WAIT_SECONDS)
        ended.append(not worker.is_alive())
        watch.cancel()

    def work() -> None:
        for number in range(3):
            client.put("/a", str(number))

    ended: list[bool] = []
    worker = threading.Thread(target=work, daemon=True)
    with handling(OWN_SIGNAL, stop):
        interrupt_soon(client)
        assert list(watch) == []
    assert ended == [True]


@pytest.mark.posix
def test_signals_at_any_moment_of_a_busy_client(cluster: FakeCluster, client: Client) -> None:
    moments: set[bool] = set()
    answered = 0

    def call() -> None:
        nonlocal answered
        moments.add(client._lock._is_owned())  # type: ignore[attr-defined]
        client.put("/handler", "1")
        answered += 1

    def handle() -> None:
        if not is_over:
            call()
            signal.setitimer(signal.ITIMER_REAL, SIGNAL_SECONDS)

    puts, is_over = 0, False
    deadline = time.monotonic() + 30.0
    with handling(signal.SIGALRM, handle):
        signal.setitimer(signal.ITIMER_REAL, SIGNAL_SECONDS)
        while answered < 100 or len(moments) < 2:
            assert time.monotonic() < deadline, f"{answered} calls, {moments}"
            client.put("/busy", "1")
            puts += 1
        is_over = True
        signal.setitimer(signal.ITIMER_REAL, 0.0)
    assert (cluster.applied(b"/busy"), cluster.applied(b"/handler")) == (puts, answered)


AT_THE_END = """
import sys, threading, types
from kvstore.client import Client, ClientClosed

class Registered:
    def __del__(self):
        try:
            print(client.delete("/me").deleted, flush=True)
        except ClientClosed as error:
            print(error, flush=True)

def hold():
    with client._lock:
        is_held.set()
        threading.Event().wait()

def work():
    while True:
        client.put("/a", "1")
        is_held.set()

client = Client(sys.argv[1])
client.put("/me", "up")
late = sys.modules["late"] = types.ModuleType("late")
late.registered = Registered()
is_held = threading.Event()
threading.Thread(target={"hold": hold, "work": work}[sys.argv[2]], daemon=True).start()
is_held.wait()
del late
"""


@pytest.mark.parametrize(("thread", "told"), [("hold", "use atexit.register()"), ("work", "1\n")])
def test_a_call_from_a_late_destructor_ends_though_a_daemon_thread_was_stopped(
    cluster: FakeCluster, thread: str, told: str
) -> None:
    """Whatever the thread had at that moment stays taken: the client's lock, or the sockets."""
    command = [sys.executable, "-c", AT_THE_END, ",".join(cluster.endpoints), thread]
    ended = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=30.0)
    assert (ended.returncode, ended.stderr) == (0, "")
    assert told in ended.stdout or "use atexit.register()" in ended.stdout


def test_a_thread_that_takes_the_lock_while_it_is_stopped_holds_up_no_late_call(
    client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It was about to wait for the lock when the interpreter ended, so it takes it as soon as it is free."""
    former = client._lock
    client.put("/a", "1")
    monkeypatch.setattr(sys, "is_finalizing", lambda: True)
    client._on_exit()
    client._outlive_threads()
    with ThreadPoolExecutor(1) as stopped:
        if stopped.submit(former.acquire, False).result():
            try:
                assert client._lock.acquire(blocking=False)
                client._lock.release()
            finally:
                stopped.submit(former.release).result()
    assert client.delete("/a").deleted == 1
