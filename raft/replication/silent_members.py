"""Finds members that the leader has not heard from for too long, for clients that watch the cluster.

Pure: knows the peers' progress, and counts election timeouts instead of reading a clock. Raft itself does not
use the result.
"""

from collections.abc import Mapping
from typing import Final

from raft.core.entries import NodeId, Term
from raft.core.messages import MemberHealth
from raft.core.progress import Progress

SILENT_TIMEOUTS: Final = 2  # a member is unhealthy after this many election timeouts without a message
REPEAT_TIMEOUTS: Final = 8  # the report is repeated after this many, since a message may be lost


class SilentMembers:
    """Owned by one replication actor. A new leadership counts from the beginning."""

    __slots__ = ("_repeat_in", "_term", "_timeouts", "_told", "silent_timeouts")

    def __init__(self) -> None:
        self._term: Term = 0  # of this leadership
        self._timeouts = 0  # that have passed in this term
        self.silent_timeouts: dict[NodeId, int] = {}  # by member: consecutive timeouts without a message
        self._told: list[NodeId] | None = None  # the members in the last report; None before the first one
        self._repeat_in = 0  # timeouts until the report is repeated

    def end_timeout(self, term: Term, progress: Mapping[NodeId, Progress]) -> MemberHealth | None:
        """An election timeout has passed on this leader. Returns the report for all members, if one is due.

        To be called before the core's check_quorum(), which forgets who was active.
        """
        if term != self._term:
            self._term, self._timeouts, self.silent_timeouts, self._told = term, 0, {}, None
        self._timeouts += 1
        before = self.silent_timeouts
        self.silent_timeouts = {
            node_id: 0 if peer.is_active else before.get(node_id, 0) + 1 for node_id, peer in progress.items()
        }
        if self._timeouts < SILENT_TIMEOUTS:
            return None  # a member may have been silent before, but this leader cannot know
        counts = self.silent_timeouts.items()
        silent = sorted(node_id for node_id, count in counts if count >= SILENT_TIMEOUTS)
        self._repeat_in -= 1
        if silent == self._told and self._repeat_in > 0:
            return None
        self._told, self._repeat_in = silent, REPEAT_TIMEOUTS
        return MemberHealth(term, silent)
