"""What a node does differently while its syncs are slow. Pure: it reads the core, and is told the time.

The loop does nothing else during a sync. So on a slow disk, proposals wait for the end of the turn. All
answers and heartbeats have left by then, and the proposals of clients and of the applier share one sync.

They also leave a pause after each sync, or the ticks of leases would keep the loop in one sync after the
other. Peers with equally slow disks answer within that pause, and work that takes many turns goes on in it.
"""

from math import inf
from typing import Final

from raft.actor_messages import Propose
from raft.core import Core, Role

SLOW_SYNC_SECONDS: Final = 0.1  # well above what the other actors may take of a turn
PAUSE_SYNCS: Final = 0.125  # the pause after a slow sync, as a part of that sync
MAX_PAUSE_SECONDS: Final = 0.3  # one long stall says nothing about the next sync
VOTE_SYNCS: Final = 2  # a voter may have to finish another sync before it stores its vote
MAX_VOTE_SECONDS: Final = 8.0  # after one long stall, a lost request for votes is still repeated soon


class SlowDisk:
    """Owned by one replication actor."""

    __slots__ = ("_core", "_has_skipped_check", "_sync_seconds", "_synced_at", "proposals")

    def __init__(self, core: Core) -> None:
        self._core = core
        self._synced_at = -inf  # the end of the last sync
        self._sync_seconds = 0.0  # how long it took
        self._has_skipped_check = False
        self.proposals: list[Propose] = []  # that were put off, in their order

    def note_sync(self, began_at: float, ended_at: float) -> None:
        self._synced_at, self._sync_seconds = ended_at, ended_at - began_at

    @property
    def is_slow(self) -> bool:
        return self._sync_seconds > SLOW_SYNC_SECONDS

    def _pause_ends_at(self) -> float:
        return self._synced_at + min(PAUSE_SYNCS * self._sync_seconds, MAX_PAUSE_SECONDS)

    def puts_off(self, proposal: Propose) -> bool:
        """Returns True if the proposal is kept until take_due() returns it."""
        if self.proposals or (self.is_slow and self._core.role is Role.LEADER):
            self.proposals.append(proposal)
        return bool(self.proposals)

    def due_at(self) -> float:
        """Proposals are due at once on a node that leads no more, because its syncs never leave a pause."""
        if not self.proposals:
            return inf
        return self._pause_ends_at() if self._core.role is Role.LEADER else self._synced_at

    def take_due(self, now: float) -> list[Propose]:
        """To be called at the end of a turn."""
        if now < self.due_at():
            return []
        proposals, self.proposals = self.proposals, []
        return proposals

    def skips_quorum_check(self, now: float) -> bool:
        """True for a check that fell due during a slow sync, because the answers may be just about to come.

        The next check is never skipped, so a leader that is cut off still steps down.
        """
        is_early = self.is_slow and now < self._pause_ends_at()
        self._has_skipped_check = is_early and not self._has_skipped_check
        return self._has_skipped_check

    def awaits_votes(self, now: float) -> bool:
        """True while a candidate should not begin anew, because the voters' disks may be as slow as its own.

        Otherwise each vote would come after the candidate has given up.
        """
        seconds = min(VOTE_SYNCS * self._sync_seconds, MAX_VOTE_SECONDS)
        return self._core.role is Role.CANDIDATE and now < self._synced_at + seconds
