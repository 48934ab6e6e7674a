"""A process that has too many files open, at every call of the storage that opens one.

No such call has changed anything when it fails. So it is made again where a descriptor is kept for it, given
up where it can wait, and else an end that does not blame the disk.
"""

import errno
import os
import resource
from pathlib import Path

import pytest

import raft.disk.file_system
from raft.disk.file_system import OsFiles
from raft.storage import DiskFull, NoDescriptor, StorageFailed, TooManyOpenFiles
from tests.unit.raft.disk.appending_node import ready_node, take_snapshot
from tests.unit.raft.disk.descriptors import no_descriptors_left
from tests.unit.raft.disk.simulated import SimulatedDisk
from tests.unit.raft.disk.wal_life import Life, goes_on, recover, undisturbed

OPENING = ["create", "open", "read", "list_directory", "fsync_directory", "lock"]


def no_descriptor(number: int = errno.EMFILE) -> OSError:
    return OSError(number, os.strerror(number))


@pytest.mark.parametrize("number", [errno.EMFILE, errno.ENFILE])
@pytest.mark.parametrize("call", OPENING)
def test_no_call_without_a_descriptor_loses_anything_or_blames_the_disk(call: str, number: int) -> None:
    ended = 0
    calls = undisturbed()[1].calls.count(call)
    assert calls > 0
    for place in range(calls):
        life, disk = Life(), SimulatedDisk()
        disk.fail_at(place, no_descriptor(number), call)
        try:
            life.live(disk)
        except TooManyOpenFiles as error:
            ended += 1
            assert "The disk is well" in str(error) and "ulimit -n" in str(error)
            if life.log is not None:
                with pytest.raises(TooManyOpenFiles):  # and says the same from then on
                    life.log.sync()
        disk.lose_power(False)
        recovered = recover(disk)
        life.check(recovered)
        goes_on(disk, recovered)
    assert ended < calls if call == "create" else ended == calls  # the log's next segment can wait


def test_a_snapshot_without_a_descriptor_is_given_up_and_taken_later() -> None:
    node = ready_node()
    node.disk.fail_at(0, no_descriptor(), "create")
    with pytest.raises(NoDescriptor, match="could not be opened") as caught:
        take_snapshot(node)
    assert isinstance(caught.value, DiskFull)  # as all that can wait until there is more of something
    node.turn()
    assert not node.log.check_space().gave_up  # or the cluster would refuse puts
    take_snapshot(node)
    node.restart()


def test_files_are_opened_though_connections_have_taken_all_descriptors(tmp_path: Path) -> None:
    files, path = OsFiles(), tmp_path / "file"
    with no_descriptors_left() as limit:
        files.make_directory(tmp_path / "a" / "b")
        files.close(files.create(path))
        descriptor = files.open(path)
        files.pwrite(descriptor, b"content", 0)
        assert files.read(path) == b"content"
        assert sorted(files.list_directory(tmp_path)) == ["a", "file"]
        files.fsync_directory(tmp_path)
        files.close(files.lock(path))
        files.close(descriptor)
        with pytest.raises(FileExistsError):
            files.create(path)
        assert resource.getrlimit(resource.RLIMIT_NOFILE) == limit


def test_without_any_descriptor_the_error_is_the_systems(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(raft.disk.file_system, "KEPT_DESCRIPTORS", 0)
    with no_descriptors_left(), pytest.raises(OSError, match=os.strerror(errno.EMFILE)):
        OsFiles().create(tmp_path / "file")
    assert not (tmp_path / "file").exists()


def test_a_program_that_catches_failures_of_the_storage_catches_this_one() -> None:
    assert issubclass(TooManyOpenFiles, StorageFailed)
