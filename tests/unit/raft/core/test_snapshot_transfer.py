"""A sender of a snapshot and a peer that keeps only its place, over a network that does as it likes."""

from random import Random

import pytest

from raft.core.entries import SnapshotMeta
from raft.core.messages import InstallSnapshot
from raft.core.raft_config import RaftConfig
from raft.core.snapshot_sender import SnapshotSender

CHUNK_BYTES = 20
MAX_STEPS = 3000  # of trouble, and as many in peace


class Peer:
    """Takes the chunk that comes next, and answers each with what it wants."""

    def __init__(self, size_bytes: int) -> None:
        self.size_bytes = size_bytes
        self.offset: int | None = None  # None: it has not heard of the snapshot, or has forgotten it
        self.is_done = False

    def take(self, chunk: InstallSnapshot) -> tuple[int, int]:
        if self.offset is None and chunk.configuration:
            self.offset = 0
        if chunk.offset == self.offset and not chunk.is_question():
            self.offset += len(chunk.data)
            self.is_done = self.offset == self.size_bytes
        return self.offset or 0, chunk.offset + len(chunk.data)


def transfer(rng: Random) -> bool:
    """Does it come to its end?"""
    size_bytes = rng.choice([0, 1, 19, 20, 21, 200, 405])
    window = rng.choice([1, 2, 4])
    config = RaftConfig(snapshot_chunk_bytes=CHUNK_BYTES, max_inflight_snapshot_chunks=window)
    sender = SnapshotSender(SnapshotMeta(11, 1, b"members", size_bytes, 0), config)
    peer = Peer(size_bytes)
    loss, repetition = rng.choice([0.0, 0.1, 0.3]), rng.choice([0.0, 0.2])
    reorders, restarts = rng.random() < 0.5, rng.random() < 0.3
    chunks: list[InstallSnapshot] = []
    answers: list[tuple[int, int]] = []

    def arrived(mail: list, is_calm: bool) -> list:  # type: ignore[type-arg]
        if not mail or rng.random() < 0.3:
            return []
        message = mail.pop(rng.randrange(len(mail)) if reorders and not is_calm else 0)
        if not is_calm and rng.random() < repetition:
            mail.append(message)
        return [] if not is_calm and rng.random() < loss else [message]

    for step in range(2 * MAX_STEPS):
        is_calm = step > MAX_STEPS
        if rng.random() < 0.2:
            sender.heard_heartbeat()
        if rng.random() < 0.05:
            sender.end_interval()
        if sender.question_due:
            chunks.append(sender.next_question(1))
        while sender.wants_chunk():
            chunk = sender.next_chunk(1)
            chunks.append(chunk.with_data(bytes(size_bytes)[chunk.offset : chunk.offset + CHUNK_BYTES]))
        if restarts and not is_calm and rng.random() < 0.01:
            peer.offset = None
        answers += [peer.take(chunk) for chunk in arrived(chunks, is_calm)]
        if peer.is_done:
            return True
        for offset, sent_offset in arrived(answers, is_calm):
            sender.acknowledge(offset, sent_offset)
    return False


@pytest.mark.parametrize("seed", range(4))
def test_a_transfer_comes_to_its_end_whatever_is_late_lost_or_repeated(seed: int) -> None:
    """What was slow arrived after the sender had gone back behind it: it waited forever (seed 1653 of the
    simulator)."""
    rng = Random(seed)
    assert all(transfer(rng) for _ in range(500))
