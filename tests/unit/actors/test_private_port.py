"""A child's connections through the door are those of a client that may do everything, and are bounded."""

import os
import socket
import time
from collections.abc import Callable, Iterator
from contextlib import closing
from random import Random

import pytest

from actors import System, SystemClock, TransportLimits, ZeroMqTransport
from actors.authenticated_connections import HANDLE
from actors.connection_permissions import EVERYTHING
from actors.private_port import MAX_STREAMS
from actors.private_stream import PrivateStream, connect
from tests.unit.actors.keyed_world import ListGuard
from tests.unit.actors.world import DEADLINE_SECONDS, Recorder, make_codec

LIMITS = TransportLimits(client_frames=4, client_frame_bytes=1 << 16)
LARGE = bytes(range(256)) * (48 << 10)  # more than the system buffers


def stream_of(end: socket.socket) -> PrivateStream:
    return PrivateStream(end, largest_bytes=len(LARGE), most_unsent=1000)


class Parent:
    def __init__(self, *, has_keys: bool) -> None:
        self.actor = Recorder("service")
        self.transport = ZeroMqTransport(LIMITS, ListGuard() if has_keys else None)
        self.system = System("n1", self.transport, SystemClock(), make_codec())
        self.system.add(self.actor)
        self.system.open_client_port(self.actor, "client", "tcp://127.0.0.1:0")
        self.transport.track_origins("client")
        self.door = socket.socket(fileno=os.dup(self.transport.open_door("client", "127.0.0.1:7001")))
        self.children: list[PrivateStream] = []

    def until(self, holds: Callable[[], object]) -> None:
        deadline = time.monotonic() + DEADLINE_SECONDS
        while not holds():
            assert time.monotonic() < deadline
            self.system.turn(0.001)

    def meet(self) -> tuple[PrivateStream, bytes]:
        """Returns the child's end of a new connection, and its name."""
        self.children.append(child := stream_of(connect(self.door)))
        child.send(hello := b"hello %d" % len(self.children))
        self.until(lambda: self.actor.events and self.actor.events[-1][-1] == hello)
        name = self.actor.events[-1][2]
        assert isinstance(name, bytes)
        return child, name


@pytest.fixture(params=[False, True], ids=["plain", "keys"])
def parent(request: pytest.FixtureRequest) -> Iterator[Parent]:
    made = Parent(has_keys=request.param)
    yield made
    made.system.close()
    for each in (made.door, *made.children):
        each.close()


def test_a_connection_is_open_until_its_child_leaves(parent: Parent) -> None:
    (child, name), transport = parent.meet(), parent.transport
    assert HANDLE.unpack_from(name)[0] == EVERYTHING
    transport.judge_again()
    assert transport.is_open("client", name) and transport.connections("client") == 1
    assert transport.address_of("client", name) == "127.0.0.1:7001"
    child.close()
    parent.until(lambda: not transport.is_open("client", name))
    parent.system.send_frame("client", name, b"too late")
    assert parent.meet()[1] != name


def test_answers_wait_for_a_slow_child_up_to_a_bound_and_come_in_order(parent: Parent) -> None:
    child, name = parent.meet()
    sent = [LARGE, b"", b"2", b"3"]
    assert [parent.system.send_frame("client", name, each) for each in (*sent, b"4")] == [True] * 4 + [False]
    assert parent.system.counters["client_full"] == 1
    received: list[bytes] = []
    parent.until(lambda: received.extend(child.receive(1 << 20)) or len(received) == len(sent))
    assert received == sent


def test_a_frame_above_the_limit_ends_its_connection(parent: Parent) -> None:
    child, name = parent.meet()
    child.send(bytes(LIMITS.client_frame_bytes + 1))
    parent.until(lambda: not parent.transport.is_open("client", name))
    assert parent.actor.events[-1][-1] == b"hello 1"
    assert child.receive(1) == [] and child.has_ended


def test_the_oldest_connection_makes_room(parent: Parent) -> None:
    names = [parent.meet()[1] for _ in range(MAX_STREAMS + 1)]
    assert [parent.transport.is_open("client", name) for name in names] == [False] + [True] * MAX_STREAMS


def test_a_child_learns_that_its_parent_has_closed(parent: Parent) -> None:
    child, name = parent.meet()
    parent.system.send_frame("client", name, b"last")
    parent.transport.close()
    child.send(b"in vain")
    assert child.receive(1) + child.receive(1) == [b"last"] and child.has_ended
    with pytest.raises(OSError):
        connect(parent.door)


@pytest.mark.parametrize("seed", range(5))
def test_frames_arrive_whole_however_they_are_cut(seed: int) -> None:
    chance, (one, other) = Random(seed), socket.socketpair()
    with closing(stream_of(one)) as sender, closing(stream_of(other)) as receiver:
        one.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, chance.choice([1, 10_000, 200_000]))
        sent = [chance.randbytes(chance.choice([0, 1, 100, 65_532, 65_536, 300_000])) for _ in range(40)]
        received: list[bytes] = []
        for frame in sent:
            assert sender.send(frame)
            if chance.random() < 0.5:
                received += receiver.receive(chance.choice([1, 1 << 20]))
        while len(received) < len(sent):
            sender.flush()
            received += receiver.receive(1)
        assert received == sent and not receiver.has_ended
