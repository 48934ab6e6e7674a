"""Handing leadership over (dissertation 3.10), and the choice of the successor.

Owned by a leader. During a transfer the leader proposes nothing new, so that the target can catch up. Then it
tells the target to campaign at once. The election actor decides when a transfer has taken too long.

A node with priority 0 never leads. Of the others, one with a higher priority campaigns sooner (see
raft/election_timer_actor.py). A leader hands over to a live voter of higher priority that has all committed
entries. An election does not depend on any node's priority, so it takes no longer when all preferred nodes
are gone.
"""

from raft.core.entries import NodeId
from raft.core.errors import TransferReason, TransferRefused
from raft.core.messages import TimeoutNow
from raft.core.progress import Progress
lazy from raft.core.core import Core
lazy from raft.core.leader import Leader

# This many election timeouts pass after a transfer by priority before the leader tries another one. If it
# still leads then, the transfer has failed, and each try delays proposals.
HAND_OVER_PAUSE_TIMEOUTS = 10


class LeadershipTransfer:
    """One attempt to hand over to `target`."""

    __slots__ = ("_core", "target")

    def __init__(self, core: Core, target: NodeId) -> None:
        self._core = core
        self.target = target

    def advance(self, progress: Progress) -> None:
        """Tell the target to campaign if it has the whole log. Repeated with each heartbeat, in case of
        loss."""
        if progress.match_index == self._core.log.last_index:
            self._core.send(self.target, TimeoutNow(self._core.term))


def check_target(core: Core, leader: Leader, target: NodeId) -> None:
    """Raises TransferRefused."""
    if target == core.node_id:
        raise TransferRefused(TransferReason.LEADS_ALREADY, f"{target} leads in term {core.term}")
    if target not in core.configuration.voters:
        voters = sorted(core.configuration.voters)
        raise TransferRefused(TransferReason.NOT_A_VOTER, f"{target} is not among the voters {voters}")
    if leader.progress[target].priority == 0:
        raise TransferRefused(TransferReason.NEVER_LEADS, f"{target} has priority 0")
    # If all disks are low, every target reports that, and none is worse than this node.
    if leader.progress[target].is_late and not core.snapshots.is_short_of_room:
        detail = (
            f"{target} has not applied yet what it missed, and all would wait for that, or its disk is full"
        )
        raise TransferRefused(TransferReason.STILL_APPLYING, detail)


def best_successor(core: Core, leader: Leader) -> NodeId | None:
    """The live voter that has most of the log; of equals, the one with the highest priority. A voter with
    many entries left to apply is chosen only if there is no other."""
    fit = [
        (not progress.is_late, progress.match_index, progress.priority, node_id)
        for node_id, progress in leader.progress.items()
        if node_id in core.configuration.voters and progress.is_live and progress.priority > 0
    ]
    return max(fit)[3] if fit else None


def preferred_successor(core: Core, leader: Leader) -> NodeId | None:
    """The live voter with the highest priority above this node's. It must have all committed entries, and few
    left to apply. A node that lacks room makes way for any priority."""
    own_priority = 0 if core.lacks_room else core.config.priority
    fit = [
        (progress.priority, progress.match_index, node_id)
        for node_id, progress in leader.progress.items()
        if node_id in core.configuration.voters
        and progress.is_live
        and not progress.is_late
        and progress.priority > own_priority
        and progress.match_index >= core.commit_index
    ]
    return max(fit)[2] if fit else None
