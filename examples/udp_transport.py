"""A counter on three replicas that talk over a transport of their own: python examples/udp_transport.py

Each frame is one UDP datagram. Nothing is encrypted or authenticated, so it suits only a trusted network.
"""

import selectors
import socket
import tempfile
import zlib
from collections import deque
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, suppress
from ipaddress import IPv4Address
from typing import Any

from actors import Counters, EndpointUnusable, TransportLimits
from raft import BaseStateMachine, RaftConfig, Replica, ReplicaSettings, Restorer, WholeRestorer

# With these, each frame of a state machine fits into a datagram. A replicated class sends larger ones, too.
RAFT = RaftConfig(max_append_bytes=32_000, snapshot_chunk_bytes=32_000)
SETTINGS = ReplicaSettings(raft=RAFT, max_command_bytes=16_000, max_open_bytes=32_000, max_open=256)


def parse(endpoint: str) -> tuple[str, int]:
    """Takes no host name, because its lookup would block the replica."""
    host, _, port = endpoint.partition(":")
    with suppress(ValueError):
        if 0 < int(port) < 65_536:
            return str(IPv4Address(host)), int(port)
    raise EndpointUnusable(endpoint, "expected an address such as 127.0.0.1:7501")


class UdpTransport:
    """A datagram has a checksum, the length of the header, the header and the frame."""

    limits = TransportLimits(peer_frame_bytes=60_000)

    def __init__(self) -> None:
        self.mail: dict[str, deque[tuple[str, bytes]]] = {}  # has no empty mailbox
        self.ready_ports: set[str] = set()
        self.peer_changes: dict[str, bool] = {}  # stays empty, because UDP has no connections
        self._peers: dict[str, tuple[str, int]] = {}
        self._socket = socket.socket(type=socket.SOCK_DGRAM)
        self._bell, self._button = socket.socketpair()
        self._selector = selectors.DefaultSelector()
        for each in (self._socket, self._bell, self._button):
            each.setblocking(False)
        for each in (self._socket, self._bell):
            self._selector.register(each, selectors.EVENT_READ)

    def attach(self, node: str, counters: Counters) -> None:
        self._counters = counters

    def close(self) -> None:
        for each in (self._selector, self._socket, self._bell, self._button):
            each.close()

    def wait(self, timeout_seconds: float | None) -> None:
        for ready, _ in self._selector.select(0 if self.mail else timeout_seconds):
            if ready.fileobj is self._bell:
                self._bell.recv(4096)
            else:
                self.ready_ports.add("peer")

    def wake(self) -> None:
        with suppress(OSError):  # it has rung often enough, or is closed
            self._button.send(b"!")

    def send_local(self, sender: str, actor: str, frame: bytes) -> bool:
        mailbox = self.mail.setdefault(actor, deque())
        if len(mailbox) >= self.limits.mailbox_frames:
            self._counters.report("mailbox_full", f"actor={actor}")
            return False
        mailbox.append((sender, frame))
        return True

    def receive_local(self, actor: str) -> tuple[str, bytes]:
        oldest = self.mail[actor].popleft()
        if not self.mail[actor]:
            del self.mail[actor]
        return oldest

    def open_peer_port(self, endpoint: str) -> None:
        try:
            self._socket.bind(parse(endpoint))
        except OSError as error:
            raise EndpointUnusable(endpoint, str(error)) from None

    def connect_peer(self, node: str, endpoint: str) -> None:
        self._peers[node] = parse(endpoint)

    def disconnect_peer(self, node: str) -> None:
        self._peers.pop(node, None)

    def reaches(self, node: str) -> bool:
        return node in self._peers

    def send_peer(self, node: str, header: bytes, frame: bytes, is_express: bool) -> bool:
        if node not in self._peers:
            return False
        data = len(header).to_bytes(2) + header + frame
        try:
            self._socket.sendto(zlib.crc32(data).to_bytes(4) + data, self._peers[node])
        except OSError as error:
            self._counters.report("frame_dropped", f"peer={node} bytes={len(frame)} reason='{error}'")
            return False
        return True

    def receive_port(self, port: str) -> list[tuple[bytes, bytes]]:
        frames = []
        try:
            for _ in range(self.limits.drain_frames):
                data = self._socket.recv(65_536)
                if data[:4] == zlib.crc32(data[4:]).to_bytes(4):
                    end = 6 + int.from_bytes(data[4:6])
                    frames.append((data[6:end], data[end:]))
        except BlockingIOError:
            self.ready_ports.clear()
        return frames

    def _nothing(self, *arguments: Any, **options: Any) -> Any:
        """A replica needs the first line of these names. Only type checkers ask for the others."""

    open_mailbox = settle = stay_awake = give_way = send_frame = publish = _nothing
    open_client_port = open_publisher = reconnect = endpoint = connections = _nothing
    judge_again = judge_waiting = _nothing


class Counter(BaseStateMachine):
    """Counts the commands, and answers each command or query with the count."""

    total = 0

    def apply(self, first_index: int, bodies: Sequence[bytes | None]) -> list[bytes | None]:
        return [None if body is None else self.count() for body in bodies]

    def count(self) -> bytes:
        self.total += 1
        return b"%d" % self.total

    def query(self, bodies: Sequence[bytes]) -> list[bytes]:
        return [b"%d" % self.total for _ in bodies]

    def status(self) -> dict[str, object]:
        return {"total": self.total}

    def snapshot(self) -> Iterator[bytes]:
        return iter([b"%d" % self.total])

    def restorer(self) -> Restorer:
        return WholeRestorer(self.restore)

    def restore(self, content: bytes) -> None:
        self.total = int(content)


def main(ports: Sequence[int] = (7501, 7502, 7503)) -> None:
    members = {f"n{number}": f"127.0.0.1:{port}" for number, port in enumerate(ports, 1)}
    options: dict[str, Any] = {"members": members, "settings": SETTINGS, "forwards": True}
    with tempfile.TemporaryDirectory() as folder, ExitStack() as stack:
        replicas = []
        for name in members:
            replica = Replica(
                name, Counter(), storage=f"{folder}/{name}", transport=UdpTransport(), **options
            )
            replicas.append(stack.enter_context(replica))
        for replica in replicas:
            print(replica.node_id, "counts", replica.apply(b"count", timeout_seconds=60).decode())


if __name__ == "__main__":
    main()
