"""The messages that cores exchange: plain data, one class for each meaning.

A message does not name its sender: the transport knows it. Every message has the sender's term from when it
was built. Only RequestPreVote and a granted PreVoteResponse have the term of the possible campaign
(dissertation 9.6)."""

import struct
from dataclasses import dataclass, replace

from raft.core.crc import crc32
from raft.core.entries import EntryBatch, Index, Term

_PLACE_OF_CHUNK = struct.Struct("<QQQQ")


@dataclass(slots=True)
class RequestPreVote:
    """Asks whether the receiver would vote for the sender in `term`. The receiver changes no state."""

    term: Term  # the sender's term + 1
    last_index: Index
    last_term: Term


@dataclass(slots=True)
class PreVoteResponse:
    term: Term  # if granted, the term of the question; otherwise the term of the node that refuses
    granted: bool


@dataclass(slots=True)
class RequestVote:
    term: Term
    last_index: Index
    last_term: Term
    transfer: bool = False  # the leader asked for this campaign, so voters must not ignore it (4.2.3)


@dataclass(slots=True)
class VoteResponse:
    term: Term
    granted: bool


@dataclass(slots=True)
class AppendEntries:
    """Entries that follow (prev_index, prev_term).

    Without entries, the message probes the follower's log or carries the commit index.
    """

    term: Term
    prev_index: Index
    prev_term: Term
    commit_index: Index
    batch: EntryBatch  # first_index is prev_index + 1, also when empty


@dataclass(slots=True)
class AppendResponse:
    term: Term
    match_index: Index  # up to here the sender has the leader's log on disk


@dataclass(slots=True)
class AppendRejected:
    """The sender's log has no entry (prev_index, prev_term). Says where to retry (Raft §5.3)."""

    term: Term
    prev_index: Index  # from the rejected append, so that the leader recognizes a stale answer
    conflict_index: Index  # first index of conflict_term at the sender; without that term, last index + 1
    conflict_term: Term  # term of the sender's entry at prev_index; 0 if there is none


@dataclass(slots=True)
class BeyondLog:
    """A leader's answer to an acknowledgement beyond the end of its log. Some disk has lost entries."""

    term: Term
    match_index: Index


@dataclass(slots=True)
class Heartbeat:
    term: Term
    commit_index: Index  # never beyond what the receiver has acknowledged to this leader in this term
    # The number of the leader's last round of heartbeats for reads. A quorum's answers confirm the reads that
    # arrived before that round began.
    round: int


@dataclass(slots=True)
class HeartbeatResponse:
    term: Term
    round: int
    priority: int = 1  # the sender's election priority; with 0 it never leads
    is_late: bool = False  # the sender should not lead: it has much left to apply, or lacks room


@dataclass(slots=True)
class ReadIndexRequest:
    """A follower asks the leader for a read index. `context` is the follower's number for the request."""

    term: Term
    context: int


@dataclass(slots=True)
class ReadIndexResponse:
    term: Term
    context: int
    read_index: Index


@dataclass(slots=True)
class ReadIndexRefused:
    term: Term
    context: int


@dataclass(slots=True)
class FollowerAttended:
    """A follower tells the leader whether it has clients that read or watch.

    If so, it gets commits sooner.
    """

    term: Term
    is_attended: bool


@dataclass(slots=True)
class TimeoutNow:
    """A leader tells its successor to campaign at once (dissertation 3.10)."""

    term: Term


@dataclass(slots=True)
class Removed:
    """A member tells a removed node that its removal is committed, and that it must not campaign."""

    term: Term


@dataclass(slots=True)
class InstallSnapshot:
    """A chunk of the leader's snapshot, for a peer that needs entries that are compacted away (Raft §7)."""

    term: Term
    index: Index  # the last entry that the snapshot covers
    snapshot_term: Term  # the term of that entry
    configuration: bytes  # in force at that entry; empty in all chunks but the first
    offset: int  # where the data of this chunk begins
    size_bytes: int  # the size of the whole snapshot
    checksum: int  # CRC-32 of the whole snapshot
    data: bytes  # empty if the chunk only asks how much the peer has
    chunk_checksum: int  # CRC-32 of this message's content and of its place in the snapshot

    def with_data(self, data: bytes) -> InstallSnapshot:
        """The same chunk with its data and checksum."""
        filled = replace(self, data=data)
        filled.chunk_checksum = filled.checksum_of_chunk()
        return filled

    def is_question(self) -> bool:
        """Whether this only asks how much the peer has.

        An empty snapshot's only chunk is no such question.
        """
        return not self.data and self.size_bytes > 0

    def checksum_of_chunk(self) -> int:
        """The value of `chunk_checksum` if no byte was damaged on the way."""
        return crc32(self.data, self.checksum_before_data())

    def checksum_before_data(self) -> int:
        """The checksum of the chunk's place and of the configuration. All numbers are below 2**64."""
        place = _PLACE_OF_CHUNK.pack(self.index, self.snapshot_term, self.offset, self.size_bytes)
        return crc32(self.configuration, crc32(place))


@dataclass(slots=True)
class InstallSnapshotResponse:
    """How much of the snapshot the sender has. Once it is whole and durable, an AppendResponse says so."""

    term: Term
    index: Index  # identifies the snapshot by its last entry
    offset: int  # the offset of the next byte that the sender needs
    sent_offset: int  # the end of the chunk that is answered


@dataclass(slots=True)
class StateReport:
    """From applier to applier: fingerprints of the state, at indexes that all nodes pass.

    Fingerprints of different versions are computed in different ways, and are never compared.
    """

    version: int
    # (index, fingerprint), 8 bytes each, big endian. `fingerprint_comparison.py` of the applier bounds their
    # number.
    pairs: bytes


@dataclass(slots=True)
class MemberHealth:
    """From the leader's replication actor to all appliers: the members that the leader does not hear."""

    term: Term
    silent: list[str]  # names, in order


Message = (
    RequestPreVote
    | PreVoteResponse
    | RequestVote
    | VoteResponse
    | AppendEntries
    | AppendResponse
    | AppendRejected
    | Heartbeat
    | HeartbeatResponse
    | ReadIndexRequest
    | ReadIndexResponse
    | ReadIndexRefused
    | FollowerAttended
    | TimeoutNow
    | InstallSnapshot
    | InstallSnapshotResponse
    | Removed
    | BeyondLog
)
FROM_LEADERS = frozenset({AppendEntries, Heartbeat, InstallSnapshot, TimeoutNow, BeyondLog})
