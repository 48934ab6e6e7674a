"""recover(): the directory of one survivor begins another cluster."""

import shutil
from contextlib import closing
from itertools import count

import pytest

from kvstore.backup.recover import Recovery
from raft import EntryKind
from raft.changes import Verb
from raft.disk.data_directory import DataDirectory
from raft.disk.file_system import OsFiles
from raft.disk.refounding import refound
from raft.fence_mark import FenceMark
from raft.replica import recover
from raft.storage import DirectoryInUse, StorageError, WrongDirectory
from tests.unit.raft.deployment import Deployment, add, change, total, until

CLUSTER = f"{0:016x}"


@pytest.fixture
def site(tmp_path):
    with Deployment(tmp_path) as site:
        yield site


def content(path):
    """The snapshot and the entries after it, without the configurations."""
    with closing(DataDirectory(path, CLUSTER, "n1")) as directory, closing(directory.open_log()) as log:
        found = log.load()
    return found.snapshot._replace(configuration=b""), [
        (index, term, kind == EntryKind.CONFIGURATION or body)
        for index, (term, kind, body) in enumerate(found.entries, found.first_index)
        if index > found.snapshot.index
    ]


@pytest.mark.parametrize("listed", [(), ("n2", "n3")])
def test_a_survivor_goes_on_and_grows_apart_from_the_old_members(site, listed, caplog):
    site.found("n1", "n2", "n3")
    site.close()
    recover(site.path / "n1", site.members("n1"))
    survivor = site.start("n1", *listed)
    assert add(survivor, 1) == 6
    old, other = site.start("n2", "n1", "n3"), site.start("n3", "n1", "n2")
    assert add(old, 100) == 105
    until(lambda: "event=other_cluster" in caplog.text)
    assert (add(survivor, 1), total(other)) == (7, 105)
    old.stop()
    other.stop()
    shutil.rmtree(site.path / "n2")
    new = site.start("n2", "n1", joins=True)
    assert change(survivor, Verb.ADD_VOTER, "n2", addresses=site.members("n2")).voters == {"n1", "n2"}
    assert add(new, 1) == 8


@pytest.mark.parametrize("joins", [False, True])
def test_a_cluster_moves_to_other_addresses(site, joins):
    first, *_ = site.found("n1", "n2", "n3")
    first.wait_for(first.take_snapshot())
    add(first, 1)
    site.close()
    site.at = {"n1": site.at["n4"], "n2": site.at["n5"], "n3": site.at["n6"]}
    recover(site.path / "n1", site.at)
    for name in ("n2", "n3"):
        shutil.rmtree(site.path / name)
    first, second, third = (site.start(name, *site.at, joins=joins) for name in site.at)
    assert (total(second), total(third)) == (6, 6)
    until(
        lambda: all(len(each.members.voters) == 3 and not each.members.is_joint for each in (second, third))
    )
    first.stop()
    assert add(second, 1) == 7


class Failing:
    """The real files, on which every change fails after some have succeeded."""

    hold = None

    def __init__(self, left):
        self.left = left

    def __getattr__(self, name):
        def call(*arguments):
            if name in ("create", "pwrite", "rename", "fsync_directory"):
                self.left -= 1
                if self.left < 0:
                    raise OSError("interrupted")
            return getattr(OsFiles(), name)(*arguments)

        return call


def test_a_recovery_that_is_interrupted_anywhere_keeps_snapshot_entries_and_indexes(site):
    [replica] = site.found("n1")
    replica.wait_for(replica.take_snapshot())
    add(replica, 1)
    site.close()
    before, refusals = content(site.path / "n1"), []
    for calls in count():
        copy, files = shutil.copytree(site.path / "n1", site.path / "copy"), Failing(calls)
        try:
            refound(copy, site.members("n1"), files)
        except StorageError:
            assert files.left < 0
        if files.left >= 0:
            break
        try:
            assert content(copy) == before
        except WrongDirectory as refusal:
            refusals.append(refusal.remedy)
        recover(copy, site.members("n1"))
        assert content(copy) == before
        shutil.rmtree(copy)
    assert refusals
    assert all("recover() again" in each for each in refusals)


def test_a_directory_that_cannot_begin_a_cluster_is_refused(site):
    path, members = site.path / "n1", site.members("n1")
    with closing(DataDirectory(path, CLUSTER, "n1")), pytest.raises(DirectoryInUse):
        recover(path, members)
    with pytest.raises(ValueError, match="belongs to n1"):
        recover(path, site.members("n2"))
    with pytest.raises(WrongDirectory, match="expected 'entries'"):
        recover(path, members)
    with closing(DataDirectory(path, CLUSTER, "n1")) as directory:
        directory.fence().put_up(FenceMark(1, 2, 3, "its state differs"))
    with pytest.raises(WrongDirectory, match="its state differs"):
        recover(path, members)
    DataDirectory(site.path / "store", CLUSTER, "n1", members={}).close()
    with pytest.raises(WrongDirectory, match="assent cluster recover"):
        recover(site.path / "store", members)


def test_the_recovery_of_a_store_leaves_the_directory_of_a_replica_alone(site):
    def files():
        return {path: path.is_dir() or path.read_bytes() for path in site.path.rglob("*")}

    site.found("n1")
    site.close()
    before = files()
    with pytest.raises(WrongDirectory, match=r"raft\.replica\.recover"):
        Recovery(site.path / "n1")
    assert files() == before
