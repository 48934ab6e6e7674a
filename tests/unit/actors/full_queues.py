"""A node's sockets in a process of their own, for test_broken_connections: queues fill while the loop stands
still, and then their connections break.

With the argument "small" the queues are, so that thousands can break, and the other ends are of the present
version. Otherwise the queues are as in service, and the other ends are of earlier versions, which send
heartbeats of ZMTP. It says "lives" when all was read and every connection forgotten.
"""

import sys
import time

from actors import Counters, SystemClock, TransportLimits, ZeroMqTransport
from tests.unit.actors.by_hand import PING, FarEnd, message
from tests.unit.actors.world import DEADLINE_SECONDS

ANY = "tcp://127.0.0.1:0"
SMALL = TransportLimits(
    unread_frames=10, peer_heartbeat_seconds=0.05, client_heartbeat_seconds=0.05, drain_frames=64
)
SMALL_WAVES, SMALL_CONNECTIONS, SMALL_FRAMES = 12, 60, 64  # connections to each port
# As many frames as a client has under way at most, unless it was told otherwise.
CONNECTIONS, FRAMES = 20, 4096


def break_off(
    transport: ZeroMqTransport, connections: int, frames: int, least: int, heartbeat: bytes
) -> None:
    """One wave. At least this many frames are read at each port."""
    ends: dict[FarEnd, bytes] = {}
    for port, kind, said in (
        ("peer", b"DEALER", message(b"header", b"frame")),
        ("client", b"DEALER", message(b"request")),
        ("watch", b"SUB", message(b"\x01topic")),
    ):
        for _ in range(connections):
            ends[FarEnd.connect(transport.endpoint(port), kind)] = said
    ends_at = time.monotonic() + DEADLINE_SECONDS
    while not all(end.is_welcome() for end in ends):
        assert time.monotonic() < ends_at, "not all were let in"
        transport.wait(0.01)
    for end, said in ends.items():
        end.send((64 * said + heartbeat) * (frames // 64))
    for end in ends:
        end.break_off()
    time.sleep(0.3)  # the loop stands still for some heartbeats
    read, ends_at = {"peer": 0, "client": 0, "watch": 0}, time.monotonic() + DEADLINE_SECONDS
    while min(read.values()) < least or transport.connections("client") or transport.connections("watch"):
        assert time.monotonic() < ends_at, f"read {read} of {least}"
        transport.wait(0.01)
        for port in list(transport.ready_ports):
            if taken := transport.receive_port(port):
                read[port] += len(taken)
                ends_at = time.monotonic() + DEADLINE_SECONDS  # only a standstill fails, not a slow machine


def main() -> None:
    is_small = sys.argv[1] == "small"
    transport = ZeroMqTransport(SMALL if is_small else TransportLimits())
    transport.attach("n1", Counters(SystemClock()))
    transport.open_peer_port(ANY)
    transport.open_client_port("client", ANY)
    transport.open_publisher("watch", ANY)
    if is_small:
        for _ in range(SMALL_WAVES):
            least = SMALL_CONNECTIONS * SMALL.unread_frames
            break_off(transport, SMALL_CONNECTIONS, SMALL_FRAMES, least, b"")
    else:
        break_off(transport, CONNECTIONS, FRAMES, CONNECTIONS * FRAMES, PING)
    transport.close()
    print("lives")


if __name__ == "__main__":
    main()
