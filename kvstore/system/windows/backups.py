"""As much of `Files` as it takes to write one backup on Windows, and to read it. One thread uses a file."""

import os
import sys
from pathlib import Path

from kvstore.system.windows import files
from raft.disk.file_system import Descriptor, OsFiles

assert sys.platform == "win32"


class BackupFiles(OsFiles):
    def lock(self, path: Path) -> Descriptor:
        return files.open_private(str(path), must_be_new=False)

    def open(self, path: Path) -> Descriptor:
        return os.open(path, os.O_RDONLY | os.O_BINARY)

    def pread(self, descriptor: Descriptor, length_bytes: int, offset: int) -> bytes:
        os.lseek(descriptor, offset, os.SEEK_SET)
        return os.read(descriptor, length_bytes)

    def pwrite(self, descriptor: Descriptor, data: bytes, offset: int) -> int:
        os.lseek(descriptor, offset, os.SEEK_SET)
        return os.write(descriptor, data)

    def fdatasync(self, descriptor: Descriptor) -> None:
        os.fsync(descriptor)

    def rename(self, source: Path, target: Path) -> None:
        os.replace(source, target)

    def fsync_directory(self, path: Path) -> None:
        files.sync_folder(str(path))
