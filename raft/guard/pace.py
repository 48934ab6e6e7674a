"""Spaces work that holds up calls by what it has cost. Pure: the time is passed in."""

from __future__ import annotations

from math import inf
from typing import Final

# Each kind of work may take 1 / factor of the time. Together that is less than a twentieth.
SNAPSHOT_FACTOR: Final = 50
COMPARISON_FACTOR: Final = 50
JOURNAL_FACTOR: Final = 400
CREDIT_SECONDS: Final = 3.0  # of a quiet time, no more is saved up
REPLAY_SECONDS: Final = 3.0  # commands that took longer than this call for a snapshot
REPLAY_PER_SNAPSHOT: Final = 4  # and they must have taken this many times as long as the last one


class Pace:
    def __init__(self, factor: int) -> None:
        self._factor = factor
        self.free_at = -inf  # the next such work may begin then

    def spend(self, now: float, seconds: float) -> None:
        """Work of this duration has just ended."""
        self.free_at = max(self.free_at, now - seconds - CREDIT_SECONDS) + seconds * self._factor


class SnapshotPace:
    """A class gets a snapshot as seldom as its cost demands, and before a replay would take long."""

    def __init__(self) -> None:
        self.replay_seconds = 0.0  # spent in commands since the last snapshot began
        self.is_urgent = False  # one of them must not run again
        self._pace = Pace(SNAPSHOT_FACTOR)
        self._began_at: float | None = None  # of the one under way
        self._held_seconds: float | None = None  # by that one, if a child writes it
        self._last_seconds = 0.0

    @property
    def is_under_way(self) -> bool:
        return self._began_at is not None

    def begin(self, began_at: float, now: float, *, is_copy: bool) -> None:
        self._began_at, self._held_seconds = began_at, now - began_at if is_copy else None
        self.replay_seconds, self.is_urgent = 0.0, False

    def end(self, now: float) -> float:
        """Returns for how long commands were held."""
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
