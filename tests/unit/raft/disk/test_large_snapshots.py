"""A large snapshot is read once at a start, and does not stay in the system's cache."""

from contextlib import closing

import pytest

from raft.core.entries import EntryBatch, HardState
from raft.disk import file_system, snapshot_files
from raft.disk.file_system import OsFiles
from raft.disk.segment import Identity
from raft.disk.wal import WriteAheadLog
from raft.storage import CorruptSnapshot, snapshot_content

WHO = Identity("cluster", "n1")
STEP = snapshot_files.CHUNK_BYTES
CONTENT = bytes(range(256)) * (8 * STEP // 256)


class Counting(OsFiles):
    read_bytes = 0

    def __init__(self):
        self.dropped = []

    def pread(self, descriptor, length_bytes, offset):
        self.read_bytes += length_bytes
        return super().pread(descriptor, length_bytes, offset)

    def start_writeback(self, descriptor, offset, length_bytes):
        self.dropped.append((offset, length_bytes))


@pytest.fixture(autouse=True)
def small_is_large(monkeypatch):
    monkeypatch.setattr(file_system, "CACHED_BYTES", STEP)
    monkeypatch.setattr(file_system, "_UNCACHED_STEP_BYTES", STEP)
    monkeypatch.setattr(snapshot_files, "CACHED_BYTES", STEP)


def saved(directory, *, is_compacted):
    """Returns the file of a log's only snapshot."""
    WriteAheadLog.create(directory, OsFiles(), WHO)
    with closing(WriteAheadLog(directory, OsFiles(), WHO, segment_bytes=8192)) as log:
        log.load()
        for index in range(1, 9):
            log.append(HardState(1, None, index - 1), EntryBatch(index, [(1, 1, b"x" * 3000)]))
            log.sync()
        log.begin_snapshot(7, 1, b"")
        for start in range(0, len(CONTENT), 300_001):
            log.append_snapshot(CONTENT[start : start + 300_001])
        log.commit_snapshot(replaces_log=False)
        while is_compacted and log.compact(7):
            pass
    return next(directory.glob("snapshot-*"))


def damage(file):
    data = bytearray(file.read_bytes())
    data[len(data) // 2] ^= 1
    file.write_bytes(data)


def test_a_start_reads_it_once_and_lets_the_system_drop_what_was_read(tmp_path):
    saved(tmp_path, is_compacted=True)
    files = Counting()
    with closing(WriteAheadLog(tmp_path, files, WHO, drops_bodies=True)) as log:
        meta = log.load().snapshot
        files.dropped.clear()
        assert b"".join(snapshot_content(log, meta)) == CONTENT
    assert files.read_bytes < 1.5 * len(CONTENT)
    assert files.dropped == [(number * STEP, STEP) for number in range(1, 7)]


def test_a_file_is_written_back_in_whole_steps(tmp_path):
    files, step = Counting(), file_system.WRITEBACK_STEP_BYTES
    disk = file_system.FailStop(files)
    for start in range(0, 3 * step, 300_001):
        disk.write_behind(tmp_path, 0, start, start + 300_001)
    assert files.dropped == [(number * step, step) for number in range(3)]


def test_damage_is_found_while_it_is_read(tmp_path):
    damage(saved(tmp_path, is_compacted=True))
    with closing(WriteAheadLog(tmp_path, OsFiles(), WHO, drops_bodies=True)) as log:
        meta = log.load().snapshot
        with pytest.raises(CorruptSnapshot, match="chunk 3 is damaged"):
            list(snapshot_content(log, meta))


def test_a_log_that_can_stand_in_for_a_damaged_one_still_does(tmp_path):
    damage(saved(tmp_path, is_compacted=False))
    with closing(WriteAheadLog(tmp_path, OsFiles(), WHO, drops_bodies=True)) as log:
        found = log.load()
    assert (found.snapshot, found.first_index, found.last_index) == (None, 1, 8)
