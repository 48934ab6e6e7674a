"""The short calls behind `this_system.py`. `posix/calls.py` says what each has to do."""

import errno
import io
import os
import re
import signal
import socket
import sys
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from typing import Any, BinaryIO, Final, TextIO
lazy import asyncio
lazy import tempfile
lazy from asyncio import AbstractEventLoop

from kvstore.system.windows import console, files, sockets
lazy from kvstore.system.windows import commands

assert sys.platform == "win32"

# ---- waiting ----

# Ctrl-C ends no wait for a socket or a lock. It takes effect when the wait has ended.
LONGEST_WAIT_SECONDS: Final = 0.2
READABLE: Final = 1
has_ended = sockets.has_ended


def has_poll() -> bool:
    return True


def new_poll() -> sockets.Poll:
    return sockets.Poll(LONGEST_WAIT_SECONDS)


def readers_of(loop: AbstractEventLoop) -> AbstractEventLoop | sockets.ReadersInThread:

    return sockets.ReadersInThread(loop) if isinstance(loop, asyncio.ProactorEventLoop) else loop


def socket_file_family() -> int:
    raise OSError(errno.EAFNOSUPPORT, "ipc:// does not work on Windows")


def _in_steps(wait: Callable[[float], bool], seconds: float) -> bool:
    if threading.current_thread() is threading.main_thread():  # no other thread gets Ctrl-C
        until = time.monotonic() + seconds
        while (seconds := max(0.0, until - time.monotonic())) > LONGEST_WAIT_SECONDS:
            if wait(LONGEST_WAIT_SECONDS):
                return True
    return wait(min(seconds, threading.TIMEOUT_MAX))


class _Event(threading.Event):
    def wait(self, timeout: float | None = None) -> bool:
        return _in_steps(super().wait, float("inf") if timeout is None else timeout)


def event_class() -> type[threading.Event]:
    return _Event


def acquire(lock: threading.Lock, seconds: float) -> bool:
    return _in_steps(lambda most: lock.acquire(timeout=most), seconds)


# ---- files ----

sync_file = os.fsync
sync_folder = files.sync_folder


def create_file(path: str, mode: int, like: str = "") -> int:
    if like or not mode & 0o077:
        return files.open_private(path, must_be_new=True, like=like)
    return os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode)


def folder_lock(folder: str, seconds: float) -> AbstractContextManager[None]:
    return nullcontext()  # a folder has no lock here


@contextmanager
def scratch_path(prefix: str) -> Iterator[str]:
    """A killed process leaves the file, because open() cannot read one that Windows is to delete."""
    path = os.path.join(tempfile.gettempdir(), prefix + os.urandom(8).hex())
    os.close(files.open_private(path, must_be_new=True))
    try:
        yield path
    finally:
        with suppress(OSError):  # a reader that has failed may still have it open
            os.unlink(path)


def is_public(file: BinaryIO) -> bool:
    return False  # a mode says nothing here


def read_from_start(file: BinaryIO, most_bytes: int) -> bytes:
    file.seek(0)
    return file.read(most_bytes)


def begins_as_path(name: str) -> bool:
    if re.match(r"[A-Za-z]:/", name):  # so may a key in Z85, which has no backslash
        return os.path.isdir(os.path.dirname(name))
    return re.match(r"(\w:|[\w.]*)\\", name) is not None


# ---- this process ----

host_name = socket.gethostname


def after_fork(callback: Callable[[], None]) -> None:
    pass  # nothing forks here


def bytes_of(text: str) -> bytes:
    try:
        return text.encode(errors="surrogateescape")
    except UnicodeEncodeError:  # half a character of UTF-16, which a file name may have
        return os.fsencode(text)


def text_of(data: bytes) -> str:
    return data.decode(errors="surrogateescape")  # os.fsdecode() takes only UTF-8 here


def has_rewriting_shell() -> bool:
    is_turned_off = "MSYS_NO_PATHCONV" in os.environ or os.environ.get("MSYS2_ARG_CONV_EXCL") == "*"
    return "MSYSTEM" in os.environ and not is_turned_off


def prepare_output() -> None:
    for stream in sys.stdout, sys.stderr:
        if isinstance(stream, io.TextIOWrapper):  # a pipe has the ANSI code page, which lacks most characters
            stream.reconfigure(encoding="utf-8", errors="backslashreplace")
    console.allow_escapes()


def is_terminal(stream: TextIO) -> bool:
    return stream.isatty() and console.is_console(stream.fileno())  # isatty() is also true for NUL


def is_null_device(stream: TextIO) -> bool:
    return stream.isatty() and not console.is_console(stream.fileno())


def is_broken_pipe(error: OSError) -> bool:
    return error.errno in (errno.EPIPE, errno.EINVAL)


def take_typed_line(most_bytes: int) -> bytes | None:
    if len(keys := console.typed()) > most_bytes:
        return None
    if not keys.endswith((b"\r", b"\n")):
        return b""
    console.forget_typed()
    return keys


# ---- commands that it starts ----

MAX_VARIABLE_BYTES: Final = (32 << 10) - 256
CODE_VARIABLES: Final = frozenset(
    b"COMSPEC PATHEXT SYSTEMROOT WINDIR APPDATA LOCALAPPDATA USERPROFILE TEMP TMP PSMODULEPATH COR_PROFILER "
    b"COR_PROFILER_PATH COR_PROFILER_PATH_32 COR_PROFILER_PATH_64".split()
)


def leaving_signals() -> tuple[int, ...]:
    return (signal.SIGBREAK,)


def suits_environment(value: bytes) -> bool:
    return value.decode(errors="replace").encode() == value  # an environment has text here


def environment_with(variables: Mapping[bytes, bytes]) -> dict[Any, Any]:
    """Names have no case here, so of two spellings the one in capitals holds."""
    pairs = sorted(variables.items(), reverse=True)
    return os.environ | {
        name.decode().upper(): value.decode() for name, value in pairs if suits_environment(value)
    }


def startable(command: tuple[str, ...]) -> tuple[str, ...] | str:
    return commands.command_line(command)
