"""Follows the system calls of this process, to tell which files a loss of power would leave whole."""

import os
from pathlib import Path


class FileCalls:
    """Content counts if it was synced before it got its name, and a name if its folder was synced after."""

    def __init__(self, monkeypatch):
        self._synced = {}  # sizes by inode
        self._named_whole = {}  # by path
        self._unsynced_names = {}  # the inodes of their directories, by path
        notes = dict.fromkeys(("fsync", "fdatasync"), self._sync) | {"mkdir": self._enter}
        for name, note in (notes | dict.fromkeys(("rename", "replace", "link"), self._name)).items():
            if hasattr(os, name):
                monkeypatch.setattr(os, name, _followed(getattr(os, name), note))

    def _sync(self, descriptor):
        found = os.fstat(descriptor)
        self._synced[found.st_ino] = found.st_size
        self._unsynced_names = {path: at for path, at in self._unsynced_names.items() if at != found.st_ino}

    def _enter(self, path, *_):
        self._unsynced_names[Path(path).resolve()] = Path(path).resolve().parent.stat().st_ino

    def _name(self, _, target):
        found = os.stat(target)
        self._named_whole[Path(target).resolve()] = self._synced.get(found.st_ino) == found.st_size
        self._enter(target)

    def survives(self, path):
        path = Path(path).resolve()
        return self._named_whole.get(path, False) and not self._unsynced_names.keys() & {path, *path.parents}


def _followed(call, note):
    def followed(*arguments, **options):
        call(*arguments, **options)
        if not any(value for name, value in options.items() if name.endswith("dir_fd")):
            note(*arguments)

    return followed
