"""Tells how much more memory this process may take before the system ends it.

The least of these counts: what its control groups leave (those of a container or of a systemd unit), what its
resource limits leave, what the machine has available, and what the operator allows. The cache of files counts
as free, because the system gives it up first.
"""

from __future__ import annotations

import resource
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

import psutil

_NO_LIMIT: Final = 1 << 60  # the first version of control groups has a number for that


class Memory(NamedTuple):
    own_bytes: int  # resident
    free_bytes: int

    @property
    def most_bytes(self) -> int:
        return self.own_bytes + self.free_bytes


class _Layout(NamedTuple):
    """The files of one version of control groups."""

    mount: str
    limits: tuple[str, ...]
    usage: str
    caches: tuple[str, ...]  # lines of memory.stat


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
    ),
}


class MemoryGauge:
    """Reads the limits anew each time, since a container can be resized."""

    def __init__(self, allowed_bytes: int = 0, root: Path = Path("/")) -> None:
        """`allowed_bytes` bounds the resident memory, unless it is 0."""
        self._allowed_bytes = allowed_bytes
        self._groups = list(_groups(root))
        self._process = psutil.Process()
        self._last = Memory(0, _NO_LIMIT)

    def read(self) -> Memory:
        with suppress(OSError, psutil.Error):  # such as for want of a descriptor
            own = self._process.memory_info()
            free = [psutil.virtual_memory().available]
            if self._allowed_bytes:
                free.append(self._allowed_bytes - own.rss)
            for kind, used in (resource.RLIMIT_AS, own.vms), (resource.RLIMIT_DATA, getattr(own, "data", 0)):
                if 0 < (limit := resource.getrlimit(kind)[0]) < _NO_LIMIT:
                    free.append(limit - used)
            free += [_free_in(directory, layout) for directory, layout in self._groups]
            self._last = Memory(own.rss, max(0, min(free)))
        return self._last


def _groups(root: Path) -> Iterator[tuple[Path, _Layout]]:
    """The group of this process, and all above it. A container may see its own group as the top."""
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
                        yield directory, layout


def _free_in(directory: Path, layout: _Layout) -> int:
    try:
        texts = [(directory / name).read_text().strip() for name in layout.limits]
        limit = min(_NO_LIMIT if text == "max" else int(text) for text in texts)
        if limit >= _NO_LIMIT:
            return _NO_LIMIT
        used = int((directory / layout.usage).read_text())
        lines = (line.split() for line in (directory / "memory.stat").read_text().splitlines())
        return limit - used + sum(int(words[1]) for words in lines if words and words[0] in layout.caches)
    except (FileNotFoundError, PermissionError, ValueError, IndexError):
        return _NO_LIMIT  # the group is gone, or a sandbox shows only a part of it
