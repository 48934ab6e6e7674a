"""What is reported as written survives a loss of power, as the order of the system calls shows."""

import errno
import os
import stat

import pytest

from kvstore.archive.storage import Directory
from kvstore.system.durable_files import durable_file, make_durable_directory
from kvstore.system.key_files import write_encryption_key
from tests.harness.file_calls import FileCalls


def test_a_key_file_survives(tmp_path, monkeypatch):
    calls = FileCalls(monkeypatch)
    write_encryption_key(tmp_path / "key", bytes(32))
    assert calls.survives(tmp_path / "key") and os.listdir(tmp_path) == ["key"]


def test_a_file_of_an_archive_survives(tmp_path, monkeypatch):
    calls = FileCalls(monkeypatch)
    Directory(tmp_path).below("next").write("file", b"content")
    assert calls.survives(tmp_path / "next" / "file")


@pytest.mark.parametrize("path", ["file", "new/below/file", "x" + "ä" * 127], ids=["here", "below", "long"])
def test_a_file_survives_with_its_directories(tmp_path, monkeypatch, path):
    monkeypatch.chdir(tmp_path)
    calls = FileCalls(monkeypatch)
    make_durable_directory(os.path.dirname(path))
    for content in (b"first", b"second"):
        with durable_file(path) as file:
            file.write(content)
        assert calls.survives(path) and (tmp_path / path).read_bytes() == content


def test_a_failed_sync_leaves_the_former_file_and_no_draft(tmp_path, monkeypatch):
    def fail(descriptor):
        raise OSError(errno.EIO, "broken")

    (path := tmp_path / "file").write_bytes(b"former")
    monkeypatch.setattr(os, "fsync", fail)
    with pytest.raises(OSError, match="broken"), durable_file(path) as file:
        file.write(b"new")
    assert path.read_bytes() == b"former" and os.listdir(tmp_path) == ["file"]


def test_a_share_that_syncs_no_directories_takes_files(tmp_path, monkeypatch):
    def only_files(descriptor):
        if stat.S_ISDIR(os.fstat(descriptor).st_mode):
            raise OSError(errno.EINVAL, "not supported")

    monkeypatch.setattr(os, "fsync", only_files)
    write_encryption_key(tmp_path / "key", bytes(32))
    assert os.listdir(tmp_path) == ["key"]
    Directory(tmp_path).below("next").write("file", b"content")
    assert os.listdir(tmp_path / "next") == ["file"]
