"""Bounds the bytes that a port has received and its owner has not read. Knows descriptors, not frames.

libzmq bounds a queue only in frames, holds a message of many parts whole, and aborts the process if a
connection with heartbeats breaks while its queue is full. So the queues have no limit, and a thread cuts the
connection that has most when a port holds too much. It takes a thread, because a turn may be long.

The kernel tells how much a connection has received, and the port counts what it has read. The thread sleeps
until bytes arrive, and asks the kernel only if the process has grown. All this needs Linux and TCP.

libzmq stops reading a connection that sends after another one has taken its routing id. It never reports the
end of that connection, and keeps its descriptor and its last frame. So the thread notes such ends, too.
"""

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
from actors.probes import MEMORY_FIGURES

_PAUSE_SECONDS: Final = 0.01  # between two looks
_GROWTH_BYTES: Final = 1 << 20
# Heartbeats of ZMTP are received and never read. They do not add up if they stay below this.
_FORGIVEN_BYTES_PER_SECOND: Final = 16 << 10
# Nodes send each other heartbeats all the time. Older connections of the peer port therefore do not wake the
# thread until the process grows, which it checks once in this time.
_REST_SECONDS: Final = 1.0
_KEEN_SECONDS: Final = 5.0
_HUNG_UP: Final[int] = getattr(select, "EPOLLRDHUP", 0)


class Inflow:
    """What came through one descriptor. The loop counts what it reads, and the thread does the rest."""

    __slots__ = (
        *("backlog", "held_bytes", "identity", "is_open", "looked_at", "opened_at", "read_bytes"),
        *("received_bytes", "seen_bytes", "unread_bytes"),
    )

    def __init__(self, backlog: Backlog) -> None:
        self.backlog = backlog
        self.read_bytes = 0
        self.seen_bytes = self.received_bytes = 0  # at the last look
        self.unread_bytes = 0  # likewise; with what former connections of this descriptor have left
        self.held_bytes = 0  # unread although the connection is over and the port was drained
        self.looked_at = self.opened_at = 0.0
        self.identity = 0  # of the socket; the descriptor may belong to another one before the loop knows
        self.is_open = False  # and not cut

    def left_bytes(self) -> int:
        return max(0, self.unread_bytes - (self.read_bytes - self.seen_bytes))

    def look(self, received_bytes: int, now: float) -> None:
        read_bytes = self.read_bytes - self.seen_bytes
        seconds, arrived_bytes = now - self.looked_at, max(0, received_bytes - self.received_bytes)
        forgiven_bytes = int(seconds * _FORGIVEN_BYTES_PER_SECOND)
        self.unread_bytes = max(0, self.unread_bytes + arrived_bytes - read_bytes - forgiven_bytes)
        self.seen_bytes += read_bytes
        self.received_bytes, self.looked_at = self.received_bytes + arrived_bytes, now


class Backlog:
    """The unread bytes of one port."""

    def __init__(self, most_bytes: int, *, has_heartbeats: bool) -> None:
        self.most_bytes = most_bytes
        self.has_heartbeats = has_heartbeats
        self.inflows: dict[int, Inflow] = {}  # by descriptor
        self.behind: dict[int, Inflow] = {}  # those that had unread bytes at their last look
        self.ended: dict[int, Inflow] = {}  # those whose connection has ended, until the port is drained
        self.gone: dict[int, float] = {}  # since when a connection is over, until libzmq reports that
        self.cuts: deque[int] = deque()  # the unread bytes of each connection that was cut, for the log

    def left_by_ended(self) -> int:
        return sum(each.left_bytes() for each in list(self.behind.values()) if not each.is_open)

    def is_crowded(self) -> bool:
        """Tells whether new connections have to wait: a client that was cut would fill the port again."""
        return self.left_by_ended() > self.most_bytes // 8

    def stuck(self, before: float) -> list[Inflow]:
        """Returns the connections that were over before this time, and that libzmq still holds."""
        return [self.inflows[number] for number, since in self.gone.copy().items() if since < before]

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
                self.gone.setdefault(number, time.monotonic())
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
                self._memory = os.open(MEMORY_FIGURES, os.O_RDONLY)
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
            inflow.is_open, inflow.identity = True, identity
            inflow.received_bytes = inflow.held_bytes = 0
            inflow.looked_at = inflow.opened_at = now
            backlog.ended.pop(number, None)
            backlog.gone.pop(number, None)
            self._open[number] = inflow
        self._listen_to(number)
        if self._thread.ident is None:
            with suppress(RuntimeError):  # there are too many threads: the next connection tries again
                self._thread.start()

    def end(self, backlog: Backlog, number: int) -> None:
        with self._lock:
            if (inflow := backlog.inflows.get(number)) is not None:
                inflow.is_open, backlog.ended[number] = False, inflow
                backlog.gone.pop(number, None)
                if self._open.get(number) is inflow:
                    del self._open[number]

    def note_drained(self, backlog: Backlog) -> None:
        with self._lock:
            while backlog.ended:
                number, _ = backlog.ended.popitem()
                del backlog.inflows[number]
                backlog.behind.pop(number, None)
            for number in backlog.behind.keys() & backlog.gone.keys():
                inflow = backlog.behind.pop(number)
                inflow.held_bytes += inflow.left_bytes()
                inflow.unread_bytes = 0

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
                self._arrivals.register(number, select.EPOLLIN | select.EPOLLOUT | select.EPOLLET | _HUNG_UP)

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
            for number, events in arrivals:
                if events & _HUNG_UP:
                    self._note_gone(number, now)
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

    def _note_gone(self, number: int, now: float) -> None:
        with self._lock:  # the descriptor may belong to a new connection by this time
            if (inflow := self._open.get(number)) is not None and sockets.has_ended(number):
                inflow.is_open = False
                inflow.backlog.gone.setdefault(number, now)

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
