"""How often a node checks its free disk space, and whether other programs have used it up."""

import pytest

from raft.replication.disk_space_check import CHECK_SECONDS, MIN_GROWTH_BYTES, DiskSpace
from raft.storage import MemoryStorage, Space, Usage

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


class SharedDisk(MemoryStorage):
    """Has 300 MiB, and is low above 200."""

    taken = Usage(0, 0)

    def check_space(self) -> Space:
        return Space(300 * MIB - sum(self.taken), 4 * MIB, False)

    def usage(self) -> Usage:
        return self.taken


@pytest.mark.parametrize(
    ("own_and_others_mib", "is_crowded"),
    [
        pytest.param([(5, 170), (25, 170), (35, 170)], False, id="the store grows beside a system"),
        pytest.param([(5, 170), (30, 170), (31, 170), (31, 175)], False, id="and the system grows a little"),
        pytest.param([(5, 10), (5, 290)], True, id="a large file comes"),
        pytest.param([(5, 10), (150, 10), (150, 60)], True, id="a file comes to a large store"),
        pytest.param([(5, 10), (5, 194), (15, 195)], True, id="files grow slowly"),
        pytest.param([(5, 10), (35, 70), (70, 140)], True, id="three nodes share the disk"),
        pytest.param([(5, 250), (30, 250)], True, id="low at the start, of other files"),
        pytest.param([(200, 50)], False, id="low at the start, of the store"),
    ],
)
def test_a_low_disk_is_crowded_if_other_files_have_filled_it(own_and_others_mib, is_crowded) -> None:
    watch = DiskSpace(disk := SharedDisk(), lambda *_: None, 96 * MIB)
    for own_mib, others_mib in own_and_others_mib:
        disk.taken = Usage(own_mib * MIB, others_mib * MIB)
        watch.check(0.0, 0)
    assert watch.is_low and watch.is_crowded is is_crowded
