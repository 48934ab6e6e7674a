"""Holds a directory by its descriptor, so that no call follows its path to another place.

A path leads elsewhere after a mount, an unmount, a rename, or the change of a symbolic link. A check before
each call would leave a gap. So the calls stay in the held directory, and its owner looks at the path in time.
"""

import os
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

from raft.disk.file_system import Descriptor, Files, OsFiles
from raft.storage import DirectoryChanged


class Held(NamedTuple):
    """One hold of a directory."""

    path: Path
    files: Files  # its calls for `path`, and for all below it, stay in the directory
    is_displaced: Callable[[], bool]  # whether `path` leads elsewhere, or has been seen to
    release: Callable[[], None]  # may be called again

    def check(self) -> None:
        if self.is_displaced():
            raise DirectoryChanged(self.path)


def hold(files: Files, path: Path) -> Held:
    """Hold the directory to which `files` lead `path` now. Raises OSError.

    Other files than the system's may have a method `hold`. Without one, their paths count as fixed.
    """
    if type(files) in (OsFiles, _HeldFiles):
        assert isinstance(files, OsFiles)
        held = _HeldFiles(files, path)
        return Held(path, held, held.is_displaced, held.release)
    own: Callable[[Path], Held] | None = getattr(files, "hold", None)
    return Held(path, files, lambda: False, lambda: None) if own is None else own(path)


class _HeldFiles(OsFiles):
    """The real file system, with one directory held. Each thread needs its own."""

    __slots__ = ("_absolute", "_descriptor", "_outer", "_path", "_was_displaced")

    def __init__(self, outer: OsFiles, path: Path) -> None:
        self._path = path
        self._outer = outer if isinstance(outer, _HeldFiles) else None
        self._absolute = path.absolute()  # a program may change its working directory
        self._descriptor = outer._open(path, os.O_RDONLY | os.O_DIRECTORY)
        self._was_displaced = False

    def is_displaced(self) -> bool:
        if not self._was_displaced:
            try:
                self._was_displaced = not os.path.samestat(
                    os.stat(self._absolute), os.fstat(self._descriptor)
                )
            except FileNotFoundError, NotADirectoryError:
                self._was_displaced = True
            except OSError:
                pass  # it says nothing about the place, and a failing disk fails the next write
        return self._is_given_up()

    def _is_given_up(self) -> bool:
        """A path may lead back. By then the owner of an outer hold has begun anew."""
        return self._was_displaced or (self._outer is not None and self._outer._is_given_up())

    def release(self) -> None:
        descriptor, self._descriptor = self._descriptor, -1  # later calls fail, and reach no other file
        if descriptor >= 0:
            os.close(descriptor)

    def make_directory(self, path: Path) -> None:
        name, directory = self._locate(path)
        if directory is None:
            super().make_directory(path)
            return
        try:
            os.mkdir(name, 0o700, dir_fd=directory)
        except FileExistsError:
            os.close(self._open(path, os.O_RDONLY | os.O_DIRECTORY))  # fails for a file

    def _locate(self, path: Path) -> tuple[Path, Descriptor | None]:
        if path.is_relative_to(self._path):
            return path.relative_to(self._path), self._descriptor
        return path, None
