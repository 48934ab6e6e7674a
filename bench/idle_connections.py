"""Holds idle connections: a process for each node keeps bare DEALER sockets open.

`bench.growth` runs this. By hand: `python -m bench.idle_connections ENDPOINT COUNT`, which lasts until its
standard input ends. Each socket reads one key, from what the node has applied, and counts once the answer is
there. After that, libzmq alone answers the node's pings.
"""

from __future__ import annotations

import contextlib
import resource
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence

import zmq

from actors.transport import TransportLimits
from kvstore import protocol
from tests.harness.process_cluster import ROOT

DESCRIPTORS_EACH = 2  # that the holder needs: one for the connection, and one that wakes the socket
_RESERVED_DESCRIPTORS = 512  # for other open files of a node or holder
_RESERVED_CONNECTIONS = 128  # of a node's limit, for the load itself
_AT_ONCE = 64  # with more at once, a node would be late with handshakes, and cut connections
_GREETING_SECONDS = 30.0
_CONNECT_SECONDS = 600.0


class NotHeld(Exception):
    """A node did not answer on all connections, or has lost some of them."""


def raise_descriptor_limit() -> int:
    """Raises the soft limit to the hard one, here and in all child processes. Returns the limit."""
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    return hard


def most_connections(descriptors: int, nodes: int) -> int:
    """Returns how many connections to all `nodes` are possible, with this limit of descriptors a process."""
    of_holder = (descriptors - _RESERVED_DESCRIPTORS) // DESCRIPTORS_EACH
    # A node gives two fifths of its descriptors to clients (kvstore.node.max_clients).
    of_node = min(TransportLimits().client_connections, descriptors * 2 // 5) - _RESERVED_CONNECTIONS
    return max(0, nodes * min(of_holder, of_node))


def shares_of(count: int, nodes: int) -> list[int]:
    """Divides `count` among the nodes as evenly as possible."""
    return [len(range(number, count, nodes)) for number in range(nodes)]


@contextlib.contextmanager
def idle_connections(endpoints: Sequence[str], count: int) -> Iterator[None]:
    """Keeps the connections open during the `with` block. Raises NotHeld."""
    with contextlib.ExitStack() as stack:
        holders = []
        for endpoint, share in zip(endpoints, shares_of(count, len(endpoints))):
            if share:
                command = [sys.executable, "-m", "bench.idle_connections", endpoint, str(share)]
                holder = subprocess.Popen(
                    command, cwd=ROOT, text=True, stdin=subprocess.PIPE, stdout=subprocess.PIPE
                )
                holders.append(stack.enter_context(holder))
                stack.callback(holder.kill)  # before it is waited for
        for holder in holders:
            assert holder.stdout is not None, "a holder without standard output"
            if (told := holder.stdout.readline().strip()) != "ready":
                raise NotHeld(told or "a process that holds connections has ended")
        yield


def hold(endpoint: str, count: int) -> None:
    """Opens the connections a few at a time, prints "ready", and keeps them until standard input ends."""
    context: zmq.Context[zmq.Socket[bytes]] = zmq.Context()
    context.set(zmq.MAX_SOCKETS, count + _AT_ONCE)
    give_up_at = time.monotonic() + _CONNECT_SECONDS
    timeout_ms = int(1e3 * _GREETING_SECONDS)
    # A read, and not a status, for which the node would count all its connections.
    question = protocol.encode_request(protocol.STALE_READ, 0, timeout_ms, [protocol.range_body(b"/")])
    held: list[zmq.Socket[bytes]] = []
    try:
        while len(held) < count:
            some = [context.socket(zmq.DEALER) for _ in range(min(_AT_ONCE, count - len(held)))]
            held += some
            for socket in some:
                socket.connect(endpoint)
                socket.send(question)
            for socket in some:
                if not socket.poll(timeout_ms) or time.monotonic() > give_up_at:
                    print(f"{endpoint} has greeted fewer than {len(held)} connections", flush=True)
                    return
                socket.recv()
        print("ready", flush=True)
        sys.stdin.read()
    finally:
        context.destroy(linger=0)


if __name__ == "__main__":
    hold(sys.argv[1], int(sys.argv[2]))
