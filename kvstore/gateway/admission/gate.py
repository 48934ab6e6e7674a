"""Load shedding: refuses at once what this node cannot serve, or has no room for.

A refusal here costs little, and tells the client for certain that nothing was applied. A request passes if
the node is in service, and the pending requests have room for it. A write also needs this node to lead, and
its deadline to lie ahead. Renewals and operators' requests may use the reserve of that room, however much
their tenant holds.
"""

from kvstore import protocol
from kvstore.gateway.admission.lease_renewals import is_renewal
from kvstore.gateway.monitoring.usage_report import UsageReport
from kvstore.gateway.pending_requests import PendingFrame, PendingFrames
from kvstore.gateway.refusals import CAUSES, Cause, limit_cause
from kvstore.gateway.replies.sender import Replies
from raft.actor_messages import Reason


class Gate:
    """Owned by the gateway, which keeps the public fields up to date."""

    def __init__(self, pending: PendingFrames, usage: UsageReport, replies: Replies) -> None:
        self._pending = pending
        self._usage = usage
        self._replies = replies
        self.is_leader = False
        self.leader_id: str | None = None
        self.out_of_service: Cause | None = None  # None: clients are served

    def admit(
        self, frame: PendingFrame, now: float, bodies: list[bytes], *, is_listing: bool = False
    ) -> bool:
        """Refuses a frame that cannot succeed here, before it costs anything, or that would break a limit."""
        cause = self.out_of_service
        if cause is not None and not (is_listing and cause.code == protocol.FENCED):
            self._replies.refuse(frame, cause)
            return False
        if frame.is_write:
            if not self.is_leader:
                reason = Reason.NO_LEADER if self.leader_id is None else Reason.NOT_LEADER
                self._replies.refuse(frame, CAUSES[reason])
                return False
            if frame.expires_at <= now:
                self._replies.refuse(frame, CAUSES[Reason.EXPIRED])
                return False
        return self._pending.has_room_for(frame) or self.admit_urgent(frame, bodies, now)

    def admit_urgent(self, frame: PendingFrame, bodies: list[bytes], now: float) -> bool:
        """A tenant that has used up its share may still renew leases and operate."""
        is_urgent = frame.kind == protocol.ADMIN or (frame.is_write and is_renewal(bodies))
        if is_urgent and self._pending.has_room_for(frame, is_urgent=True):
            return True
        fullest = max(self._pending.usage(), key=lambda each: each[1] / each[2])
        self._replies.refuse_overloaded(frame, limit_cause(self._usage.reached(*fullest, now)))
        return False
