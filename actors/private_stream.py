"""Frames between a process and its child, over Unix sockets that have no name. Knows no messages, and no zmq.

No other process can connect, so nothing is encrypted, and no thread stands between a frame and its reader.

The child inherits one end of the *door*. To connect, it makes a pair of sockets and passes one through the
door. So a child that is started again, or gives a connection up, begins with a stream of its own.
"""

import socket
import struct
from collections import deque
from contextlib import suppress
from typing import Final

_SIZE: Final = struct.Struct("!I")  # before each frame
_READ_BYTES: Final = 64 << 10  # at once; a larger buffer would come from the system for each read
_BUFFER_BYTES: Final = 4 << 20  # the system may grant less


class PrivateStream:
    """One end of a connection. Nothing here blocks."""

    def __init__(self, end: socket.socket, *, largest_bytes: int, most_unsent: int) -> None:
        """A received frame above `largest_bytes` ends the stream. `most_unsent` frames may wait for room."""
        end.setblocking(False)
        end.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, _BUFFER_BYTES)
        self.descriptor = end.fileno()
        self.has_ended = False  # found by receive(); the owner then closes it
        self.unsent: deque[bytes | memoryview] = deque()  # while it has any, the owner calls flush() for room
        self._end = end
        self._largest_bytes = largest_bytes
        self._most_unsent = most_unsent
        self._received = bytearray()  # the beginning of a frame

    def send(self, frame: bytes) -> bool:
        """Returns False, and sends nothing, if too many frames wait."""
        if len(self.unsent) >= self._most_unsent:
            return False
        self.unsent.append(_SIZE.pack(len(frame)) + frame)
        if len(self.unsent) == 1:
            self.flush()
        return True

    def flush(self) -> None:
        unsent = self.unsent
        try:
            while unsent:
                sent = self._end.send(unsent[0], socket.MSG_NOSIGNAL)
                if sent < len(unsent[0]):
                    unsent[0] = memoryview(unsent[0])[sent:]
                else:
                    unsent.popleft()
        except BlockingIOError:
            pass
        except OSError:
            unsent.clear()
            with suppress(OSError):  # receive() finds the end, after all that came before it
                self._end.shutdown(socket.SHUT_RDWR)

    def receive(self, most_bytes: int) -> list[bytes]:
        """Reads about `most_bytes` at most, and returns the frames that are whole now."""
        received = self._received
        for _ in range(1 + most_bytes // _READ_BYTES):
            try:
                data = self._end.recv(_READ_BYTES)
            except BlockingIOError:
                break
            except OSError:
                data = b""
            received += data
            if len(data) < _READ_BYTES:
                self.has_ended = not data
                break
        frames, start = [], 0
        with memoryview(received) as view:
            while start + _SIZE.size <= len(view):
                (size,) = _SIZE.unpack_from(view, start)
                self.has_ended |= size > self._largest_bytes
                if size > self._largest_bytes or (end := start + _SIZE.size + size) > len(view):
                    break
                frames.append(bytes(view[end - size : end]))
                start = end
        del received[:start]
        return frames

    def close(self) -> None:
        self._end.close()


def make_door() -> tuple[socket.socket, socket.socket]:
    """Returns the parent's end and the child's."""
    ends = socket.socketpair(socket.AF_UNIX, socket.SOCK_DGRAM)
    for end in ends:
        end.setblocking(False)
    return ends


def connect(door: socket.socket) -> socket.socket:
    """Returns the child's end of a new connection. Raises OSError if the door is closed or full."""
    ours, theirs = socket.socketpair()
    with theirs:
        try:
            socket.send_fds(door, [b"\0"], [theirs.fileno()])
        except OSError:
            ours.close()
            raise
    return ours


def accept(door: socket.socket) -> socket.socket | None:
    """Returns the parent's end of a new connection. None if there is none, or no descriptor is left."""
    try:
        _, descriptors, _, _ = socket.recv_fds(door, 1, 1)
    except OSError:
        return None
    if not descriptors:
        return None
    end = socket.socket(fileno=descriptors[0])
    end.set_inheritable(False)
    return end
