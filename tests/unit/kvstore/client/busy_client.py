"""A client's sockets in a process of their own, for test_client_connection: the program is busy while
events and answers come, and then their connections break.

The argument names the scene. It says "lives" when it has noticed the end of each connection.
"""

import select
import socket
import sys
import time
from collections import Counter

import zmq

from kvstore.client.engine.wire import sockets
from kvstore.client.engine.wire.sockets import ZmqWire
from tests.harness.systems import allow_all_files, forbid_core_files
from tests.unit.actors.by_hand import PING, FarEnd, message
from tests.unit.actors.world import DEADLINE_SECONDS

BUSY_SECONDS = 0.2
SHORT_QUEUE = 100  # libzmq does the same with it as with a long one, and it is soon full and soon read
SENT = 64 * message(b"x") + PING  # as nodes of version 0.1 do, which send heartbeats of ZMTP


class Heard:
    """What the sockets report, by connection."""

    def __init__(self) -> None:
        self.connections = ZmqWire(self)
        self.messages: Counter[int] = Counter()
        self.lost: set[int] = set()

    def look(self) -> None:
        for descriptor in [*self.connections._by_socket, *self.connections._by_monitor]:
            self.connections.take_first(descriptor)
        self.connections.drain()

    def on_connected(self, connection: int) -> None:
        pass

    def on_refused(self, connection: int) -> None:
        pass

    def on_unusable(self, connection: int, reason: str) -> None:
        raise AssertionError(reason)

    def on_lost(self, connection: int) -> None:
        self.lost.add(connection)
        self.connections.close(connection)

    def on_frame(self, connection: int, payload: bytes) -> None:
        self.messages[connection] += 1

    def on_message(self, connection: int, parts: list[bytes]) -> None:
        self.messages[connection] += 1


def open_connection(connections: ZmqWire, number: int, node: socket.socket) -> FarEnd:
    """A watch if the number is even, else a client's connection."""
    is_watch = number % 2 == 0
    endpoint = f"tcp://127.0.0.1:{node.getsockname()[1]}"
    if is_watch:
        connections.open_subscriber(number, endpoint)
        connections.subscribe(number, b"")
    else:
        connections.open(number, endpoint)
    return FarEnd(node.accept()[0], b"XPUB" if is_watch else b"ROUTER")


def connect(connections: ZmqWire, number: int) -> FarEnd:
    """To a node of its own, which takes no other connection."""
    with socket.create_server(("127.0.0.1", 0)) as node:
        return open_connection(connections, number, node)


def await_welcome(ends: list[FarEnd]) -> None:
    ends_at = time.monotonic() + DEADLINE_SECONDS
    while not all(end.is_welcome() for end in ends):
        assert time.monotonic() < ends_at, "no handshake"
        time.sleep(0.001)


def break_off(waves: int, numbers: range, repeated: int, busy_seconds: float = BUSY_SECONDS) -> None:
    """All far ends of a wave say much and die, while the program is busy."""
    for _ in range(waves):
        heard = Heard()
        ends = [connect(heard.connections, number) for number in numbers]
        await_welcome(ends)
        for end in ends:
            end.send(repeated * SENT)
        for end in ends:
            end.break_off()
        time.sleep(busy_seconds)
        ends_at = time.monotonic() + DEADLINE_SECONDS
        while len(heard.lost) < len(numbers):
            assert time.monotonic() < ends_at, f"only the ends of {sorted(heard.lost)} were noticed"
            read = heard.messages.total()
            heard.look()
            if heard.messages.total() > read:  # reading them all may take long
                ends_at = time.monotonic() + DEADLINE_SECONDS
        # A watch gets what it has not read from the history.
        assert all(heard.messages[number] for number in numbers if number % 2)


def reconnect() -> None:
    """The far end says much and then nothing more, and libzmq makes another connection to the same node."""
    # Clients have no heartbeats of ZMTP. Here they make libzmq give a connection up.
    sockets._OPTIONS[zmq.HEARTBEAT_IVL] = 50  # milliseconds
    sockets._OPTIONS[zmq.RECONNECT_IVL] = 20  # in place of twelve days
    heard = Heard()
    with socket.create_server(("127.0.0.1", 0)) as node:
        end = open_connection(heard.connections, 2, node)
        await_welcome([end])
        end.send(10 * SENT)
        assert select.select([node], [], [], DEADLINE_SECONDS)[0], "there is no other connection"
        time.sleep(BUSY_SECONDS)
        ends_at = time.monotonic() + DEADLINE_SECONDS
        while not heard.lost:
            assert time.monotonic() < ends_at, "the end was not noticed"
            heard.look()
        zmq.Context.instance().term()  # once libzmq has done all that it was told
        end.close()


def main(scene: str) -> None:
    forbid_core_files()
    allow_all_files()
    if scene == "long queues":
        # More is said than fits into the queue of a watch, or did once into that of a client. Clients of
        # version 0.1 sent a heartbeat of ZMTP each second.
        break_off(waves=1, numbers=range(1, 71), repeated=300, busy_seconds=1.5)
    else:
        sockets.MAX_UNREAD_MESSAGES = SHORT_QUEUE
        if scene == "many queues":
            break_off(waves=10, numbers=range(2, 402, 2), repeated=3)
        else:
            reconnect()
    print("lives")


if __name__ == "__main__":
    main(sys.argv[1])
