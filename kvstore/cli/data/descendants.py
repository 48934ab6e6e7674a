"""The processes below a process: finding them, adopting their orphans, and collecting those that have ended.

Knows processes and signals. Only Linux lets a process adopt orphans. Elsewhere, a process whose parent has
ended is found only by its group.
"""

from __future__ import annotations

import ctypes
import os
import sys
from collections.abc import Iterable
from contextlib import suppress
from typing import Final

import psutil

_SET_SUBREAPER: Final = 36
_GET_SUBREAPER: Final = 37
_prctl: Final = ctypes.CDLL(None).prctl if sys.platform == "linux" else None  # looked up before any fork


def adopt_orphans() -> None:
    """Makes this process the parent of each descendant whose own parent ends."""
    if _prctl is not None:
        _prctl(_SET_SUBREAPER, 1, 0, 0, 0)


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


def living_below(leader: int, *others: int) -> dict[int, int]:
    """Returns the group of each living process that is in the group of `leader`, is one of `others`, or
    descends from any of these. The leader itself is left out."""
    groups: dict[int, int] = {}
    children: dict[int, list[int]] = {}
    for process_id in psutil.pids() if _sees_own_processes() else ():
        with suppress(psutil.Error, OSError):
            process = psutil.Process(process_id)
            with process.oneshot():
                # A process whose first thread has ended looks like a zombie, too.
                if process.status() != psutil.STATUS_ZOMBIE or process.num_threads() > 1:
                    groups[process_id] = os.getpgid(process_id)
                    children.setdefault(process.ppid(), []).append(process_id)
    found: dict[int, int] = {}
    waiting = [*others, *(each for each, group in groups.items() if group == leader)]
    while waiting:
        if (each := waiting.pop()) in groups and each not in found:
            found[each] = groups[each]
            waiting += children.get(each, ())
    found.pop(leader, None)
    return found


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


def outside_group(leader: int) -> list[psutil.Process]:
    """Returns the descendants that have left the group. Unlike an id, such an object can be kept for long."""
    found = []
    for process_id, group in living_below(leader).items():
        if group != leader:
            with suppress(psutil.Error):
                found.append(psutil.Process(process_id))
    return found


def signal_kept(processes: Iterable[psutil.Process], number: int) -> None:
    for process in processes:
        with suppress(psutil.Error):
            process.send_signal(number)


def signal_each(process_ids: Iterable[int], number: int) -> None:
    for process_id in process_ids:
        with suppress(ProcessLookupError, PermissionError):
            os.kill(process_id, number)
