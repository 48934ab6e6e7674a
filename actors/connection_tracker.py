"""Tells the connections of a port without keys apart. Knows descriptors and addresses, not messages.

A client may choose its routing id, and another connection may have had that id before. So each connection
gets a number in its handshake, which libzmq tells with each frame.
"""

import socket as posix
from typing import Final

import zmq

from actors.envelopes import has_envelope

LOCAL = "local"  # the address of a client at a socket file
_MAX_USED_IDS: Final = 4096


def is_generated(routing_id: bytes) -> bool:
    """Tells whether a routing id looks like those that libzmq makes up, which it does not use twice."""
    return len(routing_id) == 5 and not routing_id[0]


class TrackedConnection:
    """A connection that has sent a frame."""

    __slots__ = ("descriptor", "name", "number", "routing_id")

    def __init__(self, name: bytes, routing_id: bytes, number: str, descriptor: int) -> None:
        self.name = name  # no other connection has had it
        self.routing_id = routing_id
        self.number = number
        self.descriptor = descriptor


class ConnectionTracker:
    """The open connections to one port without keys. Owned by the ConnectionLimit.

    It reports that a connection was opened before it asks for its number, and the end of a connection before
    another one has its descriptor.
    """

    __slots__ = (
        "_by_descriptor",
        "_chosen",
        "_count",
        "_next_number",
        "_opened",
        "_used_ids",
        "by_name",
        "generated",
    )

    def __init__(self) -> None:
        self.by_name: dict[bytes, TrackedConnection] = {}
        self.generated: dict[bytes, TrackedConnection] = {}  # by routing id
        self._chosen: dict[bytes, TrackedConnection] = {}  # likewise
        self._by_descriptor: dict[int, TrackedConnection] = {}
        self._opened: dict[int, int] = {}  # by descriptor: the least number that its connection can have
        self._next_number = 1
        self._count = 0  # of the names that were made up for subscribers
        self._used_ids: dict[bytes, str] = {}  # chosen ids that are names, with their connection's number

    def open(self, descriptor: int) -> None:
        self.close(descriptor)
        self._opened[descriptor] = self._next_number

    def admit(self) -> str:
        """Returns the User-Id of a new connection."""
        self._next_number += 1
        return str(self._next_number - 1)

    def meet(self, routing_id: bytes, frame: zmq.Frame) -> tuple[TrackedConnection, bool]:
        """Returns the sender of a frame, and whether it has taken the id from an open connection.

        The sender may have ended by now. Then its frames still count, but nothing can be sent to it.
        """
        number = str(frame.get("User-Id"))
        holders = self.generated if is_generated(routing_id) else self._chosen
        former = holders.get(routing_id)
        if former is not None and former.number == number:
            return former, False
        origin = TrackedConnection(self._name(routing_id, number), routing_id, number, descriptor_of(frame))
        if former is not None:
            self.close(former.descriptor)
        if int(number) >= self._opened.get(origin.descriptor, self._next_number):
            self._note(origin)
            holders[routing_id] = origin
        return origin, former is not None

    def _name(self, routing_id: bytes, number: str) -> bytes:
        """The first connection with a routing id has that as its name."""
        if len(self._used_ids) < _MAX_USED_IDS and not (routing_id[:1] == b"\0" or has_envelope(routing_id)):
            self._used_ids.setdefault(routing_id, number)
        if is_generated(routing_id) or self._used_ids.get(routing_id) == number:
            return routing_id
        return b"\0" + routing_id + int(number).to_bytes(8)

    def name_of(self, frame: zmq.Frame) -> bytes:
        """Returns a name for a subscriber, which has no routing id. It is empty if the subscriber is gone."""
        descriptor = descriptor_of(frame)
        if descriptor not in self._opened:
            return b""
        if descriptor not in self._by_descriptor:
            self._count += 1
            self._note(TrackedConnection(self._count.to_bytes(8), b"", "", descriptor))
        return self._by_descriptor[descriptor].name

    def _note(self, origin: TrackedConnection) -> None:
        self._forget(origin.descriptor)
        self.by_name[origin.name] = self._by_descriptor[origin.descriptor] = origin

    def close(self, descriptor: int) -> None:
        self._opened.pop(descriptor, None)
        self._forget(descriptor)

    def _forget(self, descriptor: int) -> None:
        if (origin := self._by_descriptor.pop(descriptor, None)) is not None:
            self.by_name.pop(origin.name, None)
            self.generated.pop(origin.routing_id, None)
            self._chosen.pop(origin.routing_id, None)


def descriptor_of(frame: zmq.Frame) -> int:
    try:
        return int(frame.get("__fd"))
    except zmq.ZMQError:  # libzmq made the frame itself, when the connection ended
        return -1


def address_at(number: int) -> str:
    """Returns host and port of the other end of a connection, or nothing if it has just ended."""
    try:
        connection = posix.socket(fileno=number)
    except OSError:
        return ""
    try:
        place = connection.getpeername()
    except OSError:
        return ""
    finally:
        connection.detach()
    if not isinstance(place, tuple):
        return LOCAL
    host = place[0].removeprefix("::ffff:")
    return f"[{host}]:{place[1]}" if ":" in host else f"{host}:{place[1]}"
