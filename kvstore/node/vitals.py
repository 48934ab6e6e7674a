"""What the operating system says of a node's process: memory, processor time, open files and packet loss."""

import os
import sys
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

import psutil

from actors import Clock, System
from kvstore.gateway.alarms.memory_alarm import reserve_of
from kvstore.gateway.dependencies import MemoryUse
from kvstore.gateway.monitoring.metrics import series_of_loop
from kvstore.node.config.settings import NodeSettings
from kvstore.node.connection_permissions import NodeGuard
from kvstore.node.seeded.directory import copies_aside
from kvstore.node.store_applier import StoreApplier
from kvstore.process.headroom import NODE_FLOOR_BYTES, Headroom
from kvstore.process.memory_limit import MemoryGauge

VITALS_SECONDS = 1.0  # the figures of a process are looked up again after this time

NETWORK: Final = Path("/proc/self/net")  # also there with ProcSubset=pid of systemd

Vitals = Callable[[], dict[str, object]]


class Platform(NamedTuple):
    """What a node reads from the operating system, beside clock, disk and network. Simulators fake it."""

    gauge: MemoryGauge | None  # None: memory is never short
    # Two clients with one nonce would share a session. A real node takes the system's randomness, because a
    # machine that is put back in time repeats a seeded generator.
    random_bytes: Callable[[int], bytes]
    processor_seconds: Callable[[], float]  # of the loop's thread
    proxy_down_seconds: Callable[[], float]


class ProcessMonitor:
    """Implements the gateway's Process, and the Owner of a Headroom."""

    def __init__(
        self,
        settings: NodeSettings,
        platform: Platform,
        system: System,
        vitals: Vitals,
        applier: StoreApplier,
        guard: NodeGuard | None,
    ) -> None:
        self._settings, self._system, self._vitals = settings, system, vitals
        self._applier, self._guard = applier, guard
        self._gauge, self._random_bytes, _, self.proxy_down_seconds = platform
        # It ignores --memory-mib, so a store that has outgrown that limit can still be listed and saved.
        self._headroom = Headroom(NODE_FLOOR_BYTES, self)

    def free_spare_memory(self) -> bool:
        return not self._applier.returns_memory_in_steps()  # one malloc_trim() would then take too long

    def want_tidy(self) -> None:
        """Does nothing, because the gateway calls memory_use() at each check of its alarms."""

    def status(self) -> dict[str, object]:
        return {
            **self._vitals(),
            "watchers": self._applier.port_watchers(),
            "gateway_processes": [],
            "founds_unasked": self._settings.founds_unasked,
            "key_step": 0 if self._guard is None else self._guard.keys.step,
        }

    def metrics(self) -> dict[str, object]:
        return {**series_of_loop(self._system), **tcp_segments()}

    def random_bytes(self, count: int) -> bytes:
        return self._random_bytes(count)

    def has_memory_for(self, size_bytes: int, floor_bytes: int) -> bool:
        return self._gauge is None or self._headroom.admits(size_bytes, floor_bytes)

    def memory_use(self) -> MemoryUse | None:
        if self._gauge is None:
            return None
        self._headroom.tidy()
        now = self._gauge.read()
        # Return freed heap to the system, or the leftovers of a flood would keep puts refused forever.
        if now.free_bytes < reserve_of(now.most_bytes) * 9 // 8 and self._headroom.return_freed():
            now = self._gauge.read()
        return MemoryUse(now.own_bytes, now.free_bytes, self._applier.memory.stored_bytes(), now.others_bytes)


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


def tcp_segments() -> dict[str, object]:
    """Returns series for METRICS: the TCP packets that were sent, and those resent because they were lost.

    Only Linux counts them. A container has a network of its own, and so counts of its own.
    """
    try:
        tcp = _counts("snmp", "Tcp:")
        # The first packet to a machine that is down is sent again and again. It does not count as lost.
        openings = _counts("netstat", "TcpExt:")["TCPSynRetrans"]
        return {
            "tcp_sent_segments_total": tcp["OutSegs"],
            "tcp_resent_segments_total": max(0, tcp["RetransSegs"] - openings),
        }
    except OSError, KeyError, ValueError:
        return {}


def _counts(file: str, group: str) -> dict[str, int]:
    """A group has two lines: one with the names, and one with the numbers."""
    lines = (NETWORK / file).read_text(encoding="ascii").splitlines()
    names, numbers = (line.split()[1:] for line in lines if line.startswith(group))
    return dict(zip(names, map(int, numbers), strict=True))
