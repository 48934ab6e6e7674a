"""How a node answers requests of an old term (Raft §5.1).

May know the core and the messages. Answers of an old term are dropped.
"""

from raft.core.entries import NodeId
from raft.core.messages import (
    AppendEntries,
    AppendRejected,
    Heartbeat,
    HeartbeatResponse,
    InstallSnapshot,
    InstallSnapshotResponse,
    ReadIndexRefused,
    ReadIndexRequest,
)
lazy from raft.core.core import Core


def answer_stale(core: Core, sender: NodeId, message: object) -> None:
    """Refuse the request, and name the term here, so that the sender catches up."""
    if isinstance(message, AppendEntries):
        core.send_after_sync(sender, AppendRejected(core.term, message.prev_index, 0, 0))
    elif isinstance(message, Heartbeat):
        core.send(sender, HeartbeatResponse(core.term, 0))
    elif isinstance(message, InstallSnapshot):
        core.send(sender, InstallSnapshotResponse(core.term, message.index, 0, 0))
    elif isinstance(message, ReadIndexRequest):
        core.send(sender, ReadIndexRefused(core.term, message.context))
