"""Finds out whether a leader contradicts an entry that this node has committed.

Every leader has all committed entries (Raft §5.4.3), unless a voter's disk has forgotten some, as an old copy
has. This node may then hold the only copy of acknowledged writes. So it withdraws, and keeps its data.
"""

from raft.core.entries import Index, Term
from raft.core.ready import Dispute
lazy from raft.core.core import Core


def is_contradicted(core: Core, index: Index, term: Term) -> bool:
    """The leader's log has `term` at `index`. Withdraws, and returns True, if this log rules that out."""
    log = core.log
    # Terms never decrease along a log. So the nearest committed entry that is here gives a bound.
    nearest = max(log.snapshot_index, min(index, core.commit_index))
    own = log.term_at(nearest) or 0
    if not nearest or not ((index <= nearest and term > own) or (index >= nearest and term < own)):
        return False
    contradict(core, nearest)
    return True


def contradict(core: Core, index: Index) -> None:
    """The leader lacks the entry that is committed here at `index`."""
    reason = (
        f"it has committed entry {index}, which its leader {core.leader_id} lacks in term {core.term}: the "
        "cluster has lost acknowledged writes, and this node may have the only copy"
    )
    core.dispute(Dispute(index, core.log.term_at(index) or core.log.snapshot_term, core.term, reason))
