"""A running log finds damage in its files, and its replica replaces them."""

import errno
import os
import shutil
from contextlib import closing
from pathlib import Path
from random import Random

import pytest

from raft.core.entries import EntryBatch, HardState
from raft.disk import scrub
from raft.disk.data_directory import DataDirectory
from raft.disk.file_system import OsFiles
from raft.disk.segment import Identity
from raft.disk.wal import WriteAheadLog
from tests.promises.golden.catalog import NODES, RESTORED, described
from tests.unit.raft.replicas import HandCluster
from tests.unit.raft.snapshot_replicas import SETTINGS, add_up

STEPS = 120  # several passes over the small logs below
WHO = Identity("cluster", "n1")


class Watched(OsFiles):
    """Does not wait for the disk, and lets reads of one file fail."""

    def __init__(self):
        self.failing, self.code, self.read_bytes = None, errno.EIO, 0

    def fsync_directory(self, path):
        pass

    def fdatasync(self, descriptor):
        pass

    def start_writeback(self, descriptor, offset, length_bytes):
        pass

    def open(self, path):
        if path == self.failing:
            raise OSError(self.code, os.strerror(self.code))
        return super().open(path)

    def pread(self, descriptor, length_bytes, offset):
        data = super().pread(descriptor, length_bytes, offset)
        self.read_bytes += len(data)
        return data


@pytest.fixture(autouse=True)
def small_slices(monkeypatch):
    monkeypatch.setattr(scrub, "REST_STEPS", 1)
    monkeypatch.setattr(scrub, "SLICE_BYTES", 1024)
    monkeypatch.setattr("raft.disk.snapshot_files.CHUNK_BYTES", 512)


def new_log(directory, files=None):
    files = files or Watched()
    if not directory.exists():
        WriteAheadLog.create(directory, files, WHO)
    return WriteAheadLog(directory, files, WHO, segment_bytes=4096)


def append(log, index, size_bytes):
    log.append(HardState(1, "n1", index - 1), EntryBatch(index, [(1, 1, b"x" * size_bytes)]))
    log.sync()


def take(log, index, size_bytes):
    log.begin_snapshot(index, 1, b"configuration")
    log.append_snapshot(b"s" * size_bytes)
    log.commit_snapshot(replaces_log=False)


@pytest.fixture
def files():
    return Watched()


@pytest.fixture
def log(tmp_path, files):
    with closing(new_log(tmp_path / "wal", files)) as log:
        log.load()
        for index, size_bytes in enumerate((10, 300, 2500, 10, 900, 1500, 10, 700, 20), 1):
            append(log, index, size_bytes)
        take(log, 5, 1300)
        yield log


def finds(log):
    return any(log.find_damage() for _ in range(STEPS))


def needed(directory):
    return sorted([*directory.glob("*.wal"), *directory.glob("snapshot-*")])


def test_a_flipped_bit_is_found_in_any_part_of_any_file(log, tmp_path):
    assert not finds(log) and len(needed(tmp_path / "wal")) > 3
    random = Random(1)
    for path in needed(tmp_path / "wal"):
        whole = path.read_bytes()
        for place in (*range(0, len(whole), 29), len(whole) - 1):
            path.write_bytes(
                whole[:place] + bytes([whole[place] ^ 1 << random.randrange(8)]) + whole[place + 1 :]
            )
            assert finds(log), f"byte {place} of {path.name}"
        path.write_bytes(whole)
    assert not finds(log)


@pytest.mark.parametrize(
    "spoil",
    [
        lambda data: data[:-1],
        lambda data: data[:512],
        lambda data: b"",
        lambda data: data + b"x",
        lambda data: data[:512] + bytes(len(data) - 512),
    ],
)
def test_a_file_that_is_cut_or_grown_or_zeroed_is_found(log, tmp_path, spoil):
    for path in needed(tmp_path / "wal"):
        whole = path.read_bytes()
        path.write_bytes(spoil(whole))
        assert finds(log), path.name
        path.write_bytes(whole)


def test_a_failed_read_is_damage_that_ends_nothing_and_a_lack_of_descriptors_is_none(log, tmp_path, files):
    for files.failing in needed(tmp_path / "wal"):
        files.code = errno.ENFILE
        assert not finds(log)
        files.code = errno.EIO
        assert finds(log)
    files.failing = None
    append(log, 10, 10)


@pytest.mark.parametrize("seed", range(10))
def test_files_that_grow_and_come_and_go_are_no_damage_and_a_step_reads_little(tmp_path, files, seed):
    random, last, covered = Random(seed), 0, 0
    with closing(new_log(tmp_path / "wal", files)) as log:
        log.load()
        for _ in range(600):
            chance = random.random() * (1 + seed)
            if chance < 0.3:
                append(log, last := last + 1, random.choice((1, 200, 950, 3000, 6000)))
            elif chance < 0.33 and last:
                take(log, covered := last, random.choice((0, 512, 3000)))
            elif chance < 0.5 and covered:
                log.compact(covered)
            elif chance < 0.52:
                log.end_segment()
            files.read_bytes = 0
            assert not log.find_damage()
            assert files.read_bytes < 6000 + 4 * scrub.SLICE_BYTES


@pytest.mark.parametrize("name", [*NODES, *RESTORED])
def test_the_files_of_each_version_are_no_damage(tmp_path, monkeypatch, name):
    monkeypatch.setattr(scrub, "SLICE_BYTES", 256 << 10)
    content = described(name)
    copy = shutil.copytree(Path(__file__).parents[3] / "promises/golden" / name, tmp_path / name)
    data = DataDirectory(copy, content["cluster_id"], content["node_id"])
    with closing(data), closing(data.open_log()) as log:
        log.load()
        assert not finds(log)


def flip(path):
    data = bytearray(path.read_bytes())
    data[min(530, len(data) - 1)] ^= 1
    path.write_bytes(data)


@pytest.mark.nightly(but_first=True)
@pytest.mark.parametrize("spoil", [flip, Path.unlink])
@pytest.mark.parametrize("place", [0, -2, -1], ids=["first segment", "last segment", "snapshot"])
@pytest.mark.parametrize("size", [1, 3])
def test_replicas_replace_what_is_damaged_also_while_they_are_idle(tmp_path, caplog, size, place, spoil):
    """The second time, the newest snapshot has the whole log already."""
    cluster = HandCluster(size=size, settings=SETTINGS)

    def start_all():
        for name in cluster.members:
            cluster.crash(name)
            cluster.disks[name] = new_log(tmp_path / name)
            cluster.start(name)

    def close_all():
        for log in cluster.disks.values():
            log.close()

    start_all()
    for _ in range(9):
        add_up(cluster, 10)
    for times in (1, 2):
        for name in cluster.members:
            spoil(needed(tmp_path / name)[place])
        assert cluster.run_until(lambda n=size * times: caplog.text.count("damage_replaced") == n, seconds=60)
    cluster.run(20)
    assert caplog.text.count("damage_found") == 2 * size
    close_all()
    start_all()
    assert cluster.finish(cluster.leader().propose(b"1")) == b"91"
    assert "damaged_snapshot" not in caplog.text
    close_all()
