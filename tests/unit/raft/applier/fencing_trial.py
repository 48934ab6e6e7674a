"""Replicas whose states are compared, of which one is made wrong."""

from collections.abc import Iterator, Sequence

from raft.core.errors import StateDamaged
from raft.rehearsal import Rehearsal
from raft.replica import Replica, ReplicaSettings
from tests.unit.raft.replicas import Adder


class Compared(Adder):
    """An adder that has fingerprints, and counts how often it is asked and in which pieces it applies."""

    def __init__(self) -> None:
        super().__init__()
        self.pieces: list[tuple[int, int]] = []
        self.asked = 0
        self.damage = ""  # where it finds out that it is damaged

    def apply(self, first_index: int, bodies: Sequence[bytes | None]) -> list[bytes | None]:
        self.pieces.append((first_index, len(bodies)))
        if self.damage == "apply":
            raise StateDamaged("a sum is not what it was")
        return super().apply(first_index, bodies)

    def fingerprint(self) -> int:
        self.asked += 1
        if self.damage == "fingerprint":
            raise StateDamaged("a sum is not what it was")
        return self.total

    def snapshot(self) -> Iterator[bytes]:
        if self.damage == "snapshot":
            raise StateDamaged("a sum is not what it was")
        yield from super().snapshot()


class Trial(Rehearsal[Compared]):
    """Replicas of a machine that is compared; one of which is bent."""

    def __init__(self, size: int = 3, settings: ReplicaSettings | None = None) -> None:
        super().__init__(Compared, seed=3, size=size, settings=settings)

    def add_up(self, count: int) -> None:
        commands = [self.leader().propose(b"1") for _ in range(count)]
        for command in commands:
            self.finish(command)
        self.run(0.3)

    def bend(self, replica: Replica) -> None:
        self.machines[replica.node_id].total += 1000

    def follower(self) -> Replica:
        leader = self.leader()
        return next(replica for replica in self.replicas.values() if replica is not leader)

    def has_fenced(self, replica: Replica) -> bool:
        return self.run_until(lambda: replica.fenced is not None)
