"""The connections of a node's child to that node: see `actors/private_stream.py`.

May know: the engine and the event loop. The core uses them like any other connection to the node's endpoint.
If none can be made, the endpoint is connected to in the ordinary way.
"""

import asyncio
import socket
from collections.abc import Callable
from time import monotonic
from typing import Final

from actors.private_stream import PrivateStream, connect
from kvstore.client.engine.engine import Engine
from kvstore.client.engine.wire.sockets import MAX_REPLY_BYTES, MAX_UNSENT_FRAMES

_READ_BYTES: Final = 4 << 20  # before others have their turn


class PrivateLink:
    """Owned by the connections of one client, which stays in the running loop."""

    def __init__(self, door: socket.socket, endpoint: str, engine: Engine, pump_soon: Callable[[], None]):
        self._door = door
        self._endpoint = endpoint
        self._engine = engine
        self._pump_soon = pump_soon
        self._loop = asyncio.get_running_loop()
        self.streams: dict[int, PrivateStream] = {}  # by the number of the connection

    def open(self, connection: int, endpoint: str) -> bool:
        if endpoint != self._endpoint:
            return False
        try:
            end = connect(self._door)
        except OSError:
            return False
        stream = PrivateStream(end, largest_bytes=MAX_REPLY_BYTES, most_unsent=MAX_UNSENT_FRAMES)
        self.streams[connection] = stream
        self._loop.add_reader(stream.descriptor, self._read, connection, stream)
        self._loop.call_soon(self._report_connected, connection)
        return True

    def _report_connected(self, connection: int) -> None:
        if connection in self.streams:
            self._engine.core.failover.on_connected(connection, monotonic())
            self._pump_soon()

    def send(self, connection: int, frame: bytes) -> bool:
        stream = self.streams[connection]
        had_room = not stream.unsent
        is_taken = stream.send(frame)
        if had_room and stream.unsent:
            self._loop.add_writer(stream.descriptor, self._write, stream)
        return is_taken

    def _write(self, stream: PrivateStream) -> None:
        stream.flush()
        if not stream.unsent:
            self._loop.remove_writer(stream.descriptor)

    def _read(self, connection: int, stream: PrivateStream) -> None:
        engine = self._engine
        engine.looked_at = monotonic()
        for frame in stream.receive(_READ_BYTES):
            engine.on_frame(connection, frame)
        if stream.has_ended and connection in self.streams:
            engine.on_lost(connection)
            self.close(connection)
        self._pump_soon()

    def close(self, connection: int) -> None:
        if (stream := self.streams.pop(connection, None)) is not None:
            if not self._loop.is_closed():
                self._loop.remove_reader(stream.descriptor)
                self._loop.remove_writer(stream.descriptor)
            stream.close()
