"""Which messages exist on the wire, and their tags. A tag is never reused for another meaning.

A node accepts the messages with a peer's tag from other nodes, and never the messages of its own actors.
Entries travel in the same bytes as the write-ahead log holds.

Messages about elections, heartbeats and read indexes use a separate express connection. They may overtake
entries and snapshots, because their meaning does not depend on earlier messages. TimeoutNow is not express,
since its receiver needs the preceding entries to win. Nor are the answers to entries and snapshots, which
must keep their order.

On one connection, heartbeats would wait behind megabytes of log for a node that has fallen behind. Over a
slow link, a leader would lose its majority that way. Sending less at a time would slow down every node that
catches up. Priorities within one connection come too late for data that libzmq and the kernel already hold.
The cost: two nodes need four connections, and an answered heartbeat does not prove that earlier appends
arrived, so the leader asks separately what a follower has received.
"""

from actors import Codec
from raft.actor_messages import LOCAL_MESSAGES
from raft.core.entries import EntryBatch
from raft.core.messages import (
    AppendEntries,
    AppendRejected,
    AppendResponse,
    BeyondLog,
    FollowerAttended,
    Heartbeat,
    HeartbeatResponse,
    InstallSnapshot,
    InstallSnapshotResponse,
    MemberHealth,
    PreVoteResponse,
    ReadIndexRefused,
    ReadIndexRequest,
    ReadIndexResponse,
    Removed,
    RequestPreVote,
    RequestVote,
    StateReport,
    TimeoutNow,
    VoteResponse,
)
from raft.envelope import Forward
from raft.replica_messages import ChangeOutcome, ForwardedChange, Introduction
from raft.snapshot_actor_messages import SNAPSHOT_MESSAGES

FIRST_LOCAL_TAG = 64  # local messages never leave the process, so their tags may change at any time
FIRST_FREE_TAG = 128  # for messages of programs that use this package

_PEER_TAGS: dict[int, type] = {
    1: RequestPreVote,
    2: PreVoteResponse,
    3: RequestVote,
    4: VoteResponse,
    6: AppendResponse,
    7: AppendRejected,
    8: Heartbeat,
    9: HeartbeatResponse,
    10: ReadIndexRequest,
    11: ReadIndexResponse,
    12: ReadIndexRefused,
    13: TimeoutNow,
    15: InstallSnapshotResponse,
    17: Removed,
    18: StateReport,
    19: MemberHealth,
    20: InstallSnapshot,
    21: FollowerAttended,
    22: BeyondLog,
    23: Forward,
    24: Introduction,
    25: ForwardedChange,
    26: ChangeOutcome,
}
_APPEND_ENTRIES_TAG = 5
_EXPRESS = frozenset(
    {
        RequestPreVote,
        PreVoteResponse,
        RequestVote,
        VoteResponse,
        Heartbeat,
        HeartbeatResponse,
        ReadIndexRequest,
        ReadIndexResponse,
        ReadIndexRefused,
        Removed,
    }
)


def register_messages(codec: Codec) -> None:
    """Register all messages of this package with `codec`."""
    for tag, cls in _PEER_TAGS.items():
        codec.register(tag, cls, remote=True, is_express=cls in _EXPRESS)
    codec.register(
        _APPEND_ENTRIES_TAG,
        AppendEntries,
        remote=True,
        encode=_append_fields,
        decode=_append_of_fields,
    )
    for offset, cls in enumerate((*LOCAL_MESSAGES, *SNAPSHOT_MESSAGES)):
        codec.register(FIRST_LOCAL_TAG + offset, cls)


def _append_fields(message: AppendEntries) -> tuple[int, int, int, int, bytes]:
    return message.term, message.prev_index, message.prev_term, message.commit_index, message.batch.encode()


def _append_of_fields(
    term: int, prev_index: int, prev_term: int, commit_index: int, batch: bytes
) -> AppendEntries:
    return AppendEntries(term, prev_index, prev_term, commit_index, EntryBatch.decode(batch))
