"""The life of a log on a simulated disk, which can be broken off at any call, and its recovery."""

from pathlib import Path
from typing import NamedTuple

import pytest

from raft.core.entries import Entry, EntryBatch, HardState, Recovered
from raft.disk.data_directory import DataDirectory
from raft.disk.wal import WriteAheadLog
from raft.storage import StorageFailed
from tests.unit.raft.disk.simulated import PowerLoss, SimulatedDisk

HOME = Path("/data")
WAL = HOME / "wal"
SEGMENT_BYTES = 2048
BIG = bytes(range(1, 251)) * 6


class Memory(NamedTuple):
    """What a node that recovers has to know. The commit index is only a hint, so it is looked at apart."""

    term: int
    voted_for: str | None
    entries: tuple[Entry, ...]


class Life:
    """What one node appended, in order, and how far it was told that this is durable."""

    def __init__(self) -> None:
        self.history = [Memory(0, None, ())]
        self.acknowledged = 0  # the place in the history that a sync has confirmed
        self.log: WriteAheadLog | None = None

    def live(self, disk: SimulatedDisk) -> None:
        """From the first start to a clean end: every kind of thing that happens to a log."""
        self.log = log = open_log(disk)
        log.load()
        self.turn((HardState(1, "n1", 0), batch(1, b"a", b"b")))
        self.turn((HardState(1, "n1", 2), batch(3, BIG)))
        self.turn((None, batch(4, bytes(2000))), (HardState(1, "n1", 3), batch(5, b"two records in a turn")))
        self.turn((HardState(1, "n1", 4), None))
        self.turn((HardState(2, None, 4), None))
        self.turn((HardState(2, "n2", 4), batch(5, b"instead", b"of it", term=2)))
        for index in range(7, 13):
            self.turn((None, batch(index, b"%d" % index * 300, term=2)))
        # Segments end in the middle of this turn, with records that are not written yet.
        self.turn(*((None, batch(index, b"%d" % index * 150, term=2)) for index in range(13, 25)))
        self.turn((HardState(3, "n3", 12), batch(25, b"last", term=3)))
        log.close()
        self.acknowledged = len(self.history) - 1

    def turn(self, *appended: tuple[HardState | None, EntryBatch | None]) -> None:
        assert self.log is not None
        for state, entries in appended:
            known = self.history[-1]
            if state is not None:
                self.history.append(known._replace(term=state.term, voted_for=state.voted_for))
            if entries is not None:
                kept = self.history[-1].entries[: entries.first_index - 1]
                self.history.append(self.history[-1]._replace(entries=(*kept, *entries.entries)))
            self.log.append(state, entries)
        self.log.sync()
        self.acknowledged = len(self.history) - 1
        self.log.follow_up()

    def check(self, recovered: Recovered) -> None:
        """Everything acknowledged, perhaps more of what was appended, and nothing else."""
        found = memory_of(recovered)
        assert found in self.history[self.acknowledged :], (self.acknowledged, found)
        assert recovered.hard_state.commit_index <= min(12, len(found.entries))


def memory_of(recovered: Recovered) -> Memory:
    assert recovered.first_index == 1
    state = recovered.hard_state
    return Memory(state.term, state.voted_for, tuple(recovered.entries))


def batch(first_index: int, *bodies: bytes, term: int = 1) -> EntryBatch:
    return EntryBatch(first_index, [(term, 1, body) for body in bodies])


def open_log(disk: SimulatedDisk) -> WriteAheadLog:
    return DataDirectory(HOME, "cluster", "n1", disk).open_log(segment_bytes=SEGMENT_BYTES)


def recover(disk: SimulatedDisk) -> Recovered:
    return open_log(disk).load()


def undisturbed() -> tuple[Life, SimulatedDisk]:
    life, disk = Life(), SimulatedDisk()
    life.live(disk)
    return life, disk


CALLS = len(undisturbed()[1].calls)


def broken_off(number: int, failure: OSError | PowerLoss | int, only: str = "") -> tuple[Life, SimulatedDisk]:
    """A life in which the call of this number fails."""
    life, disk = Life(), SimulatedDisk()
    disk.fail_at(number, failure, only)
    with pytest.raises((PowerLoss, StorageFailed)):
        life.live(disk)
    return life, disk


def goes_on(disk: SimulatedDisk, recovered: Recovered) -> None:
    """A node that has recovered writes less than it lost, and finds that and nothing else."""
    disk.kill_process()
    log = open_log(disk)
    assert log.load() == recovered
    term, next_index = recovered.hard_state.term + 1, recovered.last_index + 1
    log.append(HardState(term, "n9", 0), batch(next_index, b"!", term=term))
    log.sync()
    disk.lose_power(False)
    again = recover(disk)
    assert again.entries == [*recovered.entries, (term, 1, b"!")]
    assert again.hard_state == (term, "n9", 0)


def load(contents: dict[Path, bytes]) -> Recovered:
    return WriteAheadLog(WAL, SimulatedDisk(contents), WHO, segment_bytes=SEGMENT_BYTES).load()


WHO = DataDirectory(HOME, "cluster", "n1", SimulatedDisk()).identity
