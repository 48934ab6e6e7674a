"""Where the connections of a port come from. Knows descriptors and addresses, and nothing of messages."""

from __future__ import annotations

import socket as posix
from collections.abc import Container

import zmq

LOCAL = "local"  # the address of a client at a socket file


class Origins:
    """The descriptors of the open connections to one port without keys. Owned by the ConnectionLimit."""

    __slots__ = ("_count", "_names", "_open", "descriptors")

    def __init__(self, open_descriptors: Container[int]) -> None:
        self._open = open_descriptors
        self.descriptors: dict[bytes, int] = {}  # by the name of a connection
        self._names: dict[int, bytes] = {}  # the reverse
        self._count = 0  # of the names that were made up

    def meet(self, name: bytes, frame: zmq.Frame) -> None:
        """Notes the connection of a frame under this name."""
        self._note(name, _descriptor_of(frame))

    def name_of(self, frame: zmq.Frame) -> bytes:
        """Returns a name for a subscriber, which has no routing id. It is empty if the subscriber is gone."""
        number = _descriptor_of(frame)
        if number not in self._names:
            self._count += 1
            self._note(self._count.to_bytes(8, "big"), number)
        return self._names.get(number, b"")

    def _note(self, name: bytes, number: int) -> None:
        if number in self._open:
            self.close(number)
            self.descriptors[name], self._names[number] = number, name

    def close(self, number: int) -> None:
        if number in self._names:
            self.descriptors.pop(self._names.pop(number), None)


def _descriptor_of(frame: zmq.Frame) -> int:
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
