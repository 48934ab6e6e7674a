"""macOS, pretended: only F_FULLFSYNC gets data out of a drive's cache, and some file systems refuse it."""

import errno
import os
from pathlib import Path

import pytest

import raft.disk.file_system
from raft.disk.file_system import OsFiles

FULL_SYNC = 51


class Drive:
    """Answers a full sync with an error, and counts the ordinary ones."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, answer: int) -> None:
        self.syncs = 0
        self._answer = answer
        monkeypatch.setattr(raft.disk.file_system, "_FULL_SYNC", FULL_SYNC)
        monkeypatch.setattr(raft.disk.file_system.fcntl, "fcntl", self._sync_fully)
        monkeypatch.setattr(raft.disk.file_system.os, "fsync", self._sync)
        monkeypatch.delattr(raft.disk.file_system.os, "fdatasync")

    def _sync_fully(self, _descriptor: int, command: int) -> int:
        assert command == FULL_SYNC
        if self._answer:
            raise OSError(self._answer, os.strerror(self._answer))
        return 0

    def _sync(self, _descriptor: int) -> None:
        self.syncs += 1


@pytest.mark.parametrize(
    ("answer", "syncs"), [(0, 0), (errno.ENOTSUP, 1), (errno.EINVAL, 1), (errno.ENOTTY, 1)]
)
def test_a_file_system_without_a_full_sync_gets_an_ordinary_one(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, answer: int, syncs: int
) -> None:
    drive = Drive(monkeypatch, answer)
    with (tmp_path / "file").open("wb") as file:
        OsFiles().fdatasync(file.fileno())
    assert drive.syncs == syncs


def test_a_full_sync_that_failed_is_not_repeated(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The second one could succeed, though the data never reached the drive."""
    drive = Drive(monkeypatch, errno.EIO)
    with (tmp_path / "file").open("wb") as file, pytest.raises(OSError, match=os.strerror(errno.EIO)):
        OsFiles().fdatasync(file.fileno())
    assert drive.syncs == 0
