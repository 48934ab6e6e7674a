"""How long a commit may wait: before a leader announces it to its peers, or a follower applies it.

The next append announces a commit at no cost, and entries that are applied together cost much less than one
by one. Meanwhile the processor is free for what a client waits for. May know the core, and the time as it is
passed in.
"""

from collections.abc import Callable
from math import inf
from typing import Final

from raft.core import Core
from raft.core.entries import Term
from raft.core.messages import FollowerAttended
from raft.core.ready import Role

# Announcing it at once would wake two followers for each lone put, just when its client is to be answered.
# A client that puts again and again mostly has its next put there within this time.
TELL_DELAY_SECONDS: Final = 0.01
APPLY_DELAY_SECONDS: Final = 0.02
MAX_APPLY_DELAY_ENTRIES: Final = 64  # a larger batch would save hardly more


class CommitDelay:
    """Owned by one replication actor."""

    __slots__ = ("_apply_delay_entries", "_core", "_told", "due_at", "is_attended")

    def __init__(self, core: Core) -> None:
        self._core = core
        self.is_attended = False  # the applier reported that somebody reads or watches here
        self._told: tuple[Term, bool] = 0, False  # is_attended as last sent to that term's leader
        self._apply_delay_entries = 0  # also 0 until the applier's first report
        self.due_at = inf  # when end() is to be called; inf while nothing waits

    def set_attended(self, is_attended: bool) -> None:
        """While somebody reads or watches on this node, its entries are applied at once."""
        self.is_attended = is_attended
        self._apply_delay_entries = 0 if is_attended else MAX_APPLY_DELAY_ENTRIES
        self._core.apply_delay_entries = self._apply_delay_entries if self._core.role is Role.FOLLOWER else 0

    def news_for_leader(self, *, is_new_connection: bool = False) -> FollowerAttended | None:
        """Returns the message for the leader, or None if the leader is up to date."""
        core = self._core
        if core.role is not Role.FOLLOWER or core.leader_id is None:
            return None
        knows = self._told[1] if self._told[0] == core.term and not is_new_connection else False
        self._told = core.term, self.is_attended
        return FollowerAttended(core.term, self.is_attended) if self.is_attended is not knows else None

    def begin_if_due(self, now: Callable[[], float]) -> None:
        """Starts the delay if a commit began to wait in this turn. To be called at the end of each turn.

        The core applies without a delay after each change of role or leader. The delay begins anew here, once
        all is applied.
        """
        core = self._core
        if core.role is Role.FOLLOWER:
            if core.delivered_index == core.commit_index:
                core.apply_delay_entries, self.due_at = self._apply_delay_entries, inf
            elif self.due_at == inf and core.apply_delay_entries:
                self.due_at = now() + APPLY_DELAY_SECONDS
        elif self.due_at == inf and core.is_commit_untold():
            self.due_at = now() + TELL_DELAY_SECONDS

    def cancel(self) -> None:
        """Nothing waits any more: peers were told, or the role is a new one."""
        self.due_at = inf

    def end(self) -> None:
        """End the delay: a leader notifies all peers, and a follower hands out all committed entries."""
        self.due_at = inf
        self._core.apply_delay_entries = 0
        self._core.tell_all()
