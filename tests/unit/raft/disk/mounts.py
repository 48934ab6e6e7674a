"""A simulated mount point: paths lead to the disk that is mounted, and what is open stays where it was."""

from pathlib import Path

from raft.disk.held_directory import Held
from tests.unit.raft.disk.simulated import SimulatedDisk

_BY_PATH = {
    "make_directory",
    "list_directory",
    "fsync_directory",
    "rename",
    "unlink",
    "read",
    "free_bytes",
    "usage",
    "is_sparse",
}
_OPENING = {"create", "open", "lock"}


class MountPoint:
    """Stands in for Files. A descriptor is a disk with one of its own. The test kills each disk's process."""

    def __init__(self, disk: SimulatedDisk) -> None:
        self.disk = disk

    def mount(self, disk: SimulatedDisk) -> None:
        """To unmount, mount the disk that was there before."""
        self.disk = disk

    def hold(self, path: Path) -> Held:
        return _Fixed(self, self.disk).hold(path)

    def __getattr__(self, name: str):
        def call(first, *rest):
            if name in _BY_PATH:
                return getattr(self.disk, name)(first, *rest)
            if name in _OPENING:
                return self.disk, getattr(self.disk, name)(first)
            disk, descriptor = first
            return getattr(disk, name)(descriptor, *rest)

        getattr(SimulatedDisk, name)  # no other names
        call.__name__ = name
        return call


class _Fixed(MountPoint):
    """The files of a held directory."""

    def __init__(self, point: MountPoint, disk: SimulatedDisk) -> None:
        super().__init__(disk)
        self._point = point
        self._was_displaced = False

    def hold(self, path: Path) -> Held:
        return Held(path, self, self._is_displaced, lambda: None)

    def _is_displaced(self) -> bool:
        self._was_displaced |= self._point.disk is not self.disk
        return self._was_displaced
