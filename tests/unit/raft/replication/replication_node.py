"""A replication actor with a disk, and all that it does in one order."""

from collections.abc import Iterable
from typing import Any

from raft import Configuration, Core, RaftConfig
from raft.actor_messages import Campaign
from raft.core.entries import EntryBatch, HardState
from raft.core.messages import AppendEntries, AppendResponse, PreVoteResponse, VoteResponse
from raft.core.ready import Role
from raft.replication.replication_actor import ReplicationActor
from raft.storage import MemoryStorage, StorageFailed
from tests.unit.raft.core.network import batch
from tests.unit.raft.lone_actor import Surroundings


class Disk(MemoryStorage):
    """Tells the surroundings what was asked of it, among all that leaves."""

    def __init__(self) -> None:
        super().__init__()
        self.diary: list[Any] = []
        self.is_broken = False

    def append(self, hard_state: HardState | None, batch: EntryBatch | None) -> None:
        self.diary.append("append")
        super().append(hard_state, batch)

    def sync(self) -> None:
        if self.is_broken:
            raise StorageFailed("fdatasync", "log", "a test broke it")
        self.diary.append("sync")
        super().sync()


class Node:
    """A replication actor with its disk; peers and neighbours are played by the test."""

    def __init__(self, voters: Iterable[str] = "abc", config: RaftConfig | None = None) -> None:
        self.disk = Disk()
        self.core = Core("a", Configuration(voters), self.disk.load(), config)
        self.world = Surroundings(ReplicationActor(self.core, self.disk))
        self.world.happened = self.disk.diary
        self.world.start()

    def hear(self, node: str, *messages: object) -> None:
        self.world.tell(*messages, node=node)

    def diary(self) -> list[str]:
        """What happened since the last call: disk calls, and kinds of message that left for peers."""
        diary = [
            each if isinstance(each, str) else type(each[1]).__name__
            for each in self.disk.diary
            if isinstance(each, str) or each[0].node != "a"
        ]
        self.disk.diary.clear()
        return diary

    def told(self, kind: type) -> list[object]:
        return list(self.world.take(kind))

    def lead(self) -> Node:
        self.hear("a", Campaign(self.core.term))
        self.hear("b", PreVoteResponse(self.core.term + 1, True))
        self.hear("b", VoteResponse(self.core.term, True))
        for peer in "bc":
            self.hear(peer, AppendResponse(self.core.term, self.core.last_index))
        assert self.core.role is Role.LEADER and self.core.commit_index == self.core.last_index
        self.disk.diary.clear()
        return self


def append(term: int, *terms: int, prev: tuple[int, int] = (0, 0), commit_index: int = 0) -> AppendEntries:
    return AppendEntries(term, *prev, commit_index, batch(prev[0] + 1, terms))
