"""Runs a command in a job object, which ends all its descendants at once, also if this process is killed.

Windows cannot ask a program to end, so there is no grace. The console itself gives Ctrl-C to the command. No
second process guards it: while this process alone is suspended, as by a debugger, the command goes on.
"""

import ctypes
import os
import re
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from ctypes import wintypes
from typing import Final, Self

import psutil

from kvstore.system.command_unusable import CommandUnusable

assert sys.platform == "win32"

_LOOK_SECONDS: Final = 0.05
_SPARE_SECONDS: Final = 0.3  # from the end of a command to the moment when another client may hold the claim
_SUSPENDED: Final = 0x4
_EXTENDED_LIMITS, _KILL_ON_CLOSE = 9, 0x2000

_kernel = ctypes.WinDLL("kernel32", use_last_error=True)
_kernel.CreateJobObjectW.restype = wintypes.HANDLE


class _Limits(ctypes.Structure):
    """JOBOBJECT_EXTENDED_LIMIT_INFORMATION."""

    _fields_ = (
        ("times", ctypes.c_int64 * 2),
        ("flags", wintypes.DWORD),
        ("sizes", ctypes.c_size_t * 2),
        ("processes", wintypes.DWORD),
        ("affinity", ctypes.c_size_t),
        ("classes", wintypes.DWORD * 2),
        ("counters", ctypes.c_uint64 * 6),
        ("memory", ctypes.c_size_t * 4),
    )


def _checked(result: int) -> int:
    if not result:
        raise ctypes.WinError(ctypes.get_last_error())
    return result


def command_line(command: tuple[str, ...]) -> str:
    """Raises CommandUnusable if there is no such program, or if an argument would not arrive as it is.

    Windows gives a batch file to cmd.exe, which runs what follows a bare `&`. No quotes protect a `%NAME%`.
    """
    name, *arguments = command
    found = shutil.which(name)
    if found is None:
        raise CommandUnusable(name, "there is no such program. Put `cmd /c` before a command of cmd.exe")
    words = [os.path.abspath(found), *arguments]
    if not words[0].lower().endswith((".bat", ".cmd")):
        return subprocess.list2cmdline(words)
    if any(re.search(r'["%\r\n]', word) for word in words):
        reason = 'it is a batch file, and cmd.exe would change an argument with ", % or a line end'
        raise CommandUnusable(name, f"{reason}. Put that argument into the file")
    shell = os.path.join(os.environ.get("SYSTEMROOT", r"C:\Windows"), "System32", "cmd.exe")
    return f'"{shell}" /d /v:off /s /c "{" ".join(map(_quoted, words))}"'


def _quoted(word: str) -> str:
    """A program that gets the word from the batch file would take a last backslash for an escape."""
    if re.fullmatch(r"[\w./:\\-]+", word):
        return word
    return '"' + word + word[len(word.rstrip("\\")) :] + '"'


class ChildCommand:
    """Leaving the `with` block ends the command and its descendants. Only Ctrl-C gives it the grace."""

    _tree: psutil.Process | None  # None: its descendants may go on

    def __init__(
        self,
        command: tuple[str, ...],
        environment: Mapping[str, str],
        *,
        grace_seconds: float = 0.0,
        is_command_only: bool = False,
    ) -> None:
        assert not is_command_only, "the command line refuses it"
        self._command, self._environment, self._grace_seconds = command, environment, grace_seconds

    def __enter__(self) -> Self:
        self._job = wintypes.HANDLE(_checked(_kernel.CreateJobObjectW(None, None)))
        self._limit(_KILL_ON_CLOSE)
        name, line = self._command[0], command_line(self._command)
        try:  # the command does nothing before it is in the job
            self.process = subprocess.Popen(line, env=self._environment, creationflags=_SUSPENDED)
        except OSError as error:
            raise CommandUnusable(name, error.strerror or str(error)) from None
        try:
            _checked(_kernel.AssignProcessToJobObject(self._job, wintypes.HANDLE(self.process._handle)))  # type: ignore[attr-defined]
            self._tree = psutil.Process(self.process.pid)
            self._tree.resume()
        except BaseException:
            self.process.kill()
            raise
        return self

    def _limit(self, flags: int) -> None:
        limits, size = ctypes.byref(_Limits(flags=flags)), ctypes.sizeof(_Limits)
        _checked(_kernel.SetInformationJobObject(self._job, _EXTENDED_LIMITS, limits, size))

    def leave_descendants(self) -> None:
        self._limit(0)
        self._tree = None

    def exit_code(self) -> int | None:
        code = self.process.poll()
        return None if code is None else ctypes.c_int32(code).value  # sys.exit() takes no larger number

    def __exit__(self, kind: type[BaseException] | None = None, *_: object) -> None:
        try:
            until = time.monotonic() + (self._grace_seconds if kind is KeyboardInterrupt else 0.0)
            while self.process.poll() is None and time.monotonic() < until:
                time.sleep(_LOOK_SECONDS)
        finally:
            # The Microsoft Store's Python starts its children outside the job. An ended parent lists none.
            family = []
            with suppress(psutil.Error):
                family = [self._tree, *self._tree.children(recursive=True)] if self._tree else []
            for each in family:
                with suppress(psutil.Error):
                    each.kill()
            _kernel.CloseHandle(self._job)
            self.process.wait()


class ForegroundGuard:
    """Does the work of the class of this name in `kvstore/system/posix/lock_guard.py`."""

    _is_lost = _is_interrupted = False

    def end(self) -> None:
        self._is_lost = True

    def _on_interrupt(self, *_: object) -> None:
        self._is_interrupted = True

    def run(
        self, remaining: Callable[[], float], command: tuple[str, ...], environment: Mapping[str, str]
    ) -> int | None:
        for number in (signal.SIGINT, signal.SIGBREAK):
            signal.signal(number, self._on_interrupt)
        if remaining() <= _SPARE_SECONDS:
            return None
        with ChildCommand(command, environment) as child:
            while not self._is_lost and remaining() > _SPARE_SECONDS:
                if (code := child.exit_code()) is not None:
                    if not self._is_interrupted:
                        child.leave_descendants()
                    return code
                time.sleep(_LOOK_SECONDS)
        return None
