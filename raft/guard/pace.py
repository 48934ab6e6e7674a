"""Rate-limits background work that blocks calls: the longer it took, the longer the pause after it.

Pure: the time is passed in.
"""

from math import inf
from typing import Final

# Each kind of work may take 1 / factor of the time. Together they take less than a twentieth of it.
SNAPSHOT_FACTOR: Final = 50
COMPARISON_FACTOR: Final = 50
JOURNAL_FACTOR: Final = 400
CREDIT_SECONDS: Final = 3.0  # at most this much idle time is credited towards later work
# A snapshot is wanted once the commands since the last snapshot have run for this long.
REPLAY_SECONDS: Final = 3.0
REPLAY_PER_SNAPSHOT: Final = 4  # those commands must also have taken this many times as long as that snapshot


class Pace:
    def __init__(self, factor: int) -> None:
        self._factor = factor
        self.free_at = -inf  # the earliest time at which the next piece of work may begin

    def spend(self, now: float, seconds: float) -> None:
        """Charges for work that took `seconds` and has just ended, by moving `free_at` forward."""
        self.free_at = max(self.free_at, now - seconds - CREDIT_SECONDS) + seconds * self._factor


class SnapshotPace:
    """Decides when to take a snapshot: rarely enough to bound its cost, but before a replay would be slow."""

    def __init__(self) -> None:
        self.replay_seconds = 0.0  # spent in commands since the last snapshot began
        self.is_urgent = False  # a command since then ran out of memory, so it must not be replayed
        self._pace = Pace(SNAPSHOT_FACTOR)
        self._began_at: float | None = None  # when the current snapshot began; None if none is being taken
        self._held_seconds: float | None = None  # how long the fork blocked commands; None without a child
        self._last_seconds = 0.0

    @property
    def is_under_way(self) -> bool:
        return self._began_at is not None

    def begin(self, began_at: float, now: float, *, is_copy: bool) -> None:
        self._began_at, self._held_seconds = began_at, now - began_at if is_copy else None
        self.replay_seconds, self.is_urgent = 0.0, False

    def end(self, now: float) -> float:
        """Notes that the snapshot is finished. Returns for how many seconds it blocked commands."""
        assert self._began_at is not None, "no snapshot was begun"
        self._last_seconds, self._began_at = now - self._began_at, None
        held_seconds = self._last_seconds if self._held_seconds is None else self._held_seconds
        self._pace.spend(now, held_seconds)
        return held_seconds

    def is_allowed(self, now: float) -> bool:
        return self._began_at is None and now >= self._pace.free_at

    def is_wanted(self) -> bool:
        longest_seconds = max(REPLAY_SECONDS, REPLAY_PER_SNAPSHOT * self._last_seconds)
        return self.is_urgent or self.replay_seconds > longest_seconds
