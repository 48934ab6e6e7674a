"""Entries whose bodies are only on the disk are read a little at a time, so that no turn is long."""

from raft import RaftConfig
from raft.actor_messages import Committed, Propose
from raft.core.entries import Entry, Index
from raft.core.messages import AppendEntries, AppendResponse
from tests.unit.raft.replication.replication_node import Node, append

BATCH = 4  # entries in an append, and in what is handed to the applier at once
OLD = 10 * BATCH
CONFIG = RaftConfig(max_append_entries=BATCH, max_committed_entries_per_ready=BATCH)


class Reader:
    """Counts the entries that a node reads from its disk."""

    def __init__(self, node: Node) -> None:
        self._disk, self._count = node.disk, 0
        node.disk.read_entries = self._read

    def _read(self, first_index: Index, last_index: Index) -> list[Entry]:
        self._count += last_index - first_index + 1
        return self._disk.load().entries[first_index - 1 : last_index]

    def take(self) -> int:
        count, self._count = self._count, 0
        return count


def leader_of_a_late_follower() -> tuple[Node, Reader]:
    """The follower c has acknowledged nothing of OLD entries, and has just been sent its next append."""
    node = Node(config=CONFIG).lead()
    late = node.core.progress["c"]
    late.inflights.close()
    node.hear("a", Propose([], [], [b"x"] * OLD))
    node.hear("b", AppendResponse(node.core.term, node.core.last_index))
    while node.core.delivered_index < node.core.last_index:
        node.world.wait()
    node.core.log.drop_bodies(node.core.commit_index)
    late.inflights.clear()
    node.core.tell_all()
    node.disk.diary.clear()
    return node, Reader(node)


def test_a_leader_sends_old_entries_one_append_in_a_turn() -> None:
    node, reader = leader_of_a_late_follower()
    node.world.end_turn()
    turns = [(node.world.wait(), reader.take()) for _ in range(OLD // BATCH)]
    assert turns == [(0.0, BATCH)] * (OLD // BATCH)
    assert [body for each in node.told(AppendEntries) for _, _, body in each.batch.entries] == [b"x"] * OLD


def test_old_entries_leave_twice_as_fast_as_new_ones_come() -> None:
    node, reader = leader_of_a_late_follower()
    node.hear("a", Propose([], [], [b"y"] * 2 * BATCH))
    assert 4 * BATCH <= reader.take() <= 5 * BATCH


def follower_that_replays() -> tuple[Node, Reader]:
    node = Node(config=CONFIG)
    node.hear("b", append(1, *[1] * OLD))
    node.core.commit_to(OLD)
    node.core.log.drop_bodies(OLD)
    node.disk.diary.clear()
    return node, Reader(node)


def test_a_replay_reads_one_batch_in_a_turn() -> None:
    node, reader = follower_that_replays()
    node.world.end_turn()
    turns = [(node.world.wait(), reader.take()) for _ in range(OLD // BATCH)]
    assert turns == [(0.0, BATCH)] * (OLD // BATCH)
    assert sum(len(each.bodies) for each in node.told(Committed)) == OLD


def test_a_deadline_in_the_turn_of_a_message_reads_no_second_batch() -> None:
    node, reader = follower_that_replays()
    node.world.actor.receive([])
    node.world.actor.on_deadline()
    assert reader.take() == BATCH


def test_a_replay_is_twice_as_fast_as_new_entries_come() -> None:
    node, reader = follower_that_replays()
    node.hear("b", append(1, *[1] * BATCH, prev=(OLD, 1), commit_index=OLD))
    assert reader.take() == 2 * BATCH
