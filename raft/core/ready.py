"""What the core wants its owner to do now: the Ready, and the values in it. Data only.

Safety depends on the order. Store `right`. Send `messages`. Write `hard_state` and `batch`, and sync if
`must_sync`. Only then send `messages_after_sync` and call advance(). The rest may follow in any order, but
`truncated_from` comes before `committed`."""

from dataclasses import dataclass
from enum import Enum
from typing import NamedTuple

from raft.core.entries import EntryBatch, HardState, Index, NodeId, SnapshotMeta, Term
from raft.core.membership import Configuration
from raft.core.messages import InstallSnapshot, Message


class Role(Enum):
    """What a node is in its term (Raft §5.1, dissertation 9.6)."""

    FOLLOWER = "follower"  # a learner is a follower, too, and never campaigns
    PRE_CANDIDATE = "pre-candidate"
    CANDIDATE = "candidate"
    LEADER = "leader"


class Right(Enum):
    """What a data directory may do under a configuration that lacks its storage id. It is durable."""

    NEW = "new"  # it may take part in a founding, while its log has none
    JOINED = "joined"  # nothing: it has learned that its cluster exists
    BY_NAME = "by_name"  # it may vote: an earlier release has left it


class RoleChange(NamedTuple):
    """The soft state, which is not on disk."""

    role: Role
    term: Term
    leader_id: NodeId | None


class ReceivedChunk(NamedTuple):
    """Data to write to the snapshot that is being received. At offset 0 a new snapshot begins."""

    meta: SnapshotMeta
    offset: int
    data: bytes


class SnapshotWork(NamedTuple):
    """The snapshot work that a Ready asks for."""

    received: list[ReceivedChunk]  # write these in order; no sync is needed
    # This snapshot is whole. Make it durable in place of the log, after `hard_state` and before `batch` of
    # the same Ready. Then restore it in the state machine, and call note_restored().
    installed: SnapshotMeta | None
    chunks: list[tuple[NodeId, InstallSnapshot]]  # fill these with data and send them when there is time


class Forgotten(NamedTuple):
    """Proof that this node has lost entries that it had acknowledged to `leader_id` in `term`."""

    leader_id: NodeId
    term: Term
    known_index: Index  # the log was durable here at least up to this index
    held_index: Index  # the log that is left ends here at the latest


class Dispute(NamedTuple):
    """Why this node and a leader cannot both be right. The fields are those of a FenceMark."""

    at_index: Index
    own: int
    theirs: int
    reason: str


@dataclass(init=False)
class Ready:
    """Filled by the core until ready() returns it; owned by the caller from then on.

    Most fields are usually absent. Their defaults are class attributes, so that a new object costs little.
    """

    messages: list[tuple[NodeId, Message]]
    messages_after_sync: list[tuple[NodeId, Message]]
    reads: list[tuple[int, Index]]  # (context, read_index): to be served once read_index is applied
    refused_reads: list[int]  # contexts whose reads no leader has confirmed: ask again
    hard_state: HardState | None = None
    batch: EntryBatch | None = None  # to store; it replaces stored entries from its first index on
    must_sync: bool = False  # True whenever there is a hard state or a batch
    committed: EntryBatch | None = None  # the next entries to apply; they follow those of the last Ready
    has_events: bool = False  # is there any read, or any of the rare fields below?
    # A new leader overwrote the log here from this index on. Another node may still have the old entries, so
    # they may be committed after all (Raft figure 8).
    truncated_from: Index | None = None
    role_change: RoleChange | None = None
    # The configuration in force, if it has changed or is committed now, or if this node learned that it was
    # removed.
    configuration: Configuration | None = None
    snapshots: SnapshotWork | None = None
    # This node takes part in nothing any more. Its owner must remember that: the next leader has no such
    # proof.
    forgotten: Forgotten | None = None
    dispute: Dispute | None = None  # likewise, and its data must stay until a person decides
    right: Right | None = None  # if it has changed

    def __init__(self) -> None:
        self.messages = []
        self.messages_after_sync = []
        self.reads = []
        self.refused_reads = []
