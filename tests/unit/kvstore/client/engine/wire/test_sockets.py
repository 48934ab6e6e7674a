"""The sockets of clients: as many as a process of many clients needs, and how they lose their nodes."""

import errno
import os
import signal
import subprocess
import sys
import time
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
import zmq

from tests.harness.waiting import wait_for
from tests.unit.actors.world import DEADLINE_SECONDS
from tests.unit.kvstore.client.busy_client import Heard, await_welcome, connect
lazy from tests.unit.kvstore.client.refusing_host import CODES

ROOT = Path(__file__).resolve().parents[6]

# libzmq's own bound is 1023 sockets, and a connection takes three.
MANY_CONNECTIONS = """
import socket
from kvstore.client.engine.engine import Engine
from tests.harness.systems import allow_all_files
allow_all_files()
holder = socket.socket()
holder.bind(("127.0.0.1", 0))  # and does not listen
endpoint = "tcp://127.0.0.1:{}".format(holder.getsockname()[1])
connections = Engine([endpoint], max_outstanding=1).wire
for number in range(1000, 1350):
    connections.open(number, endpoint)
for number in range(1000, 1350):
    connections.close(number)
print("all open")
"""


@pytest.mark.nightly
def test_a_process_may_have_more_connections_than_libzmq_allows_by_itself() -> None:
    ended = subprocess.run(
        [sys.executable, "-c", MANY_CONNECTIONS], cwd=ROOT, capture_output=True, text=True, timeout=60
    )
    assert ended.stdout == "all open\n", ended.stderr


def run(module: str, *arguments: str) -> subprocess.CompletedProcess[str]:
    """A program of its own, which libzmq may abort."""
    return subprocess.run(
        [sys.executable, "-m", module, *arguments], cwd=ROOT, capture_output=True, text=True, timeout=600
    )


@pytest.mark.nightly
@pytest.mark.parametrize("queues", ["long queues", "many queues"])
def test_a_busy_program_lives_when_its_connections_break(queues: str) -> None:
    """The queue of a watch is full by then. libzmq aborts the process if a heartbeat of ZMTP is due, or if
    it finds one that a node of version 0.1 sent."""
    ended = run("tests.unit.kvstore.client.busy_client", queues)
    assert (ended.returncode, ended.stdout) == (0, "lives\n"), ended.stderr


@pytest.mark.nightly
def test_a_busy_program_lives_when_libzmq_replaces_a_connection_whose_queue_is_full() -> None:
    """libzmq aborts the process if the queue is read then and may be filled again."""
    ended = run("tests.unit.kvstore.client.busy_client", "reconnect")
    assert (ended.returncode, ended.stdout) == (0, "lives\n"), ended.stderr


@pytest.mark.nightly
@pytest.mark.linux
def test_only_an_unreachable_protocol_ends_the_program() -> None:
    """As docs/operations.md says of ICMP. If libzmq no longer aborts the process, correct that page."""
    ended = run("tests.unit.kvstore.client.refusing_host")
    if ended.stdout.startswith("no network of its own here: "):
        return
    outlived = [int(code) for code in ended.stdout.split()]
    assert outlived == CODES[:-1], ended.stderr
    assert ended.returncode == -signal.SIGABRT and "Protocol not available" in ended.stderr


@pytest.mark.nightly
@pytest.mark.linux
def test_a_node_that_vanished_without_a_word_is_noticed() -> None:
    """Though nothing is sent, by a client and by a watch."""
    heard = Heard()
    ends = [connect(heard.connections, number) for number in (1, 2)]
    ends_at = time.monotonic() + DEADLINE_SECONDS
    while not all(end.is_welcome() for end in ends):
        assert time.monotonic() < ends_at, "no handshake"
    for end in ends:
        end.vanish()
    while heard.lost != {1, 2}:
        assert time.monotonic() < ends_at, f"noticed: {heard.lost}"
        heard.look()
        time.sleep(0.01)
    for end in ends:
        end.close()


def test_three_probes_without_an_answer_end_a_connection_where_the_system_has_no_limit_of_time() -> None:
    """As on macOS. On Linux the limit of time comes first."""
    connections = Heard().connections
    ends = [connect(connections, number) for number in (1, 2)]
    for found in connections._connections.values():
        assert found.socket.getsockopt(zmq.TCP_KEEPALIVE_CNT) == 3
    connections.close_all()
    for end in ends:
        end.close()


@pytest.fixture
def watch_on_macos(monkeypatch):
    """Yields a watch's connection and its far end. As on macOS, a poll for no event reports nothing."""
    monkeypatch.setattr("kvstore.system.posix.calls.sys", SimpleNamespace(platform="darwin"))
    monkeypatch.setattr(zmq, "zmq_poll", lambda *_: [])
    heard = Heard()
    end, found = connect(heard.connections, 2), heard.connections._connections[2]
    await_welcome([end])
    wait_for(lambda: heard.look() or found.link >= 0)
    yield found, end
    heard.connections.close_all()
    end.close()


@pytest.mark.posix
def test_the_guard_against_an_abort_sees_a_broken_connection_on_macos(watch_on_macos) -> None:
    found, end = watch_on_macos
    found.link = kept = os.dup(found.link)  # libzmq keeps its descriptor open only while the queue is full
    try:
        end.break_off()
        wait_for(found.has_broken_link)
    finally:
        os.close(kept)


@pytest.mark.posix
def test_that_guard_leaves_a_sound_connection_alone(watch_on_macos, monkeypatch) -> None:
    found, _ = watch_on_macos
    assert not found.has_broken_link() and not found.has_broken_link(), "it must not close the descriptor"
    monkeypatch.setattr("socket.fromfd", Mock(side_effect=OSError(errno.EMFILE, "Too many open files")))
    assert not found.has_broken_link()
