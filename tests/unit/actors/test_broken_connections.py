"""Connections that break while nobody reads, and those that vanish without a word."""

import socket
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import pytest
import zmq

from actors import TransportLimits
from actors.sockets import client_listener, make_context, peer_listener, peer_sender, publisher_listener
from tests.unit.actors.by_hand import FarEnd
from tests.unit.actors.raw_service import Service
from tests.unit.actors.world import Node, Note, SocketWorld, pump

ROOT = Path(__file__).resolve().parents[3]


@pytest.mark.nightly
@pytest.mark.parametrize("queues", ["small", "as in service"])
def test_a_node_lives_when_connections_break_whose_queues_are_full(queues: str) -> None:
    """libzmq aborts the process if it is to send a heartbeat of ZMTP then, or to answer one."""
    ended = subprocess.run(
        [sys.executable, "-m", "tests.unit.actors.full_queues", queues],
        cwd=ROOT,
        capture_output=True,
        text=True,
        timeout=300,
    )
    assert (ended.returncode, ended.stdout) == (0, "lives\n"), ended.stderr


@pytest.mark.nightly
def test_a_client_that_vanished_without_a_word_is_forgotten(sockets: SocketWorld) -> None:
    """Nothing is sent to it or by it, and its place among the connections is free again."""
    service = Service(sockets, TransportLimits(client_heartbeat_seconds=0.1, publisher_stall_seconds=0.3))
    ends = [
        FarEnd.connect(service.client_endpoint, b"DEALER"),
        FarEnd.connect(service.watch_endpoint, b"SUB"),
    ]
    pump([service.system], lambda: all(end.is_welcome() for end in ends))
    assert [service.system.connections(port) for port in ("client", "watch")] == [1, 1]
    for end in ends:
        end.vanish()
    pump(
        [service.system],
        lambda: not service.system.connections("client") and not service.system.connections("watch"),
    )
    for end in ends:
        end.close()
    service.system.close()


def test_three_probes_without_an_answer_end_a_connection_where_the_system_has_no_limit_of_time() -> None:
    """As on macOS. On Linux the limit of time comes first."""
    with make_context() as context:
        for make in (peer_listener, peer_sender, client_listener, publisher_listener):
            with make(context, TransportLimits()) as socket:
                assert socket.get(zmq.TCP_KEEPALIVE_CNT) == 3, make


def test_a_peer_that_is_heard_is_connected_to_at_once(
    sockets: SocketWorld, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A node that came back waited up to two seconds for its leader's next attempt to reach it."""
    monkeypatch.setattr("actors.peer_link.SHORT_PAUSES_SECONDS", 0.0)
    with socket.create_server(("127.0.0.1", 0)) as silent:  # an attempt to connect here never ends
        silent.setblocking(False)
        attempts: list[socket.socket] = []

        def count() -> int:
            with suppress(BlockingIOError):
                attempts.append(silent.accept()[0])
            return len(attempts)

        leader = Node(sockets, "leader", limits=TransportLimits(peer_handshake_seconds=1000.0))
        leader.system.connect_peer("back", f"tcp://127.0.0.1:{silent.getsockname()[1]}")
        back = Node(sockets, "back")
        back.system.connect_peer("leader", leader.endpoint)
        systems = [leader.system, back.system]
        pump(systems, lambda: count() == 2 and back.recorder.connections)
        back.send("leader", Note(1))
        pump(systems, lambda: count() == 4)
        back.send("leader", Note(2))  # the second attempt is under way, and goes on
        pump(systems, lambda: leader.recorder.numbers() == [1, 2])
        assert count() == 4
        for attempt in attempts:
            attempt.close()
    for node in (leader, back):
        node.close()
