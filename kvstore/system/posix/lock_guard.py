"""Runs a command while a claim is held, and ends it before another client may hold the claim.

May know: processes, signals, the terminal, and a claim as its holder sees it. A second process, the guard,
starts the command (`guard_process.py`). The holder regularly tells it until when the claim is certainly held.
So the command and all its descendants end with the claim, even if the holder is stopped or killed.
"""

import os
import select
import signal
import warnings
from collections.abc import Callable, Mapping
from contextlib import suppress
from types import FrameType
from typing import Final

from kvstore.system.command_unusable import CommandUnusable
from kvstore.system.lease_clock import lease_now
from kvstore.system.posix.child_command import signal_group
from kvstore.system.posix.descendants import collect_orphans, has_members, signal_all, signal_each
from kvstore.system.posix.guard_process import (
    CHANGED,
    FAILED,
    FORKED,
    GRACE_SECONDS,
    LEFT,
    OVER,
    PASSED_ON,
    REPORT,
    SPARE_SECONDS,
    UNTIL,
    readable_signals,
    run_guard,
)

PARTS: Final = 20  # how many updates the guard gets within the claim's remaining time
LONGEST_PAUSE_SECONDS: Final = 0.25  # between two of them, so that a claim that is taken away ends soon
SHUTDOWN_SECONDS: Final = 10.0  # for descendants after SIGTERM, as under `assent run`
# These also go to descendants in groups of their own. The others are for the command's own use.
ENDING: Final = (signal.SIGHUP, signal.SIGINT, signal.SIGQUIT, signal.SIGTERM)

Remaining = Callable[[], float]
"""Returns the seconds for which the claim is certainly held."""


class Guard:
    """The holder's side of the guard of one command. Any thread may run it, beside other commands."""

    def __init__(self, *, is_command_only: bool = False) -> None:
        self._is_command_only = is_command_only  # if so, only Ctrl-C and Ctrl-Z go to its children
        self._told, self._writer = os.pipe()
        self._reports = -1
        self._group = 0  # the guard's process id
        self._child = 0  # the command's, while it runs. Until then the group's number is not free for others
        self._forked = 0  # the same, known before it begins
        self._early: list[int] = []  # signals that came before the command began
        self._passed: set[int] = set()

    def end(self) -> None:
        """Ends the command now, because the claim is lost. May be called from any thread."""
        self._tell(0.0)

    def pass_on(self, number: int, frame: FrameType | None = None) -> None:
        """Sends a signal to the command, as soon as it runs."""
        self._early.append(number)
        self._pass_early()

    def _pass_early(self) -> None:
        with suppress(IndexError):
            while self._child:
                self._signal(self._early.pop(0))

    def _signal(self, number: int) -> None:
        self._passed.add(number)
        if self._is_command_only and number not in (signal.SIGINT, signal.SIGTSTP):
            signal_each([self._child], number)
        elif number in ENDING:
            signal_all(self._group, number)
        else:
            signal_each([-self._group], number)

    def run(
        self, remaining: Remaining, command: tuple[str, ...], environment: Mapping[bytes, bytes]
    ) -> int | None:
        """Returns the command's exit code as a shell shows it, or None if it was ended with the claim.

        The command has no standard input. Raises CommandUnusable.
        """
        try:
            return self._carry_out(remaining, command, environment, is_detached=True)
        finally:
            for descriptor in (self._told, self._writer, self._reports):
                if descriptor >= 0:
                    os.close(descriptor)

    def _carry_out(
        self,
        remaining: Remaining,
        command: tuple[str, ...],
        environment: Mapping[bytes, bytes],
        *,
        is_detached: bool,
    ) -> int | None:
        if (seconds := remaining()) <= GRACE_SECONDS + SPARE_SECONDS:
            return None  # the guard would end it at once, and yet too late
        self._tell(lease_now() + seconds)
        self._reports, reporter = os.pipe()
        # The guard takes no lock. As an error, the warning would come after the fork.
        warnings.filterwarnings("ignore", "This process .* is multi-threaded", DeprecationWarning, __name__)
        self._group = os.fork()
        if not self._group:
            run_guard(self._told, reporter, command, environment, is_detached=is_detached)
        os.close(reporter)
        told, self._told = self._told, -1
        os.close(told)
        try:
            kind, number = self._next_report()
            if kind == FORKED:
                self._forked = number
                kind, number = self._next_report()
            if kind == FAILED:
                raise CommandUnusable(command[0], os.strerror(number))
            self._child = number
            self._pass_early()
            code = self._wait(remaining, min(seconds / PARTS, LONGEST_PAUSE_SECONDS))
            if code is not None and signal.SIGTERM in self._passed and not self._is_command_only:
                self._await_descendants(remaining)
            return self._finish(code)
        finally:
            self._child = 0
            self._tell(0.0)  # after an exception, the guard is still there
            with suppress(ChildProcessError):  # a container's first process collects all its children
                os.waitpid(self._group, 0)

    def _tell(self, until: float) -> None:
        with suppress(BrokenPipeError):  # the other pipe tells of the guard's end
            os.write(self._writer, UNTIL.pack(until))

    def _next_report(self) -> tuple[int | None, int]:
        """The kind is None when the guard has ended."""
        word = os.read(self._reports, REPORT.size)
        return REPORT.unpack(word) if word else (None, 0)

    def _wait(self, remaining: Remaining, pause_seconds: float) -> int | None:
        while True:
            if self._has_report(pause_seconds):
                kind, status = self._next_report()
                if kind != CHANGED:
                    return None
                if not os.WIFSTOPPED(status):
                    code = os.waitstatus_to_exitcode(status)
                    return code if code >= 0 else 128 - code
                self._stopped(os.WSTOPSIG(status))
            signal_each([self._group], signal.SIGCONT)  # SIGSTOP for the command's group stops the guard, too
            seconds = remaining()
            self._tell(seconds and lease_now() + seconds)

    def _await_descendants(self, remaining: Remaining) -> None:
        """A script ends at SIGTERM, while its server still saves its work. The claim is kept for that."""
        until = lease_now() + SHUTDOWN_SECONDS
        while lease_now() < until and (seconds := remaining()) and signal_all(self._group, 0):
            self._tell(lease_now() + seconds)
            if self._has_report(min(seconds / PARTS, LONGEST_PAUSE_SECONDS)):
                return  # the guard has ended

    def _has_report(self, seconds: float) -> bool:
        return bool(select.select([self._reports], [], [], seconds)[0])

    def _stopped(self, number: int) -> None:
        """The command was stopped by this signal."""

    def _finish(self, code: int | None) -> int | None:
        if code is None:  # the guard may have been killed, and the command must not run without one
            # A stopped parent still leads the search to its children, and a killed one does not.
            found = signal_all(self._group, signal.SIGSTOP, self._forked)
            signal_each([-self._group, *found], signal.SIGKILL)
            return None
        if self._was_told_to_end(code):
            self._tell(0.0)
            self._next_report()
            return code
        self._tell(OVER)
        return code if self._next_report()[0] == LEFT else None

    def _was_told_to_end(self, code: int) -> bool:
        """Many programs reload at SIGHUP, and end by themselves much later."""
        return not self._passed.isdisjoint(ENDING if code else (signal.SIGINT, signal.SIGTERM))


class ForegroundGuard(Guard):
    """The guard of the one command of the main thread, which has its input, its terminal and its signals."""

    _has_lent_terminal = False

    def run(
        self, remaining: Remaining, command: tuple[str, ...], environment: Mapping[bytes, bytes]
    ) -> int | None:
        for number in PASSED_ON:
            if signal.getsignal(number) is not signal.SIG_IGN:  # which nohup sets
                signal.signal(number, self.pass_on)
        self._signals = readable_signals()
        return self._carry_out(remaining, command, environment, is_detached=False)

    def _has_report(self, seconds: float) -> bool:
        readable, _, _ = select.select([self._reports, self._signals], [], [], seconds)
        if self._signals in readable:
            os.read(self._signals, select.PIPE_BUF)
            collect_orphans()
        return self._reports in readable

    def _stopped(self, number: int) -> None:
        """The command was stopped by Ctrl-Z, or because it uses the terminal outside the foreground group."""
        if number == signal.SIGSTOP:
            return  # the process that sent SIGSTOP also sends SIGCONT
        wants_terminal = number in (signal.SIGTTIN, signal.SIGTTOU)
        self._has_lent_terminal = wants_terminal and _move_terminal(os.getpgrp(), self._group)
        if not self._has_lent_terminal:
            _stop_own_group(number)  # so that the shell sees a stopped job; `fg` continues here
        signal_group(self._group, signal.SIGCONT)

    def _finish(self, code: int | None) -> int | None:
        if _move_terminal(self._group, os.getpgrp()) and code in (128 + signal.SIGINT, 128 + signal.SIGQUIT):
            self._passed.add(signal.SIGINT)  # the terminal has sent it to the command's group alone
        code = super()._finish(code)
        if self._has_lent_terminal:  # a shell that is killed leaves it with a group of its own
            _move_terminal(None, os.getpgrp())
        return code


def _stop_own_group(number: int) -> None:
    """Below another `assent lock`, that one has to see the signal, since it takes no notice of SIGSTOP."""
    if "ASSENT_LOCK_KEY" not in os.environ:
        os.killpg(0, signal.SIGSTOP)
        return
    handler = signal.signal(number, signal.SIG_DFL)
    os.killpg(0, number)
    signal.signal(number, handler)


def _move_terminal(owner: int | None, successor: int) -> bool:
    """Gives the terminal from one process group to another. False if the owner does not have it.

    The owner None is any group in which nothing lives.
    """
    try:
        terminal = os.open("/dev/tty", os.O_RDWR)
    except OSError:
        return False  # there is no terminal
    try:
        present = os.tcgetpgrp(terminal)
        if present != owner and (owner is not None or has_members(present)):
            return False
        # This signal would stop a background process that takes the terminal.
        signal.signal(signal.SIGTTOU, signal.SIG_IGN)
        os.tcsetpgrp(terminal, successor)
        return True
    finally:
        os.close(terminal)
