"""Limits the processor time of a process: by a cgroup where one can be made, or else by stopping it."""

import os
import signal
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

import psutil

CGROUPS = Path("/sys/fs/cgroup")
PERIOD_SECONDS = 0.1  # as in Docker and Kubernetes
LOOK_SECONDS = 0.005


@contextmanager
def limited(pid: int, cores: float) -> Iterator[str]:
    """Yields the name of the means. The process must be a child that nobody waits for meanwhile."""
    with ExitStack() as stack:
        try:
            stack.enter_context(in_cgroup(pid, cores))
            means = "cgroup"
        except OSError:
            stack.enter_context(stopped_in_turns(pid, cores))
            means = "signals"
        yield means


@contextmanager
def in_cgroup(pid: int, cores: float) -> Iterator[None]:
    """The new cgroup lies below the process's own, so all limits of that one still hold."""
    lines = [line.split(":", 2) for line in Path(f"/proc/{pid}/cgroup").read_text().splitlines()]
    paths = {name: path.lstrip("/") for _, names, path in lines for name in names.split(",")}
    period, quota = round(PERIOD_SECONDS * 1e6), round(cores * PERIOD_SECONDS * 1e6)
    if "cpu" in paths:  # version 1
        home, limits = (
            CGROUPS / "cpu" / paths["cpu"],
            {"cpu.cfs_period_us": period, "cpu.cfs_quota_us": quota},
        )
    else:
        home, limits = CGROUPS / paths.get("", ""), {"cpu.max": f"{quota} {period}"}
    group = home / f"assent-slow-{pid}"
    group.mkdir()
    try:
        for name, value in (limits | {"cgroup.procs": pid}).items():
            with open(group / name, "r+") as file:  # only a cgroup with the controller has the file
                file.write(str(value))
        try:
            yield
        finally:
            with suppress(ProcessLookupError):
                (home / "cgroup.procs").write_text(str(pid))
    finally:
        group.rmdir()


@contextmanager
def stopped_in_turns(pid: int, cores: float) -> Iterator[None]:
    """Stops the process while it has used more than its share."""
    over, process = threading.Event(), psutil.Process(pid)

    def confine() -> None:
        credit, before, at = 0.0, sum(process.cpu_times()[:2]), time.monotonic()
        while not over.wait(LOOK_SECONDS):
            used, now = sum(process.cpu_times()[:2]), time.monotonic()
            credit = min(credit + cores * (now - at) - (used - before), cores * PERIOD_SECONDS)
            before, at = used, now
            if credit <= 0 or pid not in STALLED:
                os.kill(pid, signal.SIGCONT if credit > 0 else signal.SIGSTOP)

    (thread := threading.Thread(target=confine)).start()
    try:
        yield
    finally:
        over.set()
        thread.join()
        os.kill(pid, signal.SIGCONT)


STALLED: set[int] = set()  # processes that `stopped_in_turns` must not wake


@contextmanager
def stalled(pid: int) -> Iterator[None]:
    STALLED.add(pid)
    os.kill(pid, signal.SIGSTOP)
    try:
        yield
    finally:
        STALLED.remove(pid)
        os.kill(pid, signal.SIGCONT)
