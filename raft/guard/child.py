"""Reads a state in a forked child, which has a copy of it at no cost, while the parent goes on.

The child has only the thread that forked, so a lock of another thread can hang it. Both sides therefore have
a deadline. The child sends frames through a pipe: a kind, a length and the bytes.
"""

from __future__ import annotations

import fcntl
import gc
import os
import signal
import struct
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Final, NoReturn

from raft.core.errors import Unstorable

SILENCE_SECONDS: Final = 20  # a step takes a millisecond, but the machine may be busy or swap
PIPE_BYTES: Final = 1 << 20
_FRAME: Final = struct.Struct(">BQ")
_DATA, _END, _UNSTORABLE, _FAILED = range(4)


class ChildFailed(Exception):
    """The state may be in order: only the child could not read it."""


class Forks:
    """Starts children, and collects those that have ended. Owned by one applier."""

    def __init__(self, now: Callable[[], float]) -> None:
        self.now = now
        self.ended: list[int] = []

    def run(self, pieces: Iterator[bytes]) -> Child:
        """Returns the rest of `pieces`, as a child computes them. Raises ChildFailed."""
        try:
            return Child(pieces, self)
        except OSError as error:
            raise ChildFailed(f"it could not be started: {error}") from None

    def collect(self, *, waits: bool = False) -> None:
        """A child takes a while to give its memory back, so the loop does not wait for that."""
        for pid in list(self.ended):
            with suppress(ChildProcessError):  # the program has collected it
                if not os.waitpid(pid, 0 if waits else os.WNOHANG)[0]:
                    continue
            self.ended.remove(pid)


class Child:
    """An iterator that never waits: an empty piece says that nothing has come. Dropping it ends the child."""

    _pipe = -1

    def __init__(self, pieces: Iterator[bytes], forks: Forks) -> None:
        self._forks, self._parent = forks, os.getpid()
        self._buffer = bytearray()
        self._heard_at = forks.now()
        reading, writing = os.pipe()
        try:
            with suppress(AttributeError, OSError):  # only Linux can widen a pipe
                fcntl.fcntl(writing, fcntl.F_SETPIPE_SZ, PIPE_BYTES)
            os.set_blocking(reading, False)
            self._pid = os.fork()
            if not self._pid:
                _serve(pieces, writing)
        except BaseException:
            os.close(reading)
            raise
        finally:
            os.close(writing)
        self._pipe = reading

    def __iter__(self) -> Child:
        return self

    def __next__(self) -> bytes:
        """Raises Unstorable or ChildFailed."""
        while self._pipe >= 0:
            if (frame := self._take_frame()) is None:
                if not self._read():
                    return b""
            elif frame[0] == _DATA:
                if frame[1]:
                    return frame[1]
            else:
                self._close(is_running=False)
                if frame[0] != _END:
                    raise (Unstorable if frame[0] == _UNSTORABLE else ChildFailed)(frame[1].decode())
        raise StopIteration

    def _take_frame(self) -> tuple[int, bytes] | None:
        if len(self._buffer) < _FRAME.size:
            return None
        kind, length = _FRAME.unpack_from(self._buffer)
        if len(self._buffer) < (end := _FRAME.size + length):
            return None
        data = bytes(self._buffer[_FRAME.size : end])
        del self._buffer[:end]
        return kind, data

    def _read(self) -> bool:
        try:
            data = os.read(self._pipe, PIPE_BYTES)
        except BlockingIOError:
            if self._forks.now() - self._heard_at < SILENCE_SECONDS:
                return False
            self._close(is_running=True)
            raise ChildFailed(f"it was silent for {SILENCE_SECONDS} s") from None
        if not data:
            self._close(is_running=False)
            raise ChildFailed("it ended early, perhaps for want of memory")
        self._buffer += data
        self._heard_at = self._forks.now()
        return True

    def _close(self, *, is_running: bool) -> None:
        pipe, self._pipe = self._pipe, -1
        if pipe < 0 or os.getpid() != self._parent:
            return
        os.close(pipe)
        with suppress(ChildProcessError, ProcessLookupError):  # then its id may be another process's
            if is_running and os.waitpid(self._pid, os.WNOHANG)[0]:
                return
            if is_running:
                os.kill(self._pid, signal.SIGKILL)
            self._forks.ended.append(self._pid)

    def __del__(self) -> None:
        self._close(is_running=True)


def _serve(pieces: Iterator[bytes], pipe: int) -> NoReturn:
    """Never returns into the program, and runs none of its handlers or finalizers."""

    def send(kind: int, data: bytes) -> None:
        signal.alarm(0)  # the parent sets the pace, and its end breaks the pipe
        rest = memoryview(_FRAME.pack(kind, len(data)) + data)
        while rest:
            rest = rest[os.write(pipe, rest) :]
        signal.alarm(2 * SILENCE_SECONDS)

    try:
        gc.disable()  # it would touch, and so copy, every object
        signal.set_wakeup_fd(-1)
        for number in signal.valid_signals():
            if number == signal.SIGALRM or callable(signal.getsignal(number)):
                signal.signal(number, signal.SIG_DFL)
        os.closerange(0, pipe)  # or the program's connections would outlive their close()
        os.closerange(pipe + 1, os.sysconf("SC_OPEN_MAX"))
        send(_DATA, b"")
        for piece in pieces:
            send(_DATA, piece)
        send(_END, b"")
    except BaseException as error:
        kind, text = (_UNSTORABLE, str(error)) if isinstance(error, Unstorable) else (_FAILED, repr(error))
        send(kind, text.encode(errors="backslashreplace"))
    finally:
        os._exit(0)
