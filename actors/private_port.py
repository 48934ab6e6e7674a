"""The connections that a child of this process has to a client port: see `private_stream.py`.

The owner of the port cannot tell them from others. They have the key that may do everything.
"""

import secrets
import select
from collections.abc import Callable
from functools import partial
from typing import Final

from actors.authenticated_connections import HANDLE
from actors.connection_permissions import EVERYTHING
from actors.drop_counters import Counters
from actors.port import Frames, Port
from actors.private_stream import PrivateStream, accept, make_door
from actors.transport import TransportLimits

MAX_STREAMS: Final = 8  # a child needs one, and for a moment another; then the oldest is closed
_NAME_START: Final = HANDLE.pack(EVERYTHING, 0)  # no connection with a key has the number 0


class PrivatePort(Port):
    """Takes the place of a client port in its transport, and leaves all other connections to that port."""

    def __init__(
        self,
        public: Port,
        address: str,
        limits: TransportLimits,
        poller: select.poll,
        callbacks: dict[int, Callable[[], object]],
        on_ready: Callable[[], object],
    ) -> None:
        """It shares the poll of the transport. `on_ready` asks for a call of receive()."""
        super().__init__(public.name, public.socket, public.limit, public.unsure)
        self.endpoint = public.endpoint
        self._public = public
        self._address = address  # where the private connections are said to come from
        self._streams: dict[bytes, PrivateStream] = {}  # by the name of the connection
        self._signalled: set[bytes] = set()  # names of streams that can be read or written
        self._limits, self._poller, self._callbacks, self._on_ready = limits, poller, callbacks, on_ready
        self._door, self.door_of_child = make_door()
        self._listen_to(self._door.fileno(), self._accept)

    def connection_count(self) -> int:
        return self._public.connection_count() + len(self._streams)

    def track_origins(self) -> None:
        self._public.track_origins()

    def listen_again(self) -> bool:
        return self._public.listen_again()

    def is_open(self, connection: bytes) -> bool:
        return connection in self._streams or self._public.is_open(connection)

    def descriptor_of(self, connection: bytes) -> int | None:
        return None if connection in self._streams else self._public.descriptor_of(connection)

    def address_of(self, connection: bytes) -> str:
        return self._address if connection in self._streams else self._public.address_of(connection)

    def _listen_to(self, descriptor: int, callback: Callable[[], object]) -> None:
        self._callbacks[descriptor] = callback
        self._poller.register(descriptor, select.POLLIN)

    def _accept(self) -> None:
        if (end := accept(self._door)) is None:
            return
        name, limits = _NAME_START + secrets.token_bytes(8), self._limits
        stream = PrivateStream(end, largest_bytes=limits.client_frame_bytes, most_unsent=limits.client_frames)
        self._streams[name] = stream
        self._listen_to(stream.descriptor, partial(self._note, name))
        self._note(name)

    def _note(self, name: bytes) -> None:
        self._signalled.add(name)
        self._on_ready()

    def receive(self, limits: TransportLimits, counters: Counters) -> tuple[Frames, bool]:
        """Also serves the signalled streams. A stream that has more to read signals again."""
        frames, may_have_more = self._public.receive(limits, counters)
        while self._signalled:
            stream = self._streams[name := self._signalled.pop()]
            if stream.unsent:
                stream.flush()
                self._wait_for(stream)
            frames += [(name, frame) for frame in stream.receive(limits.drain_bytes)]
            if stream.has_ended:
                self._end(name)
        while len(self._streams) > MAX_STREAMS:
            self._end(next(iter(self._streams)))
        return frames, may_have_more

    def send_frame(self, connection: bytes, payload: bytes, counters: Counters) -> bool:
        if (stream := self._streams.get(connection)) is None:
            return self._public.send_frame(connection, payload, counters)
        if not (is_taken := stream.send(payload)):
            counters.report("client_full", f"port={self.name}")
        if stream.unsent:
            self._wait_for(stream)
        return is_taken

    def _wait_for(self, stream: PrivateStream) -> None:
        self._poller.modify(stream.descriptor, select.POLLIN | (select.POLLOUT if stream.unsent else 0))

    def _end(self, name: bytes) -> None:
        stream = self._streams.pop(name)
        self._poller.unregister(stream.descriptor)
        del self._callbacks[stream.descriptor]
        stream.close()

    def close(self) -> None:
        for name in list(self._streams):
            self._end(name)
        self._door.close()
        self.door_of_child.close()
        self._public.close()
