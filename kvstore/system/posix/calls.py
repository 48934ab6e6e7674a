"""The short calls behind `kvstore/system/this_system.py`, with what each of them has to do on any system.

Every command loads this file, so it imports little. gevent replaces parts of `select` and `threading`,
perhaps after this file was loaded, so their names are looked up at each call.
"""

import errno
import os
import select
import stat
import sys
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from typing import Any, BinaryIO, Final, TextIO
lazy import fcntl
lazy import signal
lazy import socket
lazy import tempfile
lazy import termios
lazy from asyncio import AbstractEventLoop

lazy import zmq

# ---- waiting ----

LONGEST_WAIT_SECONDS: Final = float("inf")  # of one wait in the main thread, so that Ctrl-C takes effect
READABLE: Final = 1  # POLLIN, which gevent and eventlet need not have
_ZMQ_POLLERR: Final = 4


def has_poll() -> bool:
    """Tells whether new_poll() works. eventlet removes poll()."""
    return hasattr(select, "poll")


def new_poll() -> select.poll:
    return select.poll()


def readers_of(loop: AbstractEventLoop) -> AbstractEventLoop:
    """Returns what has add_reader() and remove_reader() for this loop."""
    return loop


def has_ended(descriptor: int) -> bool:
    """Tells whether a connection was reset, has timed out, or is closed, also while it has unread data."""
    if sys.platform != "darwin":
        return bool(zmq.zmq_poll([(descriptor, _ZMQ_POLLERR)], 0))

    try:  # there, poll() reports nothing unless it is asked for input or output
        with socket.fromfd(descriptor, socket.AF_INET, socket.SOCK_STREAM) as copy:  # any family will do
            copy.getpeername()
    except OSError as error:
        return error.errno != errno.EMFILE  # without a descriptor for the copy, nothing is known
    return False


def socket_file_family() -> int:
    """Returns the address family of ipc://. Raises OSError if there is none."""
    return socket.AF_UNIX


def event_class() -> type[threading.Event]:
    """Returns the class of events whose wait() ends at Ctrl-C."""
    return threading.Event


def acquire(lock: threading.Lock, seconds: float) -> bool:
    """Waits for a lock, but not beyond Ctrl-C."""
    return lock.acquire(timeout=min(seconds, threading.TIMEOUT_MAX))


# ---- files: each function raises OSError ----

_UNSUPPORTED: Final = frozenset({errno.ENOTSUP, errno.EOPNOTSUPP, errno.ENOTTY, errno.EINVAL})


def create_file(path: str, mode: int, like: str = "") -> int:
    """Opens a new file for writing. It gets the owner and readers of the file `like`, if that is named."""
    descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode)
    try:
        if like:
            former = os.stat(like)
            os.fchown(descriptor, former.st_uid, former.st_gid)
            os.fchmod(descriptor, former.st_mode & 0o640)
    except BaseException:
        os.close(descriptor)
        with suppress(OSError):
            os.unlink(path)
        raise
    return descriptor


def sync_file(descriptor: int) -> None:
    os.fsync(descriptor)
    if sys.platform == "darwin":  # there, the data is still in the drive's cache
        with _if_supported():
            fcntl.fcntl(descriptor, fcntl.F_FULLFSYNC)


def sync_folder(folder: str) -> None:
    """Makes the names in a folder durable."""
    try:
        descriptor = os.open(folder, os.O_RDONLY)
    except PermissionError:  # this user may write to the directory, and not read it
        os.sync()
        return
    try:
        with _if_supported():  # some network shares sync no directories
            sync_file(descriptor)
    finally:
        os.close(descriptor)


@contextmanager
def _if_supported() -> Iterator[None]:
    try:
        yield
    except OSError as error:
        if error.errno not in _UNSUPPORTED:
            raise


@contextmanager
def folder_lock(folder: str, seconds: float) -> Iterator[None]:
    """Keeps other processes from replacing a file in the folder, where the file system has such locks.

    A process that was stopped with the lock must not hold up the others, so the wait ends after `seconds`.
    """
    with ExitStack() as stack:
        ends_at = time.monotonic() + seconds
        with suppress(OSError):
            stack.callback(os.close, descriptor := os.open(folder, os.O_RDONLY))
            while time.monotonic() < ends_at:
                with suppress(BlockingIOError):
                    fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
                    stack.callback(fcntl.flock, descriptor, fcntl.LOCK_UN)  # a child may have a copy
                    break
                time.sleep(0.002)
        yield


@contextmanager
def scratch_path(prefix: str) -> Iterator[str]:
    """Yields the path of a private file below TMPDIR. It has no name there, so a killed process leaves none.

    On macOS, all who open that path share one offset.
    """
    with tempfile.TemporaryFile(prefix=prefix) as file:
        yield f"/dev/fd/{file.fileno()}"


def is_public(file: BinaryIO) -> bool:
    """Tells whether every user of the machine is known to be able to read the file."""
    return bool(os.fstat(file.fileno()).st_mode & stat.S_IROTH)


def read_from_start(file: BinaryIO, most_bytes: int) -> bytes:
    """Reads a file that was just opened. Raises OSError for a pipe, and takes nothing from that."""
    return os.pread(file.fileno(), most_bytes, 0)  # on macOS and the BSDs, /dev/fd/N shares its offset with N


def begins_as_path(name: str) -> bool:
    """Tells whether only a file's name can begin so. Here, the text of a key may have any beginning."""
    return False


# ---- this process ----

bytes_of: Callable[[str], bytes] = os.fsencode  # of an argument
text_of: Callable[[bytes], str] = os.fsdecode  # the reverse, for any bytes


def host_name() -> str:
    return os.uname().nodename


def after_fork(callback: Callable[[], None]) -> None:
    """Has each forked child call `callback`."""
    os.register_at_fork(after_in_child=callback)


def has_rewriting_shell() -> bool:
    """Tells whether the shell turns arguments such as /app into file names, as Git Bash does."""
    return False


def prepare_output() -> None:
    """Lets standard output and standard error take any text, and escape sequences."""


def is_terminal(stream: TextIO) -> bool:
    """Tells whether a person may type or read there."""
    return stream.isatty()


def is_null_device(stream: TextIO) -> bool:
    """Raises OSError or ValueError if the stream is no file."""
    return os.path.samestat(os.fstat(stream.fileno()), os.stat(os.devnull))


def is_broken_pipe(error: OSError) -> bool:
    """Tells whether a write has failed because the reader has left."""
    return isinstance(error, BrokenPipeError)


def take_typed_line(most_bytes: int) -> bytes | None:
    """Returns the line that waits at the terminal, and never waits. Empty: no line is complete.

    None stands for more input than `most_bytes`, which stays where it is.
    """
    with suppress(OSError):
        terminal = sys.stdin.fileno()
        with suppress(OSError):
            if os.tcgetpgrp(terminal) != os.getpgrp():  # a read would stop a job in the background
                return b""
        waiting_bytes = int.from_bytes(fcntl.ioctl(terminal, termios.FIONREAD, bytes(4)), sys.byteorder)
        if waiting_bytes > most_bytes:
            return None
        if waiting_bytes:
            return os.read(terminal, waiting_bytes)
    return b""


# ---- commands that it starts ----

# The kernel limits an environment variable to 128 KiB, including its name and a zero byte.
MAX_VARIABLE_BYTES: Final = (128 << 10) - 256
CODE_VARIABLES: Final[frozenset[bytes]] = frozenset()  # by which only this system finds the code to run


def leaving_signals() -> tuple[int, ...]:
    """Returns the signals beside Ctrl-C that ask a program to end."""
    return signal.SIGTERM, signal.SIGHUP


def suits_environment(value: bytes) -> bool:
    """Tells whether an environment can hold these bytes as they are, given that none of them is zero."""
    return True


def environment_with(variables: Mapping[bytes, bytes]) -> dict[Any, Any]:
    """Returns the environment of this process with further variables, in the form that a child takes."""
    return {**os.environb, **variables}


def startable(command: tuple[str, ...]) -> tuple[str, ...] | str:
    """Returns a command in the form in which subprocess leaves it unchanged. Raises CommandUnusable."""
    return command
