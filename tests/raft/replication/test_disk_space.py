"""How often a node looks at the room on its disk."""

from __future__ import annotations

from raft.replication.disk_space_check import CHECK_SECONDS, MIN_GROWTH_BYTES, DiskSpace
from raft.storage import MemoryStorage, Space

MIB = 1 << 20


class Disk(MemoryStorage):
    free_mib = 100

    def check_space(self) -> Space:
        return Space(self.free_mib * MIB, 4 * MIB, False)


def test_a_disk_that_fills_up_quickly_is_looked_at_sooner() -> None:
    """In a second it was filled to its last byte, and there was no room left for what frees some."""
    disk, said = Disk(), list[object]()
    watch = DiskSpace(disk, lambda _, message: said.append(message), 16 * MIB)
    watch.check(10.0, 50 * MIB)
    assert watch.due_at(50 * MIB) == watch.due_at(90 * MIB) == 10.0 + CHECK_SECONDS
    assert watch.due_at(91 * MIB) == 0.0  # half of what may still be written
    disk.free_mib = 21
    watch.check(10.1, 91 * MIB)
    assert watch.due_at(91 * MIB + MIN_GROWTH_BYTES) == 10.1 + CHECK_SECONDS
    assert watch.due_at(5 * MIB) == 10.1 + CHECK_SECONDS  # a snapshot was taken
    assert watch.due_at(7 * MIB) == 0.0
    assert not said
    disk.free_mib = 19
    watch.check(10.2, 7 * MIB)
    assert len(said) == 1 and watch.due_at(500 * MIB) == 10.2 + CHECK_SECONDS  # nothing grows any more


def test_room_is_kept_for_a_snapshot_that_was_put_off() -> None:
    watch = DiskSpace(Disk(), lambda *_: None, 16 * MIB)
    watch.check(10.0, 0)
    assert not watch.is_low
    watch.check(11.0, 0, 2048 * MIB)
    assert watch.is_low
