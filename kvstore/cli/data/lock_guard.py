"""Runs a command while a lock is held, and ends it before another client may hold the lock.

May know: processes, signals, the terminal, and a lock as its holder sees it. Rules: the command is in a
process group of its own, which a second process leads, the guard. The holder regularly tells the guard
until when the lock is certainly held, and the guard ends the group in time. So the command and its children
end with the lock, even if the holder is stopped or killed.
"""

from __future__ import annotations

import os
import select
import signal
import struct
import subprocess
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from types import FrameType
from typing import TYPE_CHECKING, Final

from kvstore.cli.data.child import CommandUnusable
from kvstore.client_lease_clock import LOOK_SECONDS, lease_now

if TYPE_CHECKING:
    from kvstore.client import Lock

GRACE_SECONDS: Final = 0.5  # from SIGTERM to SIGKILL
SPARE_SECONDS: Final = 0.2  # from SIGKILL to the moment when another client may hold the lock
PARTS: Final = 20  # how many updates the guard gets within the lock's remaining time
PASSED_ON: Final = (
    signal.SIGHUP,
    signal.SIGINT,
    signal.SIGQUIT,
    signal.SIGTERM,
    signal.SIGTSTP,
    signal.SIGUSR1,
    signal.SIGUSR2,
)
_UNTIL: Final = struct.Struct("d")  # a time on the lease clock, which all processes share
_ENDED: Final = float("inf")  # sent instead of a time when there is nothing left to guard


class Guard:
    """Leads the process group of one command. Make it while the process has one thread, because it forks."""

    def __init__(self) -> None:
        reader, self._writer = os.pipe()
        self._group = os.fork()
        if not self._group:
            try:
                os.close(self._writer)
                self._prepare(reader)
                _stand_guard(reader)
            finally:
                os._exit(1)
        os.close(reader)
        os.setpgid(self._group, self._group)

    def _prepare(self, reader: int) -> None:
        """Runs in the guard's process, before it stands guard."""

    def end(self) -> None:
        """Ends the command now, because the lock is lost. May be called from any thread."""
        self._tell(0.0)

    def run(self, lock: Lock, command: tuple[str, ...], environment: Mapping[bytes, bytes]) -> int | None:
        """Returns the command's exit code as a shell shows it, or None if the lock was lost and it was ended.

        Passes on signals to the command meanwhile. Raises CommandUnusable.
        """
        seconds = lock.remaining()
        if not (seconds and self._tell(lease_now() + seconds)):
            self._tell(_ENDED)
            return None  # the lock was lost before the command began, or the guard is dead
        early: list[int] = []
        _handle_signals(lambda number, frame: early.append(number))
        signals = _readable_signals()
        try:
            process_id = os.posix_spawnp(
                command[0],
                command,
                environment,
                setpgroup=self._group,
                setsigdef=[signal.SIGPIPE, signal.SIGXFSZ],  # which Python ignores
            )
        except OSError as error:
            self._tell(_ENDED)
            raise CommandUnusable(command[0], error.strerror or str(error)) from None
        _handle_signals(self._pass_on)
        for number in early:
            self._pass_on(number)
        code = self._wait_for(process_id, lock, signals)
        _move_terminal(self._group, os.getpgrp())
        self._tell(_ENDED)
        _, was_ended = os.waitpid(self._group, 0)
        return None if was_ended else code

    def _tell(self, until: float) -> bool:
        """Tells the guard until when the lock is held. False if the guard is dead."""
        try:
            os.write(self._writer, _UNTIL.pack(until))
        except BrokenPipeError:
            return False
        return True

    def _pass_on(self, number: int, frame: FrameType | None = None) -> None:
        with suppress(ProcessLookupError):
            os.killpg(self._group, number)

    def _wait_for(self, process_id: int, lock: Lock, signals: int) -> int:
        seconds = lock.remaining() / PARTS
        while True:
            changed, status = os.waitpid(process_id, os.WNOHANG | os.WUNTRACED)
            if not changed:
                if select.select([signals], [], [], seconds)[0]:
                    os.read(signals, select.PIPE_BUF)
                if not self._tell(lease_now() + lock.remaining()):
                    self._pass_on(signal.SIGKILL)  # the command must not run without a guard
            elif os.WIFSTOPPED(status):
                self._stopped(os.WSTOPSIG(status))
            else:
                code = os.waitstatus_to_exitcode(status)
                return code if code >= 0 else 128 - code

    def _stopped(self, number: int) -> None:
        """The command was stopped by Ctrl-Z, or because it uses the terminal outside the foreground group."""
        if number == signal.SIGSTOP:
            return  # the process that sent SIGSTOP also sends SIGCONT
        wants_terminal = number in (signal.SIGTTIN, signal.SIGTTOU)
        if not (wants_terminal and _move_terminal(os.getpgrp(), self._group)):
            os.killpg(0, signal.SIGSTOP)  # so that the shell sees a stopped job; `fg` continues here
        os.killpg(self._group, signal.SIGCONT)


class BackgroundGuard(Guard):
    """The guard of a command that any thread runs, without the terminal and beside other commands.

    It may be made while there are threads: the guard's process takes no lock, and uses only its pipe.
    """

    _is_running = False  # the command has begun, and the number of its group is not free for others yet

    def _prepare(self, reader: int) -> None:
        # The guard must not keep connections open, nor the pipes whose ends tell other guards of a death.
        os.closerange(3, reader)
        os.closerange(reader + 1, os.sysconf("SC_OPEN_MAX"))

    def pass_on(self, number: int) -> None:
        if self._is_running:
            self._pass_on(number)

    def carry_out(
        self,
        remaining: Callable[[], float],
        command: tuple[str, ...],
        environment: Mapping[bytes, bytes],
        ending_signal: Callable[[], int],
    ) -> int | None:
        """As Guard.run(), for a claim that lasts `remaining()` seconds.

        `ending_signal()` is the signal that ends this process, or 0. If the command fails after that signal,
        its children are ended, too, and the result is None."""
        code = None
        try:
            if (seconds := remaining()) and self._tell(lease_now() + seconds):
                process = subprocess.Popen(
                    command, env=environment, stdin=subprocess.DEVNULL, process_group=self._group
                )
                self._is_running = True
                if number := ending_signal():
                    self._pass_on(number)
                while code is None:
                    with suppress(subprocess.TimeoutExpired):
                        code = process.wait(min(seconds / PARTS, LOOK_SECONDS))
                    if code is None and not self._tell(lease_now() + remaining()):
                        self._pass_on(signal.SIGKILL)  # the command must not run without a guard
        except OSError as error:
            raise CommandUnusable(command[0], error.strerror or str(error)) from None
        finally:
            self._is_running = False
            self._tell(0.0 if code and ending_signal() else _ENDED)
            os.close(self._writer)
            _, was_ended = os.waitpid(self._group, 0)
        return None if was_ended or code is None else code if code >= 0 else 128 - code


def _handle_signals(handler: Callable[[int, FrameType | None], None]) -> None:
    for number in PASSED_ON:
        if signal.getsignal(number) is not signal.SIG_IGN:  # which nohup sets
            signal.signal(number, handler)


def _readable_signals() -> int:
    """Returns a descriptor that becomes readable when a signal comes or a child changes its state.

    Without it, a signal that comes right before a waiting call, or to another thread, would not end the call.
    """
    reader, writer = os.pipe()
    os.set_blocking(writer, False)
    signal.set_wakeup_fd(writer, warn_on_full_buffer=False)
    signal.signal(signal.SIGCHLD, lambda number, frame: None)
    return reader


def _move_terminal(owner: int, heir: int) -> bool:
    """Gives the terminal from one process group to another. False if the owner does not have it."""
    try:
        terminal = os.open("/dev/tty", os.O_RDWR)
    except OSError:
        return False  # there is no terminal
    try:
        if os.tcgetpgrp(terminal) != owner:
            return False
        # This signal would stop a background process that takes the terminal.
        signal.signal(signal.SIGTTOU, signal.SIG_IGN)
        os.tcsetpgrp(terminal, heir)
        return True
    finally:
        os.close(terminal)


def _stand_guard(told: int) -> None:
    """Runs in the guard's process until the command has ended, or must be ended along with the guard."""
    for number in PASSED_ON:
        signal.signal(number, signal.SIG_IGN)
    until = _ENDED  # nothing runs yet
    while True:
        seconds = until - GRACE_SECONDS - SPARE_SECONDS - lease_now()
        pause_seconds = None if until == _ENDED else min(max(0.0, seconds), LOOK_SECONDS)
        readable, _, _ = select.select([told], [], [], pause_seconds)
        word = os.read(told, _UNTIL.size) if readable else b""
        if word:
            [until] = _UNTIL.unpack(word)
        if until == _ENDED:
            os._exit(0)
        if not word and (readable or seconds <= LOOK_SECONDS):
            break  # the holder is dead, or the time is over
    os.killpg(0, signal.SIGTERM)
    time.sleep(GRACE_SECONDS)
    os.killpg(0, signal.SIGKILL)
