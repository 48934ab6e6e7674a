"""Whether the memory has room for a large answer."""

from types import SimpleNamespace

import pytest

from kvstore.process import headroom, memory_limit
from kvstore.process.memory_limit import Memory, is_kept_in_memory

MIB = 1 << 20


@pytest.fixture
def machine(monkeypatch):
    machine = SimpleNamespace(now=0.0, free_mib=100, collections=0)
    monkeypatch.setattr(headroom, "monotonic", lambda: machine.now)
    monkeypatch.setattr(headroom.MemoryGauge, "read", lambda _: Memory(0, machine.free_mib * MIB))

    def collect():
        machine.collections += 1
        return True

    machine.room = headroom.Headroom(
        24 * MIB, SimpleNamespace(free_spare_memory=collect, want_tidy=lambda: None)
    )
    return machine


def test_answers_count_before_the_system_shows_them(machine):
    assert sum(machine.room.admits(4 * MIB) for _ in range(100)) == 7
    machine.now += 0.01
    assert machine.room.admits(4 * MIB)


def test_what_other_processes_take_is_noticed(machine):
    assert machine.room.admits(1)
    machine.now, machine.free_mib = 0.1, 10
    assert not machine.room.admits(1) and machine.collections == 1


def test_memory_is_returned_once_after_the_last_answer_and_never_while_idle(machine):
    machine.room.admits(MIB)
    machine.free_mib = 50
    for machine.now in range(10):
        machine.room.tidy()
    assert machine.collections == 1


def test_the_nearest_and_latest_mount_tells_whether_files_are_in_memory(monkeypatch):
    mounts = [("/", "ext4"), ("/a", "ext4"), ("/a", "tmpfs"), ("/a/disk", "xfs")]
    found = [SimpleNamespace(mountpoint=place, fstype=kind) for place, kind in mounts]
    monkeypatch.setattr(memory_limit.psutil, "disk_partitions", lambda all: found)
    assert [is_kept_in_memory(each) for each in ("/a/b", "/a/disk/b", "/ab")] == [True, False, False]
