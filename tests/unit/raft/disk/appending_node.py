"""A log on a simulated disk that is appended to, with its reserve and its snapshots."""

from pathlib import Path

from raft.core.entries import EntryBatch, HardState, Recovered
from raft.disk.data_directory import DataDirectory
from raft.disk.preallocation import RESERVE_NAME
from raft.disk.segment import sequence_of
from raft.disk.wal import WriteAheadLog
from raft.storage import StorageFailed
from tests.unit.raft.disk.simulated import SimulatedDisk

HOME = Path("/data")
WAL = HOME / "wal"
SEGMENT_BYTES = 4096


class Node:
    """A log that is appended to, one entry a turn, and what it has acknowledged."""

    def __init__(self, disk: SimulatedDisk) -> None:
        self.disk = disk
        self.acknowledged = 0
        self.log = self._open()
        recovered = self.log.load()
        assert recovered.last_index == 0

    def _open(self) -> WriteAheadLog:
        return DataDirectory(HOME, "cluster", "n1", self.disk).open_log(segment_bytes=SEGMENT_BYTES)

    def turn(self, size: int = 200) -> None:
        index = self.acknowledged + 1
        self.log.append(HardState(1, "n1", 0), EntryBatch(index, [(1, 1, body(index, size))]))
        self.log.sync()
        self.acknowledged = index
        self.log.follow_up()

    def live_until_the_end(self, most_turns: int = 1000) -> StorageFailed:
        for _ in range(most_turns):
            try:
                self.turn()
            except StorageFailed as failure:
                return failure
        raise AssertionError(f"{most_turns} turns on a full disk")

    def restart(self) -> Recovered:
        self.disk.kill_process()
        self.log = self._open()
        recovered = self.log.load()
        self.check(recovered)
        return recovered

    def check(self, recovered: Recovered) -> None:
        assert recovered.last_index in (self.acknowledged, self.acknowledged + 1)
        for index, (_, _, found) in enumerate(recovered.entries, recovered.first_index):
            assert found == body(index, len(found))
        self.acknowledged = recovered.last_index

    def names(self) -> list[str]:
        return self.disk.list_directory(WAL)

    def segments(self) -> int:
        return sum(sequence_of(name) is not None for name in self.names())


def body(index: int, size: int) -> bytes:
    return (b"%d;" % index * size)[:size]


def ready_node(turns: int = 3) -> Node:
    """It has its reserve, and a spare that is begun."""
    node = Node(SimulatedDisk())
    for _ in range(turns):
        node.turn()
    assert not node.log.check_space().gave_up
    assert not node.log.check_space().gave_up
    assert RESERVE_NAME in node.names()
    return node


def take_snapshot(node: Node) -> None:
    node.log.begin_snapshot(2, 1, b"configuration")
    for _ in range(3):
        node.log.check_draft_room()
        node.log.append_snapshot(bytes(500))
    node.log.commit_snapshot(replaces_log=False)
