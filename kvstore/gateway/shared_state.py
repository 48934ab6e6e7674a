"""The state that the gateway writes, and that the applier reads.

The gateway calls the applier, so the applier cannot be given the gateway. This object is made before both.
"""

from collections.abc import Callable

from kvstore.gateway.alarms.members_behind import MembersBehind
from kvstore.gateway.alarms.own_lag import OwnLag
from kvstore.gateway.alarms.space_alarm import SpaceAlarm
from kvstore.gateway.pending_requests import PendingFrames


class SharedState:
    """One per node. It is also the Host of the watch hub."""

    def __init__(self, node: str, now: Callable[[], float], *, quota_bytes: int) -> None:
        self.node, self.now = node, now
        self.pending = PendingFrames()
        self.space_alarm = SpaceAlarm(node, quota_bytes)
        self.own_lag = OwnLag()
        self.members_behind = MembersBehind()

    def address_of(self, ticket: int) -> str:
        """Returns the address of the client that waits for this ticket, or "" if none does."""
        frame = self.pending.get(ticket)
        return "" if frame is None else frame.caller.address

    def is_behind(self) -> bool:
        """Tells whether this node lags, by its own finding or by the leader's."""
        return self.own_lag.is_behind or self.node in self.members_behind.names(self.now())
