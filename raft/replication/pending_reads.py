"""Linearizable reads that wait until the leader has confirmed with a quorum that it still leads.

The core finds the index that an answer must not be older than (dissertation 6.4). A read then goes to the
applier, which answers it once that index is applied. Opening a snapshot needs such an index, too. May know
the core, the snapshot manager, the messages and the clock.
"""

from collections.abc import Callable
from itertools import count
from math import inf
from typing import Final

from raft.actor_messages import Read, ReadReady, Reason, Refused
from raft.core import Core
from raft.core.entries import Index
from raft.core.errors import NotLeader, Overloaded
from raft.replication.snapshot_manager import SnapshotManager
from raft.snapshot_actor_messages import OpenSnapshot

# A read that is not confirmed by then was lost on the way to the leader or back. The client asks again.
READ_TIMEOUT_SECONDS: Final = 1.0
MAX_PENDING_READS: Final = 4096


class PendingReads:
    """Owned by one replication actor."""

    __slots__ = ("_contexts", "_core", "_hand_over", "_now", "_pending", "_snapshot_manager", "due_at")

    def __init__(
        self,
        core: Core,
        snapshot_manager: SnapshotManager,
        hand_over: Callable[[str, object], None],
        now: Callable[[], float],
    ) -> None:
        self._core = core
        self._snapshot_manager = snapshot_manager
        self._hand_over = hand_over
        self._now = now
        self._contexts = count(1)  # the core's names for reads; none is used twice within a process
        # By context, the oldest first: when it times out, and the message.
        self._pending: dict[int, tuple[float, Read | OpenSnapshot]] = {}
        self.due_at = inf  # no read times out before; inf while none is pending

    def add(self, message: Read | OpenSnapshot) -> None:
        """Ask the core for an index; confirm() or refuse() follows."""
        context = next(self._contexts)
        try:
            if len(self._pending) >= MAX_PENDING_READS:
                raise Overloaded
            self._core.read_index(context)
        except NotLeader as refusal:
            self._refuse(message, Refused.by_follower(message.tickets, refusal.leader_id))
        except Overloaded:
            self._refuse(message, Refused(message.tickets, Reason.OVERLOADED, None))
        else:
            times_out_at = self._now() + READ_TIMEOUT_SECONDS
            self._pending[context] = times_out_at, message
            self.due_at = min(self.due_at, times_out_at)

    def confirm(self, context: int, read_index: Index) -> None:
        """The read is confirmed: an answer that reflects all entries up to `read_index` is linearizable."""
        _, message = self._pending.pop(context, (0.0, None))
        if not self._pending:
            self.due_at = inf
        if isinstance(message, Read):
            ready = ReadReady(read_index, message.tickets, message.counts, message.bodies, message.owners)
            self._hand_over("applier", ready)
        elif message is not None:
            self._snapshot_manager.set_least_index(message.stream, read_index)

    def refuse(self, context: int) -> None:
        """The leader was lost before it confirmed this read."""
        _, message = self._pending.pop(context, (0.0, None))
        if message is not None:
            self._refuse(message, Refused.by_follower(message.tickets, None))

    def postpone(self, seconds: float) -> None:
        """This node was busy for that long, and could neither ask for a confirmation nor receive one."""
        self._pending = {context: (until + seconds, read) for context, (until, read) in self._pending.items()}
        self.due_at += seconds

    def refuse_overdue(self, now: float) -> None:
        """To be called at `due_at`."""
        for context in [context for context, (until, _) in self._pending.items() if until <= now]:
            self.refuse(context)
        self.due_at = next(iter(self._pending.values()))[0] if self._pending else inf

    def _refuse(self, message: Read | OpenSnapshot, refusal: Refused) -> None:
        if isinstance(message, OpenSnapshot):
            self._snapshot_manager.exports.refuse_open(message)
        self._hand_over("gateway", refusal)
