"""The figures of a node for its status: memory, processor time, open files, and data moved aside."""

import os
import sys
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import psutil

from actors import Clock
from kvstore.node.seeded.directory import copies_aside

VITALS_SECONDS = 1.0  # the figures of a process are looked up again after this time

Vitals = Callable[[], dict[str, object]]


def process_vitals(clock: Clock, data_dir: Path | None = None) -> Vitals:
    """Returns a function that gives this process's figures for the status: memory, CPU time and open files.

    A figure that the system does not give is missing. All are looked up once a second at most, because that
    takes half a millisecond with 700 open files and four with 4000. A client that looks for a leader asks for
    the status dozens of times a second.
    """
    seen: dict[str, object] = {}
    seen_at = float("-inf")

    def vitals() -> dict[str, object]:
        nonlocal seen, seen_at
        now = clock.now()
        if now - seen_at >= VITALS_SECONDS:
            seen, seen_at = _look_up_vitals(os.getpid()), now
            seen["aside"] = [] if data_dir is None else copies_aside(data_dir)
        return seen

    return vitals


def _look_up_vitals(pid: int) -> dict[str, object]:
    found: dict[str, object] = {"pid": pid}
    # The process may have no descriptor left to read them with, or see only a part of /proc.
    with suppress(psutil.Error, OSError):
        process = psutil.Process(pid)
        for name, look_up in _FIGURES.items():
            with suppress(psutil.Error, OSError):
                found[name] = look_up(process)
    return found


_FIGURES: dict[str, Callable[[psutil.Process], object]] = {
    "memory_bytes": lambda process: process.memory_info().rss,
    "cpu_seconds": lambda process: sum(process.cpu_times()[:2]),
    "open_files": lambda process: process.num_fds(),
    "started_at": lambda process: process.create_time(),
    "virtual_memory_bytes": lambda process: process.memory_info().vms,
}
if sys.platform == "linux":
    _FIGURES["most_open_files"] = lambda process: process.rlimit(psutil.RLIMIT_NOFILE)[0]
