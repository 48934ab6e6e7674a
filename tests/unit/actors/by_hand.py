"""ZMTP by hand: the far end of a connection, which can break off or go deaf at any moment."""

import ctypes
import socket
import struct
import sys
import time
from contextlib import suppress
lazy import fcntl
lazy import termios

from tests.unit.actors.world import DEADLINE_SECONDS

GREETING = b"\xff" + bytes(8) + b"\x7f\x03\x00" + b"NULL".ljust(20, b"\0") + bytes(32)
# A heartbeat of ZMTP as earlier clients and nodes send it, with the time after which silence is the end.
PING = b"\x04\x07\x04PING" + (15).to_bytes(2, "big")
_SO_ATTACH_FILTER = 26  # of Linux; socket has no name for it
_SO_NWRITE = 0x1024  # of macOS
_NO_LINGERING = struct.pack("HH" if sys.platform == "win32" else "ii", 1, 0)
_DROP_ALL = struct.pack("HBBI", 0x06, 0, 0, 0)  # one instruction: let in 0 bytes


class FarEnd:
    """Speaks for a socket of the kind that it says it is, without any queue of its own."""

    def __init__(self, connection: socket.socket, kind: bytes) -> None:
        self._connection = connection
        self._heard = b""
        connection.setblocking(False)
        ready = b"\x05READY\x0bSocket-Type" + len(kind).to_bytes(4, "big") + kind
        connection.sendall(GREETING + b"\x04" + bytes([len(ready)]) + ready)

    @classmethod
    def connect(cls, endpoint: str, kind: bytes) -> FarEnd:
        host, _, port = endpoint.removeprefix("tcp://").rpartition(":")
        return cls(socket.create_connection((host, int(port))), kind)

    def is_greeted(self) -> bool:
        """True once the other side has begun the handshake."""
        with suppress(BlockingIOError):
            self._heard += self._connection.recv(4096)
        return bool(self._heard)

    def is_welcome(self) -> bool:
        """True once the other side has ended the handshake."""
        return self.is_greeted() and b"READY" in self._heard

    def send(self, data: bytes) -> None:
        self._connection.settimeout(DEADLINE_SECONDS)
        self._connection.sendall(data)

    def break_off(self) -> None:
        """Ends as the connection of a killed process does, once all that was sent has arrived."""
        ends_at = time.monotonic() + DEADLINE_SECONDS
        while _unsent_bytes(self._connection):
            assert time.monotonic() < ends_at, "what was sent does not arrive"
            time.sleep(0.001)
        self._connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _NO_LINGERING)
        self._connection.close()

    def vanish(self) -> None:
        """The connection stays open here, and nothing that comes is acknowledged any more."""
        go_deaf(self._connection)

    def close(self) -> None:
        self._connection.close()


def _unsent_bytes(connection: socket.socket) -> int:
    if sys.platform == "win32":
        return 0  # it has no call for this
    if sys.platform == "darwin":
        return connection.getsockopt(socket.SOL_SOCKET, _SO_NWRITE)

    return struct.unpack("i", fcntl.ioctl(connection, termios.TIOCOUTQ, bytes(4)))[0]


def go_deaf(connection: socket.socket) -> None:
    """To the other end this looks like a machine without power: its kernel answers nothing."""
    code = ctypes.create_string_buffer(_DROP_ALL)
    program = struct.pack("HL", 1, ctypes.addressof(code))
    connection.setsockopt(socket.SOL_SOCKET, _SO_ATTACH_FILTER, program)


def message(*parts: bytes) -> bytes:
    """Of short parts."""
    flags = [1] * (len(parts) - 1) + [0]
    return b"".join(bytes([more, len(part)]) + part for more, part in zip(flags, parts, strict=True))
