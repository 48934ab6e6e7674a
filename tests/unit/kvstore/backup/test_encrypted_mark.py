"""The mark on data that needs keys: when it is made, and whom it refuses."""

import errno
import shutil
from types import SimpleNamespace

import pytest

from kvstore.backup.encrypted_mark import keep_encrypted
from raft.disk.file_system import OsFiles
from raft.storage import WrongDirectory


@pytest.fixture
def directory(tmp_path):
    (tmp_path / "wal").mkdir()
    (tmp_path / "wal" / "0000000001.wal").touch()
    return SimpleNamespace(path=tmp_path, files=OsFiles())


def test_data_needs_keys_from_the_first_start_with_them_until_the_mark_is_deleted(directory):
    for has_keys in (False, False, True, True):
        keep_encrypted(directory, has_keys=has_keys)
    with pytest.raises(WrongDirectory, match=r"delete .*wal/encrypted"):
        keep_encrypted(directory, has_keys=False)
    (directory.path / "wal" / "encrypted").unlink()
    keep_encrypted(directory, has_keys=False)


def test_a_full_disk_does_not_stop_a_node_with_keys(directory, monkeypatch):
    def refuse(*_):
        raise OSError(errno.ENOSPC, "full")

    monkeypatch.setattr(OsFiles, "create", refuse)
    keep_encrypted(directory, has_keys=True)


def test_a_missing_log_is_left_to_its_own_error(directory):
    shutil.rmtree(directory.path / "wal")
    keep_encrypted(directory, has_keys=True)
    assert not list(directory.path.iterdir())
