"""The blocking client, several threads, and signal handlers that interrupt them."""

import select
import threading
import time
from typing import Any

import pytest

from kvstore import protocol
from kvstore.client import Client, State
from kvstore.client.blocking.waiting_threads import Waiter
from kvstore.client.ops.kv import put_call
from kvstore.system.this_system import READABLE
from tests.harness.waiting import wait_for
from tests.nobody import nobody
from tests.unit.kvstore.client.fake_server import FakeCluster, Plan


def test_a_listener_may_call_the_client(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """The thread that drove the sockets called the listener, which then waited for its own thread forever."""
    # So the background thread does not call it first.
    monkeypatch.setattr("kvstore.client.blocking.requester.HOUSEKEEPING_SECONDS", 3600.0)
    # So the caller sleeps at least once after it is connected.
    cluster.nodes["n1"].plan.append(protocol.OVERLOADED)
    heard: list[tuple[State, object]] = []
    client = Client(cluster.endpoints)
    client.add_listener(lambda state: heard.append((state, client.get("/none"))))
    caller = threading.Thread(target=client.put, args=("/a", "1"), daemon=True)
    caller.start()
    caller.join(5.0)
    assert not caller.is_alive()
    wait_for(lambda: heard == [(State.CONNECTED, None)])
    client.close()


def test_a_watch_that_is_only_looked_at_now_and_then_delivers(cluster: FakeCluster) -> None:
    """Nobody else moved the bytes of this client, and next(0) did not either."""
    with Client(cluster.endpoints) as client, Client(cluster.endpoints) as writer:
        watch = client.watch("/a")
        writer.put("/a", "1")
        assert wait_for(lambda: watch.next(0)).events[0].value == b"1"


def test_a_watch_that_nobody_looked_at_for_long_was_not_silent(
    cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It moved to another node at each look, because it had read nothing since the last one."""
    monkeypatch.setattr("kvstore.protocol.WATCH_HEARTBEAT_SECONDS", 0.05)
    with Client(cluster.endpoints) as client:
        watch = client.watch("/a")
        engine = client._engine
        for _ in range(2):
            [descriptor] = [
                descriptor for descriptor, each in engine.wire._by_socket.items() if each.is_subscriber
            ]
            assert select.select([descriptor], [], [], 5.0)[0], "no heartbeat came"
            # As if an hour had passed since the client last looked at its sockets.
            [subscriber] = engine.watches._subscribers.all()
            [stream] = subscriber.streams.values()
            for timed, name in ((stream, "heard_at"), (engine, "looked_at"), (engine.watches, "_tick_at")):
                setattr(timed, name, getattr(timed, name) - 3600.0)
            assert watch.next(0.01) is None
            assert client.counters["watch_silences"] == 0


def test_whoever_drives_hears_of_an_answer_that_another_thread_read(
    cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Its descriptor told of the arrival once, and the other thread was faster."""
    with Client(cluster.endpoints) as client:
        client.put("/a", "1")
        driver = client._driver

        def sleep_deaf(seconds: float) -> list[tuple[int, int]]:
            """To all but the alarm, and without waking up by itself."""
            heard, _, _ = select.select([driver._alarm_descriptor], [], [], 3600.0 if seconds > 0.0 else 0.0)
            return [(descriptor, READABLE) for descriptor in heard]

        monkeypatch.setattr(driver, "sleep", sleep_deaf)
        cluster.mute("n1")
        driving = threading.Thread(target=client.put, args=("/a", "2"))
        driving.start()
        wait_for(lambda: driver.is_sleeping)
        cluster.unmute("n1")
        wait_for(lambda: cluster.applied(b"/a") == 2)
        time.sleep(0.05)  # the answer is on its way
        client._begin(put_call("/b", "1", False), 5.0)
        driving.join(5.0)
        is_asleep = driving.is_alive()
        monkeypatch.undo()
        driver.alarm()
        assert not is_asleep


def test_an_answer_that_came_before_another_request_left_is_there_at_once(
    cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """To send reads the signal of what had arrived: its descriptor says nothing of it any more."""
    monkeypatch.setattr(
        "kvstore.client.blocking.requester.IDLE_SECONDS", 10.0
    )  # it does not look before it sends
    with Client(cluster.endpoints) as client:
        client.put("/a", "1")
        with client._lock:
            client._engine.run_until_idle(time.monotonic())  # no socket is left to be looked at
        _, waiter = client._begin(put_call("/a", "2", False), 5.0)
        wait_for(lambda: cluster.applied(b"/a") == 2)
        time.sleep(0.05)  # the answer is on its way
        cluster.nodes["n1"].plan.append(Plan.LOSE)
        client._begin(put_call("/a", "3", False), 0.2)
        slept: list[float] = []
        monkeypatch.setattr(client._driver, "sleep", lambda seconds: slept.append(seconds) or [])
        client._wait(waiter)
        assert slept == []


def test_a_client_that_is_closed_when_a_thread_does_not_sleep_after_all_leaves_nothing_open() -> None:
    """Its answer came when it was about to sleep. Another thread closes the client before it is back."""
    with nobody() as address:
        close_while_awake(Client(f"tcp://{address}"))


def close_while_awake(client: Client) -> None:
    driver, waiter, fall_asleep = client._driver, Waiter(), client._driver.fall_asleep

    class Lock:
        def __init__(self, lock: Any) -> None:
            self._lock = lock

        def __enter__(self) -> None:
            self._lock.acquire()

        def __exit__(self, *_: object) -> None:
            self._lock.release()
            if waiter.is_ready and client._lock is self:
                client._lock = self._lock
                closing = threading.Thread(target=client.close)
                closing.start()
                closing.join()

    def answered(now: float, deadline: float) -> float:
        until = fall_asleep(now, deadline)
        waiter.is_ready = True
        return until

    driver.fall_asleep = answered  # type: ignore[method-assign]
    client._lock = Lock(client._lock)  # type: ignore[assignment]
    client._wait(waiter)
    assert driver._alarm_in.fileno() == driver._alarm_out.fileno() == -1
