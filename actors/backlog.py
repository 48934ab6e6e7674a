"""Bounds the bytes that a port has received and its owner has not read. Knows descriptors, not frames.

libzmq bounds a queue only in frames, holds a message of many parts whole, and aborts the process if a
connection with heartbeats breaks while its queue is full. So the queues have no limit, and a thread cuts the
connection that has most when a port holds too much. It takes a thread, because a turn may be long.

The kernel tells how much a connection has received, and the port counts what it has read. The thread sleeps
until bytes arrive, and asks the kernel only if the process has grown. All this needs Linux and TCP.
"""

from __future__ import annotations

import mmap
import os
import select
import sys
import threading
import time
from collections import deque
from contextlib import ExitStack, suppress
from typing import Final

from actors import sockets
from actors.errors import LibraryCannotStart

_MEMORY_FIGURES: Final = "/proc/self/statm"
_PAUSE_SECONDS: Final = 0.01  # between two looks
_GROWTH_BYTES: Final = 1 << 20
# Heartbeats of ZMTP are received and never read. They do not add up if they stay below this.
_FORGIVEN_BYTES_PER_SECOND: Final = 16 << 10
_FRAME_MEMORY_BYTES: Final = 128  # what libzmq needs for a waiting frame beside its content, roughly
_FLOOD_FRAMES: Final = 256  # read between two looks: those that wait are probably of the same size
# Nodes send each other heartbeats all the time. Older connections of the peer port therefore do not wake the
# thread until the process grows, which it checks once in this time.
_REST_SECONDS: Final = 1.0
_KEEN_SECONDS: Final = 5.0


def can_bound(endpoint: str) -> bool:
    return endpoint.startswith("tcp://") and sys.platform == "linux" and os.path.exists(_MEMORY_FIGURES)


class Inflow:
    """What came through one descriptor. The loop counts what it reads, and the thread does the rest."""

    __slots__ = (
        *("backlog", "frames", "identity", "is_open", "looked_at", "opened_at", "read_bytes"),
        *("received_bytes", "seen_bytes", "seen_frames", "unread_bytes", "weight"),
    )

    def __init__(self, backlog: Backlog) -> None:
        self.backlog = backlog
        self.read_bytes = self.frames = 0
        self.seen_bytes = self.seen_frames = self.received_bytes = 0  # at the last look
        self.unread_bytes = 0  # likewise; with what former connections of this descriptor have left
        self.weight = 1.0  # the memory for each unread byte
        self.looked_at = self.opened_at = 0.0
        self.identity = 0  # of the socket; the descriptor may belong to another one before the loop knows
        self.is_open = False  # and not cut

    def left_bytes(self) -> int:
        return int(self.weight * max(0, self.unread_bytes - (self.read_bytes - self.seen_bytes)))

    def look(self, received_bytes: int, now: float) -> None:
        read_bytes, frames = self.read_bytes - self.seen_bytes, self.frames - self.seen_frames
        seconds, arrived_bytes = now - self.looked_at, max(0, received_bytes - self.received_bytes)
        forgiven_bytes = int(seconds * _FORGIVEN_BYTES_PER_SECOND)
        self.unread_bytes = max(0, self.unread_bytes + arrived_bytes - read_bytes - forgiven_bytes)
        is_flood = frames >= _FLOOD_FRAMES and seconds < 10 * _PAUSE_SECONDS
        self.weight = 1.0 + _FRAME_MEMORY_BYTES * frames / max(1, read_bytes) if is_flood else 1.0
        self.seen_bytes, self.seen_frames = self.seen_bytes + read_bytes, self.seen_frames + frames
        self.received_bytes, self.looked_at = self.received_bytes + arrived_bytes, now


class Backlog:
    """The unread bytes of one port."""

    def __init__(self, most_bytes: int, *, has_heartbeats: bool) -> None:
        self.most_bytes = most_bytes
        self.has_heartbeats = has_heartbeats
        self.inflows: dict[int, Inflow] = {}  # by descriptor
        self.behind: dict[int, Inflow] = {}  # those that had unread bytes at their last look
        self.ended: dict[int, Inflow] = {}  # those whose connection has ended, until the port is drained
        self.cuts: deque[int] = deque()  # the unread bytes of each connection that was cut, for the log

    def left_by_ended(self) -> int:
        return sum(each.left_bytes() for each in list(self.behind.values()) if not each.is_open)

    def is_crowded(self) -> bool:
        """Tells whether new connections have to wait: a client that was cut would fill the port again."""
        return self.left_by_ended() > self.most_bytes // 8

    def cut_largest(self) -> None:
        """Ended connections may leave as much again. More takes room from the others, but never all."""
        most_bytes = self.most_bytes
        room_bytes = min(most_bytes, max(2 * most_bytes - self.left_by_ended(), most_bytes // 8))
        sizes = sorted((each.left_bytes(), number) for number, each in self.behind.items() if each.is_open)
        total_bytes = sum(size_bytes for size_bytes, _ in sizes)
        while total_bytes > room_bytes:
            size_bytes, number = sizes.pop()
            total_bytes -= size_bytes
            self.behind[number].is_open = False
            if _identity(number) == self.behind[number].identity:
                self.cuts.append(size_bytes)
                sockets.cut(number)


class BacklogWatch:
    """The thread for all ports of a transport. The loop calls the public methods."""

    def __init__(self) -> None:
        if sys.platform != "linux":
            raise NotImplementedError("can_bound() tells that this system has no epoll")
        self._lock = threading.Lock()  # for the tables here and in the backlogs
        self._open: dict[int, Inflow] = {}
        self._stirred: set[int] = set()  # descriptors at which bytes arrived since their last look
        self._resting: set[int] = set()
        self._thread = threading.Thread(target=self._serve, name="backlog", daemon=True)
        try:
            with ExitStack() as undo:
                self._arrivals = undo.enter_context(select.epoll())
                self._memory = os.open(_MEMORY_FIGURES, os.O_RDONLY)
                undo.callback(os.close, self._memory)
                self._ending = os.eventfd(0)
                undo.callback(os.close, self._ending)
                self._arrivals.register(self._ending, select.EPOLLIN)
                self._close_all = undo.pop_all().close
        except OSError as error:
            raise LibraryCannotStart(error.strerror or str(error)) from error

    def begin(self, backlog: Backlog, number: int) -> None:
        """Watches a new connection, which cannot have sent a frame yet."""
        identity, now = _identity(number), time.monotonic()
        with self._lock:
            inflow = backlog.inflows.get(number) or backlog.inflows.setdefault(number, Inflow(backlog))
            inflow.is_open, inflow.identity, inflow.received_bytes = True, identity, 0
            inflow.looked_at = inflow.opened_at = now
            backlog.ended.pop(number, None)
            self._open[number] = inflow
        self._listen_to(number)
        if self._thread.ident is None:
            with suppress(RuntimeError):  # there are too many threads: the next connection tries again
                self._thread.start()

    def end(self, backlog: Backlog, number: int) -> None:
        with self._lock:
            if (inflow := backlog.inflows.get(number)) is not None:
                inflow.is_open, backlog.ended[number] = False, inflow
                if self._open.get(number) is inflow:
                    del self._open[number]

    def note_drained(self, backlog: Backlog) -> None:
        with self._lock:
            while backlog.ended:
                number, _ = backlog.ended.popitem()
                del backlog.inflows[number]
                backlog.behind.pop(number, None)

    def close(self) -> None:
        if sys.platform == "linux":
            os.eventfd_write(self._ending, 1)
        if self._thread.ident is not None:
            self._thread.join()
        self._close_all()

    def _listen_to(self, number: int) -> None:
        # libzmq mostly takes the bytes before the kernel reports them. It reports a writable socket anyway.
        if sys.platform == "linux":
            with suppress(OSError):  # the connection has ended
                self._arrivals.register(number, select.EPOLLIN | select.EPOLLOUT | select.EPOLLET)

    def _resident_bytes(self) -> int:
        return int(os.pread(self._memory, 128, 0).split()[1]) * mmap.PAGESIZE

    def _serve(self) -> None:
        """Runs in the thread."""
        least_bytes = self._resident_bytes()
        while True:
            arrivals = self._arrivals.poll(_REST_SECONDS if self._resting else None, 1 << 12)
            numbers = {number for number, _ in arrivals}
            if self._ending in numbers:
                return
            self._stirred |= numbers
            resident_bytes, now = self._resident_bytes(), time.monotonic()
            if resident_bytes >= least_bytes + _GROWTH_BYTES:
                least_bytes = resident_bytes
                self._stirred |= self._resting
                while self._resting:
                    if (number := self._resting.pop()) in self._open:
                        self._listen_to(number)
                self._look(now)
            else:
                least_bytes = min(least_bytes, resident_bytes)
                self._rest(numbers, now)
            if numbers:
                time.sleep(_PAUSE_SECONDS)

    def _rest(self, numbers: set[int], now: float) -> None:
        for number in numbers:
            inflow = self._open.get(number)
            if inflow and inflow.backlog.has_heartbeats and now > inflow.opened_at + _KEEN_SECONDS:
                self._resting.add(number)
                with suppress(OSError):
                    self._arrivals.unregister(number)

    def _look(self, now: float) -> None:
        backlogs = set()
        with self._lock:
            while self._stirred:
                if (inflow := self._open.get(number := self._stirred.pop())) is not None:
                    inflow.look(sockets.received_bytes(number), now)
                    backlogs.add(inflow.backlog)
                    inflow.backlog.behind[number] = inflow
            for backlog in backlogs:
                backlog.behind = {n: each for n, each in backlog.behind.items() if each.left_bytes()}
                backlog.cut_largest()


def _identity(number: int) -> int:
    try:
        return os.fstat(number).st_ino
    except OSError:
        return -1
