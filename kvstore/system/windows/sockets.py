"""Waits for sockets on Windows, which has no poll(), and whose usual event loop has no add_reader().

select() takes 512 sockets there. Each client has its own, and two of them for each connection.
"""

import ctypes
import select
import socket
import sys
import threading
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final
lazy from asyncio import AbstractEventLoop

assert sys.platform == "win32"


_NOT_A_SOCKET: Final = 10038
_LOOK_SECONDS: Final = 1.0  # between two looks whether a loop was closed
_URGENT_DATA, _ENDED = 0x200, 0x7  # POLLRDBAND, and POLLERR | POLLHUP | POLLNVAL


class _Entry(ctypes.Structure):
    _fields_ = (("socket", ctypes.c_size_t), ("events", ctypes.c_short), ("found", ctypes.c_short))


def _readable(descriptors: list[int], seconds: float) -> list[int]:
    try:
        readable, _, refused = select.select(descriptors, [], descriptors, seconds)
    except OSError as error:
        if error.winerror != _NOT_A_SOCKET:
            raise
        return []  # another thread has just closed one, which the next list lacks
    return readable + refused


def has_ended(descriptor: int) -> bool:
    """Tells whether a connection was reset. select(), and so libzmq, does not say so while data is unread."""
    entry = _Entry(descriptor, _URGENT_DATA, 0)  # Windows wants to be asked for something. No node sends that
    return bool(ctypes.windll.ws2_32.WSAPoll(ctypes.byref(entry), 1, 0) > 0 and entry.found & _ENDED)


class Poll:
    """As select.poll, for reading. It returns after `longest_seconds`, so that Ctrl-C takes effect."""

    def __init__(self, longest_seconds: float) -> None:
        self._longest_seconds = longest_seconds
        self._descriptors: set[int] = set()

    def register(self, descriptor: int, _events: int) -> None:
        self._descriptors.add(descriptor)

    def unregister(self, descriptor: int) -> None:
        self._descriptors.remove(descriptor)

    def poll(self, milliseconds: float) -> list[tuple[int, int]]:
        seconds = min(milliseconds / 1000, self._longest_seconds)
        return [(each, 1) for each in _readable(list(self._descriptors), seconds)]


class ReadersInThread:
    """Gives one client add_reader(). A thread only waits: the callbacks run in the loop.

    The thread ends with the last reader, or with the loop.
    """

    def __init__(self, loop: AbstractEventLoop) -> None:
        self._loop = loop
        self._readers: dict[int, tuple[Callable[[int], Any], int]] = {}
        self._lock = threading.RLock()
        self._alarm: socket.socket | None = None  # while the thread runs

    def add_reader(self, descriptor: int, callback: Callable[[int], Any], argument: int) -> None:
        with self._lock:
            self._readers[descriptor] = callback, argument
            if self._alarm is None:
                ends = socket.socketpair()
                ends[0].setblocking(False)
                threading.Thread(target=self._wait, args=ends, name="assent-readers", daemon=True).start()
                self._alarm = ends[0]
            self._wake()

    def remove_reader(self, descriptor: int) -> None:
        with self._lock:
            self._readers.pop(descriptor, None)
            self._wake()

    def _wake(self) -> None:
        if self._alarm is not None:
            with suppress(BlockingIOError):
                self._alarm.send(b"\0")

    def _wait(self, alarm: socket.socket, heard: socket.socket) -> None:
        is_done = threading.Event()  # a descriptor stays readable until its callback has run
        is_done.set()
        with alarm, heard:
            while True:
                may_look = is_done.wait(_LOOK_SECONDS)
                with self._lock:
                    if not self._readers or self._loop.is_closed():
                        self._alarm = None
                        return
                    descriptors = [heard.fileno(), *self._readers]
                found = _readable(descriptors, _LOOK_SECONDS) if may_look else []
                if heard.fileno() in found:
                    found.remove(heard.fileno())
                    heard.recv(4096)
                if found:
                    is_done.clear()
                    with suppress(RuntimeError):  # the loop was closed
                        self._loop.call_soon_threadsafe(self._call, found, is_done)

    def _call(self, found: list[int], is_done: threading.Event) -> None:
        try:
            for descriptor in found:
                if reader := self._readers.get(descriptor):
                    reader[0](reader[1])
        finally:
            is_done.set()
