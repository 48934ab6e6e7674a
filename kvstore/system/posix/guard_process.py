"""The guard's own process: it starts a command, and ends all that descends from it before a claim is over.

May know: processes, signals and the lease clock. It is forked from a process with threads, so it takes no
lock, and uses only its two pipes. The holder of the claim tells it until when that is certainly held. The
guard reports what becomes of the command. It leads the command's group, and adopts its orphans.

Nothing of unbounded length may stand between a deadline and its signal: each loop here looks at the clock.
"""

import errno
import gc
import os
import select
import signal
import struct
import time
from collections.abc import Iterator, Mapping
from contextlib import suppress
from typing import Final, NoReturn

from kvstore.system.lease_clock import LOOK_SECONDS, lease_now
from kvstore.system.posix.descendants import Tie, adopt_orphans, has_members, signal_all, signal_each

GRACE_SECONDS: Final = 0.5  # from SIGTERM to SIGKILL
SPARE_SECONDS: Final = 0.2  # from SIGKILL to the moment when another client may hold the claim
KILL_ROUNDS: Final = 50  # a process may fork just before it is killed
PAUSE_SECONDS: Final = 0.02  # between two looks for what still lives
LIKELY_DESCRIPTORS: Final = 4096  # are closed if the system does not list the open ones
# After these errors, the search for a command goes on in the next folder of the PATH.
PASSED_OVER: Final = errno.ENOENT, errno.ENOTDIR, errno.EACCES, errno.ESTALE, errno.ENODEV, errno.ETIMEDOUT
PASSED_ON: Final = (
    signal.SIGHUP,
    signal.SIGINT,
    signal.SIGQUIT,
    signal.SIGTERM,
    signal.SIGTSTP,
    signal.SIGUSR1,
    signal.SIGUSR2,
)

UNTIL: Final = struct.Struct("d")  # from the holder: a time on the lease clock, which all processes share
OVER: Final = float("inf")  # in place of a time: the command has ended, and what it left behind may stay
REPORT: Final = struct.Struct("ii")  # to the holder: one of the following, and a number
FORKED, STARTED, FAILED, CHANGED, LEFT = range(5)  # with the process id twice, errno, a wait's status, and 0


def run_guard(
    told: int,
    reports: int,
    command: tuple[str, ...],
    environment: Mapping[bytes, bytes],
    *,
    is_detached: bool,
) -> NoReturn:
    """A detached command has no standard input, and inherits no other descriptor than its outputs."""
    try:
        gc.disable()  # an object of the holder would close a descriptor whose number is in use again
        os.setpgid(0, 0)
        adopt_orphans()
        # The signals of the group are for the command. Those that nohup has set to be ignored stay so.
        shielded = (*PASSED_ON, signal.SIGTTIN, signal.SIGTTOU)
        defaults = [each for each in shielded if signal.signal(each, signal.SIG_IGN) is not signal.SIG_IGN]
        defaults += [signal.SIGPIPE, signal.SIGXFSZ]  # which Python ignores
        signal.set_wakeup_fd(-1)
        signal.signal(signal.SIGCHLD, signal.SIG_DFL)
        if is_detached:
            _close_others(told, reports)
        tie = Tie()
        tie.take_own_group()
        try:
            starting, until_exec = os.pipe()
            if not (child := os.fork()):
                for each in defaults:
                    signal.signal(each, signal.SIG_DFL)
                if is_detached:
                    os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
                # If the guard is killed, only this id leads to a command that has left the group.
                _report(reports, FORKED, os.getpid())
                _execute(command, environment)
        except OSError as error:
            _report(reports, FAILED, error.errno or 0)
        except ValueError:  # an empty name, or a zero byte
            _report(reports, FAILED, errno.EINVAL)
        else:
            os.close(until_exec)
            os.read(starting, 1)  # before the exec, a signal could be ignored
            _close_others(told, reports, *tie.descriptors)
            _report(reports, STARTED, child)
            _stand_guard(told, reports, child, readable_signals(), tie)
    finally:
        os._exit(1)


def _execute(command: tuple[str, ...], environment: Mapping[bytes, bytes]) -> NoReturn:
    """Like `os.execvpe`, which takes the lock of the warnings. Raises OSError."""
    folders = [""] if "/" in command[0] else os.environ.get("PATH", os.defpath).split(":")
    reason = errno.ENOENT
    for folder in folders:
        try:
            os.execve(os.path.join(folder, command[0]), command, environment)
        except OSError as error:
            if len(folders) == 1 or error.errno not in PASSED_OVER:
                raise
            if error.errno == errno.EACCES:
                reason = errno.EACCES
    raise OSError(reason, os.strerror(reason))


def _close_others(*kept: int) -> None:
    """The guard must not keep connections open, nor the pipes whose ends tell other guards of a death."""
    for descriptor in _open_descriptors():
        if descriptor > 2 and descriptor not in kept:
            with suppress(OSError):
                os.close(descriptor)


def _open_descriptors() -> list[int]:
    """The limit of open files may be a billion, and many systems need a call for each number of a range."""
    for folder in ("/proc/self/fd", "/dev/fd"):
        with suppress(OSError):
            return [int(name) for name in os.listdir(folder)]
    return list(range(LIKELY_DESCRIPTORS))


def readable_signals() -> int:
    """Returns a descriptor that becomes readable when a signal comes or a child changes its state.

    Without it, a signal that comes right before a waiting call, or to another thread, would not end the call.
    """
    reader, writer = os.pipe()
    os.set_blocking(writer, False)
    signal.set_wakeup_fd(writer, warn_on_full_buffer=False)
    signal.signal(signal.SIGCHLD, lambda number, frame: None)
    return reader


def _report(reports: int, kind: int, number: int = 0) -> None:
    with suppress(BrokenPipeError):  # the other pipe tells of the holder's death
        os.write(reports, REPORT.pack(kind, number))


def _stand_guard(told: int, reports: int, child: int, signals: int, tie: Tie) -> None:
    """Returns when the command is over, or was ended. The first time is in the pipe already."""
    until = 0.0
    while True:
        for changed, status in _changed_children(until - GRACE_SECONDS - SPARE_SECONDS):
            # A holder that stands still reads nothing, and stops must not fill its pipe.
            if changed == child and (not os.WIFSTOPPED(status) or select.select([], [reports], [], 0)[1]):
                _report(reports, CHANGED, status)
        seconds = until - GRACE_SECONDS - SPARE_SECONDS - lease_now()
        readable, _, _ = select.select([told, signals], [], [], min(max(0.0, seconds), LOOK_SECONDS))
        if told in readable:
            if not (word := os.read(told, UNTIL.size)):
                break  # the holder is dead
            [until] = UNTIL.unpack(word)
            if until == OVER:
                tie.cut()
                _report(reports, LEFT)
                return
            if not until:
                break
        elif seconds <= (0 if readable else LOOK_SECONDS):
            break
        if signals in readable:
            os.read(signals, select.PIPE_BUF)
    _end_all()


def _changed_children(until: float) -> Iterator[tuple[int, int]]:
    with suppress(ChildProcessError):
        while lease_now() < until and (changed := os.waitpid(-1, os.WNOHANG | os.WUNTRACED))[0]:
            yield changed


def _end_all() -> None:
    own, kill_at = os.getpid(), lease_now() + GRACE_SECONDS
    try:
        found = signal_all(own, signal.SIGTERM, until=kill_at)
        _leave_group()
        # Whole groups, because these also have what their members start from now on.
        groups = [*{group for group in found.values() if group in found}, own]
        others = [each for each, group in found.items() if group != own and group not in found]
        while lease_now() < kill_at and (_has_children(kill_at) or any(map(has_members, groups))):
            time.sleep(min(PAUSE_SECONDS, max(0.0, kill_at - lease_now())))
        signal_each([*others, *(-group for group in groups)], signal.SIGKILL)
        for _ in range(KILL_ROUNDS):
            if not signal_all(own, signal.SIGKILL, head_start_seconds=0):
                break
            time.sleep(PAUSE_SECONDS / 4)
        _has_children(lease_now() + GRACE_SECONDS)
    finally:
        signal_each([-own], signal.SIGKILL)


def _leave_group() -> None:
    """Lets the guard outlive a SIGKILL for the command's group, to look for those who have left that.

    A new group needs a new process id. Without one, the guard dies with the group, and its holder looks.
    """
    with suppress(OSError):
        if not (founder := os.fork()):
            try:
                time.sleep(GRACE_SECONDS)
            finally:
                os._exit(0)
        os.setpgid(founder, founder)
        os.setpgid(0, founder)
        os.kill(founder, signal.SIGKILL)


def _has_children(until: float) -> bool:
    """Collects those that have ended."""
    try:
        while lease_now() < until and os.waitpid(-1, os.WNOHANG)[0]:
            pass
    except ChildProcessError:
        return False
    return True
