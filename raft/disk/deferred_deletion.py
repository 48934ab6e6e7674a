"""Deletes large files in small steps, so that no turn takes long.

A file system needs tens of milliseconds to free a large file in one call. So the name is deleted at once, and
the space is freed in steps through an open descriptor. If the process ends, the system frees the rest.
A file that a hard link or a running copy may still reach is only closed, and so stays whole.

After a loss of power, a file system may have kept any of the name changes that were not synced. So a name is
deleted only when the deletion of the one before is durable. A log is released from its beginning on, and its
remaining segments must stay an unbroken run. Such a sync is a step of its own.
"""

from collections.abc import Callable
from functools import wraps
from pathlib import Path
from typing import Final

from raft.disk.file_system import Descriptor, FailStop

STEP_BYTES: Final = 2 << 20  # about a millisecond


class DeferredDeletion:
    """The files to be deleted. Owned by one log; all of them are in its directory."""

    __slots__ = ("_directory", "_disk", "_files", "_name_is_gone")

    def __init__(self, directory: Path, disk: FailStop) -> None:
        self._directory = directory
        self._disk = disk
        self._files: list[tuple[Path, Descriptor, int]] = []  # the number is the bytes that are left
        self._name_is_gone = True  # the last deletion of a name is durable; if not, the file may come back

    def add(self, path: Path, most_bytes: int) -> None:
        """Delete the name of a file. If the file has more than `most_bytes`, this takes longer."""
        self.sync_name()
        disk, files = self._disk, self._disk.files
        self._name_is_gone = False
        if most_bytes <= STEP_BYTES:
            disk.call(path, _unless_gone(files.unlink), path)
            return
        descriptor = disk.call(path, _unless_gone(files.open), path)
        if descriptor is None:
            return
        self._files.append((path, descriptor, most_bytes))
        # Not by reading the file: a bad sector in a useless file must not end the node.
        left_bytes = disk.call(path, files.size_bytes, descriptor)
        disk.call(path, files.unlink, path)
        if left_bytes > STEP_BYTES:
            self._files[-1] = path, descriptor, left_bytes
        else:
            self._files.pop()
            disk.close(descriptor)

    def left_bytes(self) -> int:
        """The room that files still take although their names are gone."""
        return sum(left_bytes for _, _, left_bytes in self._files)

    def sync_name(self) -> bool:
        """Make the last deletion of a name durable. Return False if it already was.

        Otherwise a loss of power could bring back a file with a part missing.
        """
        if self._name_is_gone:
            return False
        self._disk.call(self._directory, self._disk.files.fsync_directory, self._directory)
        self._name_is_gone = True
        return True

    def step(self) -> bool:
        """Make a deleted name durable, or free some space. Return whether there was anything to do."""
        if self.sync_name():
            return True
        if not self._files:
            return False
        disk, files = self._disk, self._disk.files
        path, descriptor, left_bytes = self._files[-1]
        is_private = disk.call(path, files.is_private, descriptor)
        self._files.pop()
        if not is_private:
            files.close_in_background(descriptor)
            return True
        left_bytes = (left_bytes - 1) // STEP_BYTES * STEP_BYTES  # a cut within a block would read that block
        self._files.append((path, descriptor, left_bytes))
        disk.call(path, files.truncate, descriptor, left_bytes)
        if not left_bytes:
            self._files.pop()
            disk.close(descriptor)
        return True

    def close(self) -> None:
        """Close all files. The system frees the space that is left."""
        while self._files:
            self._disk.close(self._files.pop()[1])


def _unless_gone[Result](call: Callable[[Path], Result]) -> Callable[[Path], Result | None]:
    """The loss of a file that is no longer needed must not end the node."""

    @wraps(call)
    def lenient(path: Path) -> Result | None:
        try:
            return call(path)
        except FileNotFoundError:
            return None

    return lenient
