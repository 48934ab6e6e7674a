"""What a node tells systemd, at a socket of the test's own."""

import os
import secrets
from collections.abc import Iterator
from pathlib import Path

import pytest

from actors import Codec, ManualClock, MemoryNetwork, System
from kvstore.node import systemd
from kvstore.node.config.settings import load_settings
from kvstore.node.node_without_cluster import wait_to_be_added
from kvstore.node.systemd import ServiceManager
from tests.unit.kvstore.node.pretended_systemd import PretendedSystemd

PERIOD_SECONDS = 30


@pytest.fixture
def pretended(tmp_path: Path) -> Iterator[PretendedSystemd]:
    with PretendedSystemd(str(tmp_path / "notify")) as made:
        yield made


def system_of(clock: ManualClock) -> System:
    return System("n1", MemoryNetwork().transport(), clock, Codec())


def test_an_abstract_socket_is_found() -> None:
    with PretendedSystemd(f"@assent-test-{secrets.token_hex(8)}") as pretended:
        ServiceManager(pretended.environment).tell("READY=1", "STATUS=serves")
        assert pretended.told() == ["READY=1", "STATUS=serves"]


def test_without_systemd_nothing_happens(monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(*_: object) -> None:
        raise AssertionError("a socket was made")

    monkeypatch.setattr(systemd.socket, "socket", refuse)
    clock = ManualClock()
    system = system_of(clock)
    # A watchdog alone may come from a supervisor that the node was not started by.
    manager = ServiceManager({"WATCHDOG_USEC": "1000000"})
    manager.tell_recovery(1 << 30)
    manager.tell_ready(system, "serves")
    system.turn()
    assert system.next_deadline() is None
    system.close()


def test_a_systemd_that_has_gone_or_takes_nothing_keeps_no_node_from_its_work(
    pretended: PretendedSystemd, caplog: pytest.LogCaptureFixture
) -> None:
    manager = ServiceManager(pretended.environment)
    while "systemd_not_told" not in caplog.text:  # until the queue of the socket is full
        manager.tell("WATCHDOG=1", timeout_seconds=0.0)
    caplog.clear()
    pretended.close()
    manager.tell("READY=1")
    assert "event=systemd_not_told message=READY=1" in caplog.text


def test_processes_of_the_node_do_not_speak_for_it(pretended: PretendedSystemd) -> None:
    environment = pretended.environment | {"WATCHDOG_USEC": "1", "WATCHDOG_PID": "1", "PATH": "/bin"}
    ServiceManager(environment)
    assert environment == {"PATH": "/bin"}


def test_each_run_of_the_loop_feeds_the_watchdog_when_it_is_time_and_nothing_else_does(
    pretended: PretendedSystemd,
) -> None:
    clock = ManualClock()
    system = system_of(clock)
    watchdog = {"WATCHDOG_USEC": str(PERIOD_SECONDS * 1_000_000), "WATCHDOG_PID": str(os.getpid())}
    ServiceManager(pretended.environment | watchdog).tell_ready(system, "serves")
    assert pretended.told() == ["READY=1", "STATUS=serves"]
    for _ in range(3):
        system.turn()
        assert pretended.told() == ["WATCHDOG=1"]
        system.turn()
        assert pretended.told() == [], "it was fed before it was time"
        clock.advance(PERIOD_SECONDS / 2)
        assert pretended.told() == [], "it was fed without the loop"
    system.close()


def test_the_watchdog_of_another_process_is_not_fed(pretended: PretendedSystemd) -> None:
    system = system_of(ManualClock())
    watchdog = {"WATCHDOG_USEC": "1000000", "WATCHDOG_PID": str(os.getppid())}
    ServiceManager(pretended.environment | watchdog).tell_ready(system, "serves")
    system.turn()
    assert pretended.told() == ["READY=1", "STATUS=serves"]
    system.close()


def test_a_large_state_is_given_time_to_be_read(pretended: PretendedSystemd) -> None:
    ServiceManager(pretended.environment).tell_recovery(3000 << 20)
    extension, status = pretended.told()
    name, _, microseconds = extension.partition("=")
    assert name == "EXTEND_TIMEOUT_USEC" and int(microseconds) >= 3000 * 1_000_000
    assert status == "STATUS=reads 3000 MiB of data"


def test_a_node_that_waits_for_its_cluster_is_ready(pretended: PretendedSystemd, tmp_path: Path) -> None:
    """Otherwise its start would not end before somebody has added it."""
    endpoints = {name: f"ipc://{tmp_path}/{name}" for name in ("peer", "client", "watch")}
    settings = load_settings({"name": "n1", "data_dir": str(tmp_path / "data"), **endpoints}, {})
    manager = ServiceManager(pretended.environment)
    assert wait_to_be_added(settings, lambda *_: None, lambda: True, manager=manager) is None
    assert pretended.told() == ["READY=1", "STATUS=waits to be added to a cluster"]
