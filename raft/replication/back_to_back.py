"""Notices a client that makes one call right after the other, where all nodes share a machine.

Such a client waits for every process on its way to wake up, and a processor that has gone idle wakes slowly.
So the nodes on that way stay awake between its calls. With batches of entries or reads they do not, because
it takes processor time that others need. A follower cannot tell how many reads it confirms, so it stays awake
for all that come in quick succession. May know the core, and the time as it is passed in.
"""

from __future__ import annotations

from math import inf
from typing import Final

from raft.core import Core
from raft.core.thrifty_leader import FEW

MOST_GAP_SECONDS: Final = 0.0015  # between two calls; after a longer gap the loop would sleep anyway
LEAST_CALLS: Final = 8  # in a row; calls of unrelated clients seldom follow each other like that


class BackToBack:
    """Owned by one replication actor. It counts turns with a message from a peer: each call causes one."""

    __slots__ = ("_calls", "_core", "_heard_at", "_last_index")

    def __init__(self, core: Core) -> None:
        self._core = core
        self._calls = 0  # in a row
        self._heard_at = -inf
        self._last_index = core.last_index

    def expects_next(self, now: float, reads: int) -> bool:
        """Counts such a turn, and tells whether another call is likely to follow at once.

        `reads` is the number of frames with reads that wait, including those that this turn will confirm.
        """
        core = self._core
        if core.config.thrifty_entries == 0:
            return False
        last_index = core.last_index
        is_light = last_index - min(self._last_index, core.commit_index) <= FEW and reads <= FEW
        self._calls = self._calls + 1 if is_light and now - self._heard_at <= MOST_GAP_SECONDS else 0
        self._heard_at, self._last_index = now, last_index
        return self._calls >= LEAST_CALLS
