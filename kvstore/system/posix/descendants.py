"""The processes below a process: finding them, adopting their orphans, and collecting those that have ended.

Knows processes and signals. Only Linux lets a process adopt orphans. Elsewhere, a process whose parent has
ended is found only by its group.

A search may have to read every process of the machine. So it goes in small steps, and no signal waits for its
end: a group is signalled on time, and each process outside the group as soon as it is found.
"""

import ctypes
import fcntl
import math
import os
import signal
import sys
from collections.abc import Iterable, Iterator
from contextlib import suppress
from typing import Final

import psutil

from kvstore.system.lease_clock import lease_now

HEAD_START_SECONDS: Final = 0.05  # of a search before a signal, which may end the parents that lead to others
PROC: Final = "/proc"
_SET_SUBREAPER: Final = 36
_GET_SUBREAPER: Final = 37
_prctl: Final = ctypes.CDLL(None).prctl if sys.platform == "linux" else None  # looked up before any fork


def adopt_orphans() -> None:
    """Makes this process the parent of each descendant whose own parent ends."""
    if _prctl is not None:
        _prctl(_SET_SUBREAPER, 1, 0, 0, 0)


class Tie:
    """Lets Linux kill a process group when this process dies, even by SIGKILL. Elsewhere it does nothing.

    This process holds both ends of a pipe that nobody writes to. At its death, the kernel closes one end
    first, and signals the owner of the other. That owner is the group, and the signal is SIGKILL.
    """

    def __init__(self) -> None:
        self.descriptors: tuple[int, ...] = os.pipe() if sys.platform == "linux" else ()

    def take_own_group(self) -> None:
        """Also works in a forked child, so a command is tied before it begins."""
        if sys.platform == "linux":
            with suppress(OSError):  # a sandbox may forbid this
                for end in self.descriptors:
                    fcntl.fcntl(end, fcntl.F_SETOWN, -os.getpgrp())
                    fcntl.fcntl(end, fcntl.F_SETSIG, signal.SIGKILL)
                    fcntl.fcntl(end, fcntl.F_SETFL, os.O_ASYNC)

    def cut(self) -> None:
        for end in self.descriptors:  # both, before either is closed
            fcntl.fcntl(end, fcntl.F_SETFL, 0)
        for end in self.descriptors:
            os.close(end)
        self.descriptors = ()


def collect_orphans(own_child: int = 0) -> None:
    """As the first process of a container, takes the exit of every ended child but `own_child`."""
    adopts = ctypes.c_int(os.getpid() == 1)
    if _prctl is not None and not adopts:
        _prctl(_GET_SUBREAPER, ctypes.byref(adopts), 0, 0, 0)
    with suppress(ChildProcessError):
        while adopts and (ended := os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT)):
            if ended.si_pid == own_child:
                return
            os.waitpid(ended.si_pid, os.WNOHANG)


def signal_all(
    leader: int,
    number: int,
    *others: int,
    head_start_seconds: float = HEAD_START_SECONDS,
    until: float = math.inf,
) -> dict[int, int]:
    """Signals the group of `leader`, `others`, and all that descends from these, each process once.

    Returns the group of each process that it has found by the time `until` of the lease clock.
    """
    found: dict[int, int] = {}
    search = _search(leader, others)
    signal_at = min(until, lease_now() + head_start_seconds)
    while lease_now() < signal_at and (step := next(search, None)) is not None:
        found |= step
    signal_each([-leader, *(each for each, group in found.items() if group != leader)], number)
    while lease_now() < until and (step := next(search, None)) is not None:
        signal_each((each for each, group in step.items() if group != leader), number)
        found |= step
    return found


def _search(leader: int, others: tuple[int, ...]) -> Iterator[dict[int, int]]:
    """Yields, for each short step, the living processes that it has found, with their groups."""
    # Every process of the machine descends from 0 and 1, and 0 is also the id of a command that never began.
    below, seen = {each for each in (leader, *others) if each > 1}, {leader}
    strangers: dict[int, list[tuple[int, int]]] = {}  # by their parent, which may yet turn out to be below
    for process_id in _candidates(leader, others) if _sees_own_processes() else ():
        step: dict[int, int] = {}
        if process_id and process_id not in seen and (place := parent_and_group(process_id)):
            seen.add(process_id)
            parent, group = place
            if group == leader or parent in below or process_id in below:
                waiting = [(process_id, group)]
                for each, its_group in waiting:
                    step[each] = its_group
                    waiting += strangers.pop(each, ())
                below.update(step)
            else:
                strangers.setdefault(parent, []).append((process_id, group))
        yield step


def _candidates(leader: int, others: tuple[int, ...]) -> Iterator[int]:
    """Yields all processes, the likely ones first, and 0 for a step that has none."""
    # Most kernels list the children of each thread, but may skip one while another ends.
    waiting = [leader, *others]
    for process_id in waiting:
        yield process_id
        with suppress(OSError):
            for thread in os.listdir(f"{PROC}/{process_id}/task"):
                waiting += map(int, _read(f"{PROC}/{process_id}/task/{thread}/children").split())
                yield 0
    older = []  # ids rise until they wrap around
    for process_id in _all_processes():
        if process_id < leader:
            older.append(process_id)
        yield process_id if process_id > leader else 0
    yield from older


def _all_processes() -> Iterator[int]:
    if sys.platform == "linux":
        with os.scandir(PROC) as entries:
            yield from (int(each.name) for each in entries if each.name.isdecimal())
    else:
        yield from psutil.pids()


def parent_and_group(process_id: int) -> tuple[int, int] | None:
    """Returns None if the process has ended. One whose first thread has ended looks like a zombie, too."""
    with suppress(psutil.Error, OSError, IndexError):
        if sys.platform == "linux":  # psutil takes several times as long
            fields = _read(f"{PROC}/{process_id}/stat").rpartition(b")")[2].split()
            if fields[0] != b"Z" or int(fields[17]) > 1:
                return int(fields[1]), int(fields[2])
        elif (process := psutil.Process(process_id)).status() != psutil.STATUS_ZOMBIE:
            return process.ppid(), os.getpgid(process_id)
    return None


def _read(path: str) -> bytes:
    with open(path, "rb", buffering=0) as file:
        return file.read()


def _sees_own_processes() -> bool:
    """In a namespace of processes with another one's /proc, the numbers mean other processes."""
    try:
        return sys.platform != "linux" or os.readlink("/proc/self") == str(os.getpid())
    except OSError:
        return False


def has_members(group: int) -> bool:
    try:
        os.killpg(group, 0)
    except OSError as error:
        return not isinstance(error, ProcessLookupError)
    return True


def outside_group(leader: int, groups: dict[int, int]) -> list[psutil.Process]:
    """Returns the processes that have left the group. Unlike an id, such an object can be kept for long."""
    found = []
    for process_id, group in groups.items():
        if group != leader:
            with suppress(psutil.Error):
                found.append(psutil.Process(process_id))
    return found


def is_alive(process: psutil.Process) -> bool:
    return process.is_running() and parent_and_group(process.pid) is not None


def has_living(group: int) -> bool:
    """Unlike has_members(), leaves out those that have ended, which a container may never collect."""
    if not has_members(group):
        return False
    return not _sees_own_processes() or any(_search(group, ()))


def signal_kept(processes: Iterable[psutil.Process], number: int) -> None:
    for process in processes:
        with suppress(psutil.Error):
            process.send_signal(number)


def signal_each(process_ids: Iterable[int], number: int) -> None:
    """A negative id means a group. To the kernel, 0 would mean the caller's group, and -1 all processes."""
    for process_id in process_ids:
        if abs(process_id) > 1:
            with suppress(ProcessLookupError, PermissionError):
                os.kill(process_id, number)
