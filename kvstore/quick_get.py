"""The fast path of `assent get KEY`: one read over one plain connection.

Scripts call this command again and again, and most of its time goes into importing click and ZeroMQ. So this
module speaks as much of ZMTP 3 as one request needs (rfc.zeromq.org/spec/23), and imports little. It knows
only the case in which all goes well. Otherwise it returns None, and the caller uses the usual path, which has
the retries and the messages. A read does no harm when it is sent twice. When no node answers, the command
takes `SECONDS` longer.

With an installed wheel, `assent get` takes 2.8 times as long as `python -c pass`, and 7.8 times as long
without this module (medians of 31 alternating runs, two virtual cores).
"""

from __future__ import annotations

import os
import socket
import struct
import time

import msgpack

from kvstore.default_endpoints import KEYS_VARIABLE, default_endpoints

SECONDS = 0.25  # for the whole attempt; the usual path then still has its full timeout
MOST_BYTES = 4 << 20  # of an answer

_GREETING = b"\xff" + bytes(8) + b"\x7f" + b"\x03\x00" + b"NULL".ljust(20, b"\0") + bytes(32)
_READY = b"\x05READY" + b"\x0bSocket-Type" + struct.pack(">I", 6) + b"DEALER"
_MORE, _LONG, _COMMAND = 1, 2, 4
_READ, _RESULTS, _RANGE, _OK = 2, 129, 16, 0


def quick_get(key: bytes, endpoints: str) -> bytes | None:
    """The value of a key. None if it does not exist, or if anything is out of the ordinary."""
    if not 0 < len(key) <= 4096:
        return None
    until = time.monotonic() + SECONDS
    for endpoint in endpoints.split(","):
        scheme, _, place = endpoint.strip().partition("//")
        host, _, port = place.rpartition(":")
        if scheme != "tcp:" or not port.isdecimal() or not host.replace(".", "").isdecimal():
            return None  # a name, an IPv6 address, a socket file or a mistake
        try:
            with socket.create_connection((host, int(port)), SECONDS) as connection:
                return _ask(_Connection(connection, until), key)
        except ConnectionRefusedError:
            continue  # the node is down
        except (OSError, ValueError, IndexError, TypeError, OverflowError, msgpack.UnpackException):
            return None
    return None


def _ask(connection: _Connection, key: bytes) -> bytes | None:
    connection.send(_GREETING)
    connection.receive(len(_GREETING))
    connection.send(bytes([_COMMAND, len(_READY)]) + _READY)
    if connection.receive_frame()[0] != _COMMAND:
        return None
    body = msgpack.packb((_RANGE, key, b"", 1, 0, 0))
    request = b"\x01" + msgpack.packb((_READ, 1, int(SECONDS * 1000), [body]))
    connection.send(bytes([_LONG]) + struct.pack(">Q", len(request)) + request)
    flags, reply = connection.receive_frame()
    kind, _first_id, count, blob = msgpack.unpackb(reply[1:])
    if (flags & (_MORE | _COMMAND), reply[:1], kind, count) != (0, b"\x01", _RESULTS, 1):
        return None
    code, _revision, _count, _more, records = msgpack.unpackb(blob)
    if code != _OK or len(records) != 1 or records[0][0] != key or type(records[0][1]) is not bytes:
        return None
    value: bytes = records[0][1]
    return value


class _Connection:
    """A socket whose calls share one deadline."""

    def __init__(self, connection: socket.socket, until: float) -> None:
        self._socket = connection
        self._until = until
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

    def send(self, data: bytes) -> None:
        self._wait()
        self._socket.sendall(data)

    def receive(self, size_bytes: int) -> bytes:
        data = bytearray()
        while len(data) < size_bytes:
            self._wait()
            part = self._socket.recv(size_bytes - len(data))
            if not part:
                raise OSError("the connection has ended")
            data += part
        return bytes(data)

    def receive_frame(self) -> tuple[int, bytes]:
        """Returns the flags of a frame, and its content."""
        flags = self.receive(1)[0]
        size = int.from_bytes(self.receive(8 if flags & _LONG else 1), "big")
        if size > MOST_BYTES:
            raise OSError("the frame is too long")
        return flags & ~_LONG, self.receive(size)

    def _wait(self) -> None:
        left = self._until - time.monotonic()
        if left <= 0:
            raise TimeoutError
        self._socket.settimeout(left)


def run(arguments: list[str]) -> bool:
    """Carries out `get KEY` if that is all that was typed. False if it has done nothing."""
    if len(arguments) != 2 or arguments[0] != "get" or arguments[1].startswith("-"):
        return False
    if os.environ.get(KEYS_VARIABLE):
        return False  # it cannot encrypt
    if os.isatty(1):
        return False  # the usual way escapes control characters
    value = quick_get(os.fsencode(arguments[1]), default_endpoints())
    if value is None:
        return False
    data = memoryview(value + b"\n")
    try:
        while data:
            data = data[os.write(1, data) :]
    except BrokenPipeError:
        raise SystemExit(141) from None  # the reader went away, as `| head` does
    except OSError as error:
        if len(data) <= len(value):  # a part is written, and the usual way would write it again
            raise SystemExit(f"assent: the value was written only in part: {error.strerror}") from None
        return False
    return True
