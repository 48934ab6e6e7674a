"""Tells how much more memory this process may take before the system ends it.

The least of these counts: what its control groups leave (those of a container or of a systemd unit), what its
resource limits leave, what the machine has available, and what the operator allows. The cache of files counts
as free, because the system gives it up first.
"""

import os
import re
import resource
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

import psutil

_NO_LIMIT: Final = 1 << 60  # the first version of control groups has a number for that
_ABOVE: Final = "hierarchical_memory_limit"


class Memory(NamedTuple):
    own_bytes: int  # resident
    free_bytes: int
    others_bytes: int = 0  # what other processes use of the limit that leaves the least

    @property
    def most_bytes(self) -> int:
        return self.own_bytes + self.free_bytes


class _Layout(NamedTuple):
    """The files of one version of control groups."""

    mount: str
    limits: tuple[str, ...]
    usage: str
    caches: tuple[str, ...]  # lines of memory.stat
    kernel_cache: str = ""  # a file with the kernel's share, most of which is caches of names and inodes


# By the controller's name in /proc/self/cgroup. Above memory.high a process lives, but hardly runs.
_LAYOUTS: Final = {
    "": _Layout(
        "sys/fs/cgroup",
        ("memory.max", "memory.high"),
        "memory.current",
        ("active_file", "inactive_file", "slab_reclaimable"),
    ),
    "memory": _Layout(
        "sys/fs/cgroup/memory",
        ("memory.limit_in_bytes",),
        "memory.usage_in_bytes",
        ("total_active_file", "total_inactive_file"),
        "memory.kmem.usage_in_bytes",
    ),
}


class MemoryGauge:
    """Reads the limits anew each time, since a container can be resized."""

    def __init__(self, allowed_bytes: int = 0, root: Path = Path("/"), *, spared_bytes: int = 0) -> None:
        """`allowed_bytes` bounds the resident memory, unless it is 0. `spared_bytes` of each shared limit are
        left to other processes."""
        self._spared_bytes = spared_bytes
        self._allowed_bytes = allowed_bytes
        self._groups = list(_groups(root))
        self._zfs_figures = str(root / "proc/spl/kstat/zfs/arcstats")
        self._process = psutil.Process()
        self._last = Memory(0, _NO_LIMIT)

    def read(self) -> Memory:
        with suppress(OSError, psutil.Error):  # such as for want of a descriptor
            own = self._process.memory_info()
            machine = psutil.virtual_memory()
            shared = [(machine.available + _zfs_cache(self._zfs_figures), machine.total)]
            shared += [found for group in self._groups if (found := _free_and_limit(*group))]
            bounds = [(free - self._spared_bytes, max(0, limit - free - own.rss)) for free, limit in shared]
            if self._allowed_bytes:
                bounds.append((self._allowed_bytes - own.rss, 0))
            for kind, used in (resource.RLIMIT_AS, own.vms), (resource.RLIMIT_DATA, getattr(own, "data", 0)):
                if 0 < (limit := resource.getrlimit(kind)[0]) < _NO_LIMIT:
                    bounds.append((limit - used, 0))
            free, others = min(bounds)
            self._last = Memory(own.rss, max(0, free), others)
        return self._last


def is_kept_in_memory(directory: str) -> bool:
    """Tells whether the files in a directory count against the limit of memory, as those of tmpfs do."""
    path = Path(directory).resolve()
    mounts = [each for each in psutil.disk_partitions(all=True) if path.is_relative_to(each.mountpoint)]
    nearest = max(reversed(mounts), key=lambda each: len(each.mountpoint), default=None)
    return nearest is not None and nearest.fstype in ("tmpfs", "ramfs")


def _groups(root: Path) -> Iterator[tuple[str, _Layout, bool]]:
    """The group of this process, and all above it. A container may see its own group as the top.

    The last item tells whether a group is the top."""
    try:
        lines = (root / "proc/self/cgroup").read_text(errors="replace").splitlines()
    except OSError:
        return
    for line in lines:
        controllers, _, place = line.partition(":")[2].partition(":")
        for layout in (_LAYOUTS[name] for name in controllers.split(",") if name in _LAYOUTS):
            group = Path(place.lstrip("/"))
            for directory in (root / layout.mount / each for each in (group, *group.parents)):
                with suppress(OSError):
                    if (directory / layout.limits[0]).exists():
                        yield str(directory), layout, directory == root / layout.mount


def _free_and_limit(directory: str, layout: _Layout, is_top: bool) -> tuple[int, int] | None:
    """Returns None for a group without a limit."""
    try:
        texts = [_text(f"{directory}/{name}").strip() for name in layout.limits]
        limit = min([_NO_LIMIT, *(int(text) for text in texts if text != "max")])
        figures = _text(f"{directory}/memory.stat") if limit < _NO_LIMIT or is_top else ""
        # The first version tells the limits of the groups above, which a container cannot see.
        limit = min(limit, _figure(figures, _ABOVE, _NO_LIMIT))
        if limit >= _NO_LIMIT:
            return None
        used = int(_text(f"{directory}/{layout.usage}"))
        used -= sum(_figure(figures, name) for name in layout.caches)
        if layout.kernel_cache:
            with suppress(FileNotFoundError):
                used -= int(_text(f"{directory}/{layout.kernel_cache}"))
        return limit - max(0, used), limit
    except FileNotFoundError, PermissionError, ValueError:
        return None  # the group is gone, or a sandbox shows only a part of it


def _zfs_cache(file: str) -> int:
    """Returns how much ZFS would give up. Linux does not count that as available."""
    try:
        figures = _text(file)
    except FileNotFoundError, PermissionError:
        return 0
    return max(0, _figure(figures, "size") - _figure(figures, "c_min"))


def _text(file: str) -> str:
    """Reads without a file object, which costs more than the reading. An idle node does this each second."""
    descriptor = os.open(file, os.O_RDONLY)
    try:
        return b"".join(iter(lambda: os.read(descriptor, 1 << 14), b"")).decode()
    finally:
        os.close(descriptor)


def _figure(text: str, name: str, default: int = 0) -> int:
    """Returns the number at the end of the line that begins with this name."""
    found = re.search(rf"\n{name} (?:.* )?(\d+)$", "\n" + text, re.MULTILINE)
    return int(found[1]) if found else default
