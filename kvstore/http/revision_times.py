"""When the store reached its revisions: the cluster counts changes, and people ask for the time.

Pure: knows numbers alone.
"""

from __future__ import annotations

from bisect import bisect_left
from typing import Final, NamedTuple

KEPT_SECONDS: Final = 3600.0


class Moment(NamedTuple):
    """The time of a revision. If `is_exact` is false, the revision was reached before `at`."""

    at: float  # Unix time
    is_exact: bool  # to a second, if the observer asked every second


class RevisionTimes:
    """Covers the last hour. Owned by the observer, which adds the newest revision that any node reports."""

    def __init__(self) -> None:
        # In ascending order, and of the same length. The first one is the last that is older than an hour.
        self._revisions: list[int] = []
        self._times: list[float] = []

    def add(self, revision: int, now: float) -> None:
        if self._revisions and revision <= self._revisions[-1]:
            return
        self._revisions.append(revision)
        self._times.append(now)
        while len(self._times) > 1 and self._times[1] < now - KEPT_SECONDS:
            del self._revisions[0], self._times[0]

    def moment(self, revision: int) -> Moment | None:
        """Returns when a revision was reached, or None if no node has reported it yet."""
        place = bisect_left(self._revisions, revision)
        return Moment(self._times[place], place > 0) if place < len(self._times) else None
