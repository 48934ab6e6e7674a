"""Sends one snapshot from a leader to one peer, in chunks.

Knows offsets, and nothing of the content: the owner of the core reads that. At most a window of chunks is on
its way, so that other messages to this peer never wait behind more. The window adapts to the peer's
throughput: a distant peer gets a large one, and a slow link or disk a small one. The peer decides where to go
on: after a restart or a loss, or if it has a part of the same snapshot from an earlier leader.

Chunks arrive in the order in which they left. So a peer that answers a chunk and lacks earlier data has lost
it. An empty chunk asks whether the last ones arrived."""

from typing import Final, NamedTuple

from raft.core.entries import SnapshotMeta, Term
from raft.core.messages import InstallSnapshot
from raft.core.raft_config import RaftConfig

# The window at first, and the most that leaves in one turn: reading these takes a few milliseconds.
BURST_CHUNKS: Final = 4
# A doubled window is kept if the throughput grows by this factor. A smaller gain may be noise.
MIN_GAIN: Final = 1.5


class Trial(NamedTuple):
    """A doubled window is judged after this many heartbeat intervals, if the peer has received at least
    `windows` full windows."""

    intervals: int
    windows: int


QUICK: Final = Trial(2, 1)  # until a doubled window brings no gain
THOROUGH: Final = Trial(3, 3)
# A peer that has not taken a whole window in this many intervals has a slow link or disk.
SLOW_INTERVALS: Final = 16


class Window:
    """How many bytes may be on their way to one peer. Owned by its SnapshotSender.

    A distant peer takes one window in each round trip. So twice the size is tried again and again, and kept
    if the peer then takes more in the same time.
    """

    __slots__ = ("_intervals", "_least_bytes", "_most_bytes", "_proven", "_taken_bytes", "_trial", "bytes")

    def __init__(self, least_bytes: int, most_bytes: int) -> None:
        self._least_bytes = least_bytes
        self._most_bytes = most_bytes
        self.bytes = least_bytes  # never above _most_bytes
        self._proven = (least_bytes, 0.0)  # the last size that was worth it, and the bytes taken per interval
        self._taken_bytes = 0  # since the window size was last set
        self._intervals = 0  # heartbeat intervals since then
        self._trial = QUICK

    def note_taken(self, size_bytes: int) -> None:
        self._taken_bytes += size_bytes

    def end_interval(self) -> None:
        """A heartbeat interval has passed. If it ends a trial, begin the next one."""
        self._intervals += 1
        taken_bytes, intervals, trial = self._taken_bytes, self._intervals, self._trial
        if intervals < SLOW_INTERVALS and (
            intervals < trial.intervals or taken_bytes < trial.windows * self.bytes
        ):
            return
        proven_bytes, proven_rate = self._proven
        rate = taken_bytes / intervals
        if taken_bytes < self.bytes:
            self.bytes = max(self.bytes // 2, self._least_bytes)
            self._proven = (self.bytes, 0.0)
        elif self.bytes > proven_bytes and rate < MIN_GAIN * proven_rate:
            self.bytes, self._trial = proven_bytes, THOROUGH
        else:
            self._proven = (self.bytes, rate)
            self.bytes = min(2 * self.bytes, self._most_bytes)
        self._taken_bytes = self._intervals = 0


class SnapshotSender:
    """Owned by one Progress while its peer needs this snapshot."""

    __slots__ = (
        "_acknowledged_offset",
        "_chunk_bytes",
        "_is_all_sent",
        "_is_answered",
        "_next_offset",
        "_window",
        "meta",
        "question_due",
    )

    def __init__(self, meta: SnapshotMeta, config: RaftConfig) -> None:
        self.meta = meta
        self._chunk_bytes = config.snapshot_chunk_bytes
        most_chunks = config.max_inflight_snapshot_chunks
        self._window = Window(
            min(BURST_CHUNKS, most_chunks) * self._chunk_bytes, most_chunks * self._chunk_bytes
        )
        self._acknowledged_offset = 0  # the peer has all data before it
        self._next_offset = 0  # all data before it was sent; never below _acknowledged_offset
        self._is_all_sent = False  # includes the last chunk, which may be empty
        # After a loss, one chunk asks where to go on. At first the peer is presumed to have nothing: a whole
        # window leaves, and the first answer says if the peer has a part from an earlier leader.
        self._is_answered = True
        self.question_due = False  # an empty chunk is due, to detect lost chunks

    @property
    def received_bytes(self) -> int:
        return self._acknowledged_offset

    def wants_chunk(self) -> bool:
        if self._is_all_sent:
            return False
        if not self._is_answered:
            return self._next_offset == self._acknowledged_offset
        return self._next_offset - self._acknowledged_offset < self._window.bytes

    def next_chunk(self, term: Term) -> InstallSnapshot:
        """The next chunk, to be filled with data; the first one carries the configuration."""
        offset, size_bytes = self._next_offset, self.meta.size_bytes
        self._next_offset = min(offset + self._chunk_bytes, size_bytes)
        self._is_all_sent = self._next_offset == size_bytes
        return self._chunk(term, offset, self.meta.configuration if offset == 0 else b"")

    def next_question(self, term: Term) -> InstallSnapshot:
        """An empty chunk, which needs no data from the disk. It must leave after all earlier chunks."""
        self.question_due = False
        return self._chunk(term, self._next_offset, b"").with_data(b"")

    def _chunk(self, term: Term, offset: int, configuration: bytes) -> InstallSnapshot:
        meta = self.meta
        return InstallSnapshot(
            term, meta.index, meta.term, configuration, offset, meta.size_bytes, meta.checksum, b"", 0
        )

    def acknowledge(self, offset: int, sent_offset: int) -> None:
        """The peer has all data before `offset`. It answers a chunk that ended at `sent_offset`."""
        if sent_offset > self._next_offset:
            return  # a late answer, to chunks that were sent before this sender went back
        if not self._is_answered or offset > self._next_offset:
            # The first answer, or one that says that slow chunks have arrived since. The offset may be lower
            # than before, if the peer was restarted. If the peer lacks even the chunk that it answers, more
            # such answers are on their way, and the next one counts as the first.
            self._is_answered = offset >= sent_offset
            self._go_on_from(min(offset, self.meta.size_bytes))
        elif offset < sent_offset:
            self._is_answered = False
            self._go_on_from(offset)
        elif offset > self._acknowledged_offset:
            self._window.note_taken(offset - self._acknowledged_offset)
            self._acknowledged_offset = offset

    def end_interval(self) -> None:
        """A heartbeat interval has passed."""
        self._window.end_interval()

    def heard_heartbeat(self) -> None:
        """The peer is alive. If it owes answers, ask which chunks it has."""
        if self.meta.size_bytes == 0:
            self._is_all_sent = False  # its only chunk is no larger than a question
        else:
            self.question_due = self._is_all_sent or self._acknowledged_offset < self._next_offset

    def _go_on_from(self, offset: int) -> None:
        self._acknowledged_offset = self._next_offset = offset
        self._is_all_sent = False
