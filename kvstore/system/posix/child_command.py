"""Runs the command of `assent run` in a process group, and ends it with all its descendants.

May know: processes and signals. `lock_guard` ends a command together with a lock.
"""

import os
import signal
import subprocess
import sys
import termios
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any

import click

from kvstore.system.command_unusable import CommandUnusable
lazy from kvstore.system.lease_clock import lease_now
lazy from kvstore.system.posix.descendants import (
    Tie,
    collect_orphans,
    has_living,
    is_alive,
    outside_group,
    parent_and_group,
    signal_all,
    signal_kept,
)

_SEARCH_SECONDS = 0.5  # for descendants, before a signal: nobody adopts them once their parent has ended
_LOOK_SECONDS = 0.05  # between two looks at a group that is ending
_ENDING = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
_PASSED_ON = (signal.SIGQUIT, signal.SIGUSR1, signal.SIGUSR2)


def signal_group(group: int, number: int) -> None:
    """Signals a process group, unless all its processes have ended."""
    try:
        os.killpg(group, number)
    except ProcessLookupError:
        pass
    except PermissionError:
        if sys.platform != "darwin":  # which says so until the ended processes are collected
            raise


class ChildCommand:
    """Runs a command in a process group of its own. Leaving the `with` block ends the whole group."""

    process: subprocess.Popen[bytes]

    def __init__(
        self,
        command: tuple[str, ...],
        environment: Mapping[bytes, bytes],
        *,
        grace_seconds: float,
        is_command_only: bool = False,
    ) -> None:
        self._is_command_only = is_command_only  # if so, its children get no signal while it runs
        self._command = command
        self._environment = environment
        self._grace_seconds = grace_seconds

    def __enter__(self) -> ChildCommand:

        self._tie = Tie()
        # A signal that ends this process while the command starts would leave that without an owner.
        early: list[int] = []
        handlers = {number: signal.getsignal(number) for number in (*_ENDING, *_PASSED_ON)}
        for number, handler in handlers.items():
            if handler is not signal.SIG_IGN:
                signal.signal(number, lambda number, frame: early.append(number))
        try:
            self.process = subprocess.Popen(
                self._command,
                env=self._environment,
                process_group=0,
                preexec_fn=self._tie.take_own_group,
                close_fds=False,  # passes on the inherited ones: this process's own are not inheritable
            )
            self._loan = TerminalLoan(self.process.pid, self._command[0], self._signal)
            pass_on = self.process.send_signal if self._is_command_only else self._signal
            for number in _PASSED_ON:
                if handlers[number] is not signal.SIG_IGN:
                    handlers[number] = lambda number, frame: pass_on(number)
        except OSError as error:
            self._tie.cut()
            raise CommandUnusable(self._command[0], error.strerror or str(error)) from None
        finally:
            for number, handler in handlers.items():
                signal.signal(number, handler)
        try:
            for caught in early:
                signal.raise_signal(caught)
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, kind: type[BaseException] | None = None, *_: object) -> None:
        """Asks the group to end, and kills what is left of it after the grace period.

        So it does with descendants outside the group, as under `timeout`, unless the command has ended.
        """
        leader, found = self.process.pid, {}
        if was_running := self.process.poll() is None:
            until = lease_now() + _SEARCH_SECONDS
            number = 0 if self._is_command_only else signal.SIGTERM  # 0 only finds the descendants
            found = signal_all(leader, number, head_start_seconds=_SEARCH_SECONDS, until=until)
            if self._is_command_only:
                self.process.terminate()
        else:
            self._signal(signal.SIGTERM)
        outside = outside_group(leader, found)
        kill_at = lease_now() + self._grace_seconds

        def wait() -> None:
            with suppress(subprocess.TimeoutExpired):
                self.process.wait(max(0.0, kill_at - lease_now()))
                if self._is_command_only and was_running:  # now for what it has left behind
                    self._signal(signal.SIGTERM)
                    signal_kept(outside, signal.SIGTERM)
            while lease_now() < kill_at and (any(map(is_alive, outside)) or has_living(leader)):
                time.sleep(_LOOK_SECONDS)

        try:
            wait()
        except SystemExit, KeyboardInterrupt:
            if kind is not KeyboardInterrupt:  # only a second Ctrl-C skips the grace
                wait()
            raise
        finally:
            self._signal(signal.SIGKILL)
            signal_kept(outside, signal.SIGKILL)
            self._tie.cut()
            was_killed = self.process.wait() < 0 or was_running
            self._loan.take_back(*found.values(), restores_modes=was_killed)

    def exit_code(self) -> int | None:
        """Returns the exit code as a shell shows it, or None while the command runs."""
        code = self.process.poll()
        if code is None:
            self._loan.attend(self._stopped_by())
        collect_orphans(self.process.pid)
        return code if code is None or code >= 0 else 128 - code

    def _stopped_by(self) -> int:
        """Returns the signal that has stopped the command since the last call, or 0."""
        with suppress(ChildProcessError):
            changed, status = os.waitpid(self.process.pid, os.WNOHANG | os.WUNTRACED)
            if changed and os.WIFSTOPPED(status):
                return os.WSTOPSIG(status)
            if changed:  # it has ended just now
                self.process.returncode = os.waitstatus_to_exitcode(status)
        return 0

    def _signal(self, number: int) -> None:
        signal_group(self.process.pid, number)


# -- the terminal ----------------------------------------------------------------------------------------
#
# Lends the terminal to the command of `assent run`, once the kernel has stopped it for using that.
#
# Knows signals and the terminal. A command that never uses the terminal never gets it, so Ctrl-C reaches
# `assent run`, and a pager behind a pipe keeps its keys.


_WANTS = (signal.SIGTTIN, signal.SIGTTOU)  # these stop a group that uses a terminal which it does not have


class TerminalLoan:
    """Owned by the ChildCommand whose process group may borrow the terminal."""

    def __init__(self, group: int, command: str, signal_group: Callable[[int], None]) -> None:
        self._group, self._command, self._signal_group = group, command, signal_group
        self._terminal = -1  # open while it is lent
        self._modes: list[Any] = []  # before the first loan
        self._handlers: dict[int, Any] = {}  # before this loan
        self._waits = False  # the command is stopped until this process is in the foreground

    def attend(self, stopped_by: int) -> None:
        """Takes the signal that has stopped the command since the last call, or 0."""
        if stopped_by == signal.SIGTSTP and self.take_back():
            os.killpg(0, signal.SIGTSTP)  # so that the shell sees a stopped job; `fg` continues here
            self._lend()
            self._signal_group(signal.SIGCONT)
        elif stopped_by in _WANTS or self._waits:
            is_lent = self._lend()
            if not is_lent and _is_below_foreground_lock():
                os.killpg(0, signal.SIGTTIN)  # `assent lock` then lends the terminal to this group
                is_lent = self._lend()
            if is_lent:
                self._signal_group(signal.SIGCONT)
            elif stopped_by:  # to stop this group, too, would also stop a `timeout` around it
                with suppress(OSError):
                    click.echo(f"assent: {self._command} waits for the terminal: use `fg`", err=True)
            self._waits = not is_lent

    def take_back(self, *others: int, restores_modes: bool = False) -> bool:
        """Ends the loan. Returns False unless the command's group, or one of `others`, had the terminal.

        `restores_modes` is for a command that was killed, perhaps with the echo turned off.
        """
        terminal, self._terminal = self._terminal, -1
        if terminal < 0:
            return False
        signal.signal(signal.SIGTTOU, signal.SIG_IGN)  # it would stop a process that takes the terminal
        try:
            if has_it := os.tcgetpgrp(terminal) in (self._group, *others):
                os.tcsetpgrp(terminal, os.getpgrp())
                if restores_modes:
                    termios.tcsetattr(terminal, termios.TCSANOW, self._modes)
            return has_it
        except OSError, termios.error:
            return False  # the terminal has hung up
        finally:
            os.close(terminal)
            for number, handler in self._handlers.items():
                signal.signal(number, handler)

    def _lend(self) -> bool:
        """Returns False unless this process is in the foreground of a terminal."""
        self.take_back()
        with suppress(OSError, termios.error), open("/dev/tty", "rb", buffering=0) as terminal:
            if os.tcgetpgrp(terminal.fileno()) == os.getpgrp():
                self._modes = self._modes or termios.tcgetattr(terminal)
                self._handlers = {number: signal.signal(number, self._share) for number in _WANTS}
                self._terminal = os.dup(terminal.fileno())
                os.tcsetpgrp(self._terminal, self._group)
                return True
        return False

    def _share(self, *_: object) -> None:
        """Another process of this job, such as a pager, was stopped because it needs the terminal."""
        if self.take_back():
            os.killpg(0, signal.SIGCONT)


def _is_below_foreground_lock() -> bool:
    """A lock in the background would stop its whole job, and with it a `timeout` that is meant to end it."""
    if "ASSENT_LOCK_KEY" not in os.environ or "ASSENT_JOB" in os.environ:
        return False  # `assent cron` sets the lock's variable, too, but lends no terminal
    if os.getppid() != os.getpgrp():  # the lock's guard leads this group, and sees only its own child stop
        return False

    with suppress(OSError), open("/dev/tty", "rb", buffering=0) as terminal:
        guard = parent_and_group(os.getppid())
        return guard is not None and os.tcgetpgrp(terminal.fileno()) == os.getpgid(guard[0])
    return False
