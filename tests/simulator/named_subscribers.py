"""A transport whose watch port tells its connections apart, as that of a real node without keys does.

A node sends pulses only to a connection that it knows by name.
"""

from actors.memory_transport import MemoryFrame, MemoryTransport, _MemoryPort
from raft.applier.applier_actor import WATCH_PORT


class NamingTransport(MemoryTransport):
    """Reports each subscription with its subscriber's name. Only a topic's last departure is reported."""

    _subscriber = b""  # whose frame is arriving; empty: nobody's

    def is_open(self, port: str, connection: bytes) -> bool:
        return port != WATCH_PORT or connection.decode() in self._network._subscribers

    def _arrive_from_subscriber(self, port: _MemoryPort, frame: MemoryFrame, asked_at: float) -> None:
        self._subscriber = frame.source.encode()
        super()._arrive_from_subscriber(port, frame, asked_at)
        self._subscriber = b""

    def _arrive(self, port: _MemoryPort, frame: tuple[bytes, bytes]) -> None:
        connection, payload = frame
        super()._arrive(port, (self._subscriber or connection, payload))
