"""Lends the terminal to the command of `assent run`, once the kernel has stopped it for using that.

Knows signals and the terminal. A command that never uses the terminal never gets it, so Ctrl-C reaches
`assent run`, and a pager behind a pipe keeps its keys.
"""

import os
import signal
import termios
from collections.abc import Callable
from contextlib import suppress
from typing import Any

import click

lazy from kvstore.system.posix.descendants import parent_and_group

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
