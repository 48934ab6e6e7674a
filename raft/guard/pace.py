"""Spaces work that holds up calls by what it has cost. Pure: the time is passed in."""

from __future__ import annotations

from math import inf
from typing import Final

# Snapshots and comparisons each get a fiftieth of the time, and fingerprints for the journal a hundredth.
# Together that is a twentieth.
SNAPSHOT_FACTOR: Final = 50
COMPARISON_FACTOR: Final = 50
JOURNAL_FACTOR: Final = 100
CREDIT_SECONDS: Final = 3.0  # of a quiet time, no more is saved up


class Pace:
    def __init__(self, factor: int) -> None:
        self._factor = factor
        self.free_at = -inf  # the next such work may begin then

    def spend(self, now: float, seconds: float) -> None:
        """Work of this duration has just ended."""
        self.free_at = max(self.free_at, now - seconds - CREDIT_SECONDS) + seconds * self._factor
