"""Runs several processes that do the same work, and replaces those that end.

Knows processes and signals, but not what they do. The first process only watches over the others. None of
them outlives it: each holds the reading end of a pipe, which closes when the first process ends.
"""

import logging
import os
import select
import signal
from collections.abc import Callable, Collection
from contextlib import suppress
from time import monotonic
from typing import Final

log = logging.getLogger("assent.etcd")

AGAIN_SECONDS: Final = 1.0  # before a process that has ended is replaced

# Takes the number of the process, and a descriptor that becomes readable when the process has to end.
Work = Callable[[int, int], None]


class Processes:
    """Owned by the first process, which has one thread and no event loop."""

    def __init__(
        self, count: int, work: Work, lifeline: int | None, ending_signals: Collection[signal.Signals]
    ) -> None:
        """The first process ends as if it had got one of these signals when `lifeline` becomes readable."""
        self._work = work
        self._ending_signals = ending_signals
        self._pids: dict[int, int] = {}  # numbers by process id
        self._missing: dict[int, float] = {}  # the numbers without a process, and when to start one
        self._waited_for = [] if lifeline is None else [lifeline]
        self._is_stopping = False
        self._ends, self._held_open = os.pipe()
        self._signals, self._signalled = os.pipe()
        os.set_blocking(self._signalled, False)
        for number in range(count):
            self._start(number)

    def run(self) -> None:
        """Returns when all processes have ended after a signal."""
        signal.set_wakeup_fd(self._signalled)
        for each in (*self._ending_signals, signal.SIGCHLD):
            signal.signal(each, lambda *_: None)  # the number arrives at the pipe
        self._reap()  # processes that ended before the handlers were set
        while self._pids or self._missing:
            seconds = max(min(self._missing.values()) - monotonic(), 0.0) if self._missing else None
            ready, _, _ = select.select([self._signals, *self._waited_for], [], [], seconds)
            came = os.read(self._signals, 64) if self._signals in ready else b""
            if set(ready) - {self._signals} or set(came) & set(self._ending_signals):
                self._stop()
            self._reap()
            for number in [number for number, at in self._missing.items() if at <= monotonic()]:
                del self._missing[number]
                self._start(number)

    def _stop(self) -> None:
        self._is_stopping = True
        self._waited_for.clear()
        self._missing.clear()
        for pid in self._pids:
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGTERM)

    def _reap(self) -> None:
        for pid, number in list(self._pids.items()):
            ended, status = os.waitpid(pid, os.WNOHANG)
            if not ended:
                continue
            del self._pids[pid]
            if not self._is_stopping:
                code = os.waitstatus_to_exitcode(status)
                log.error("event=process_ended pid=%d code=%d another one takes its place", pid, code)
                self._missing[number] = monotonic() + AGAIN_SECONDS

    def _start(self, number: int) -> None:
        try:
            pid = os.fork()
        except OSError as error:  # a limit of processes or memory, which is no reason to end the others
            log.error("event=process_not_started reason=%r it is tried again", error.strerror)
            self._missing[number] = monotonic() + AGAIN_SECONDS
            return
        if pid:
            self._pids[pid] = number
            return
        code = 1
        try:
            signal.set_wakeup_fd(-1)
            for each in (*self._ending_signals, signal.SIGCHLD):
                signal.signal(each, signal.SIG_DFL)
            for descriptor in (self._held_open, self._signals, self._signalled):
                os.close(descriptor)
            self._work(number, self._ends)
            code = 0
        except BaseException:
            log.exception("process=%d ended", number)
        finally:
            os._exit(code)  # never return into the code above
