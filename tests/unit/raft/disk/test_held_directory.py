"""A data directory whose path leads elsewhere while it is open, or into which other data is put."""

import errno
import os
import shutil
from pathlib import Path

import pytest

from raft.core.entries import EntryBatch, HardState
from raft.disk import scrub
from raft.disk.data_directory import DataDirectory
from raft.disk.directory_from_snapshot import restore_directory
from raft.disk.file_system import OsFiles
from raft.disk.held_directory import hold
from raft.storage import DirectoryChanged, SnapshotMeta
from tests.unit.raft.disk.simulated import SimulatedDisk, compact_wholly, write


def contents(folder: Path) -> dict[Path, bytes]:
    return {path.relative_to(folder): path.read_bytes() for path in folder.rglob("*") if path.is_file()}


def opened(path: Path, cluster_id: str = "c1", files=None):
    directory = DataDirectory(path, cluster_id, "n1", files, storage_id="5")
    log = directory.open_log(segment_bytes=4096)
    log.load()
    return directory, log


def work(log, first: int, last: int) -> None:
    """Makes segments and a snapshot, and deletes the older ones."""
    for index in range(first, last + 1):
        write(log, HardState(1, "n1", index - 1), EntryBatch(index, [(1, 1, b"x" * 1000)]))
    log.begin_snapshot(last, 1, b"configuration")
    log.append_snapshot(b"state")
    log.commit_snapshot(replaces_log=False)
    compact_wholly(log, last)


def volume(path: Path, cluster_id: str = "c2") -> dict[Path, bytes]:
    directory, log = opened(path, cluster_id)
    work(log, 1, 5)
    log.close()
    directory.close()
    return contents(path)


@pytest.mark.parametrize("part", ["", "wal"])
@pytest.mark.parametrize("cluster_id", ["c1", "c2"])
def test_no_call_follows_the_path_to_another_directory(tmp_path, part, cluster_id):
    data = tmp_path / "data"
    volume(tmp_path / "volume", cluster_id)
    before = contents(tmp_path / "volume" / part)
    descriptors = len(os.listdir("/dev/fd"))
    directory, log = opened(data)
    log.check_space()
    (data / part).rename(tmp_path / "hidden")
    (tmp_path / "volume" / part).rename(data / part)
    work(log, 1, 20)
    directory.forget_members()
    assert not any(log.find_damage() for _ in range(2 * scrub.REST_STEPS))
    with pytest.raises(DirectoryChanged, match="mounted"):
        log.check_space()
    directory.close()
    assert contents(data / part) == before
    assert len(os.listdir("/dev/fd")) == descriptors


def test_a_node_goes_on_if_it_cannot_look_at_its_identity(tmp_path, monkeypatch):
    def fail(*_):
        raise OSError(errno.EIO, "unreadable")

    directory, log = opened(tmp_path)
    monkeypatch.setattr(OsFiles, "read", fail)
    log.check_space()
    work(log, 1, 5)
    log.close()
    directory.close()


def test_a_changed_link_and_a_path_that_leads_nowhere_are_noticed(tmp_path):
    for name in ("one", "two"):
        (tmp_path / name).mkdir()
    (tmp_path / "link").symlink_to("one")
    linked, plain = hold(OsFiles(), tmp_path / "link"), hold(OsFiles(), tmp_path / "one")
    (tmp_path / "link").unlink()
    (tmp_path / "link").symlink_to("two")
    assert linked.is_displaced() and not plain.is_displaced()
    (tmp_path / "one").rmdir()
    assert plain.is_displaced()
    linked.release()
    plain.release()


def test_a_program_may_change_its_working_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    directory, log = opened(Path("data"))
    monkeypatch.chdir("/")
    log.check_space()
    work(log, 1, 10)
    log.close()
    directory.close()


def test_a_restore_does_not_begin_in_a_directory_that_its_node_has_given_up(tmp_path):
    data = tmp_path / "data"
    data.mkdir()
    own = hold(OsFiles(), data)
    threads = hold(own.files, data)
    data.rename(tmp_path / "away")
    assert own.is_displaced()
    own.release()
    (tmp_path / "away").rename(data)
    with pytest.raises(DirectoryChanged):
        restore_directory(data, "c1", "n1", "5", SnapshotMeta(1, 1, b"", 0, 0), [b"x"], threads.files)
    threads.release()
    assert not contents(data)


@pytest.mark.parametrize("pattern", ["identity", "wal/snapshot-*", "wal/*.wal"])
def test_an_intact_file_of_another_cluster_is_no_damage(tmp_path, pattern):
    volume(tmp_path / "other")
    directory, log = opened(tmp_path / "data")
    work(log, 1, 5)
    for path in (tmp_path / "other").glob(pattern):
        shutil.copy(path, tmp_path / "data" / path.relative_to(tmp_path / "other"))
    with pytest.raises(DirectoryChanged):
        for _ in range(2 * scrub.REST_STEPS):
            log.check_space()
            assert not log.find_damage()
    directory.close()


def test_compaction_leaves_the_snapshot_of_another_cluster(tmp_path):
    volume(tmp_path / "other")
    directory, log = opened(tmp_path / "data")
    [foreign] = (tmp_path / "other/wal").glob("snapshot-*")
    copy = Path(shutil.copy(foreign, tmp_path / "data/wal"))
    work(log, 1, 10)
    log.close()
    directory.close()
    assert copy.read_bytes() == foreign.read_bytes()


@pytest.mark.parametrize("pattern", ["snapshot-*", "*.wal"])
def test_damage_is_found_although_the_cache_drops_no_part_of_a_file(pattern):
    disk = SimulatedDisk()
    _, log = opened(Path("/data"), files=disk)
    work(log, 1, 5)
    path = min(path for path in disk.names if path.match(pattern))
    disk.names[path].durable[20] ^= 1
    assert any(log.find_damage() for _ in range(2 * scrub.REST_STEPS))
