"""The periods in which a time may name the wrong revision, because a clock was wrong.

May know: stamps. The history's time never runs backwards. So if a leader tells an earlier time, either its
clock is behind or a former clock was ahead, and nobody can tell which. All times from the earlier one on are
then doubtful, until the clock has caught up or an operator sets the history's time back. A clock that steps
forward makes the times that it skipped doubtful.
"""

from collections.abc import Iterable
from typing import Any, Final, NamedTuple

from kvstore.base.codes import MAX_INTEGER, MAX_SKEW_MS
from kvstore.store.stamps import Stamps

MAX_PERIODS: Final = 64  # beyond this, the two oldest become one


class Period(NamedTuple):
    from_ms: int
    to_ms: int  # the first time after it
    revision: int  # the last one that was made in it
    # 1: it began with a clock that was behind the history. If a former clock was ahead, the revisions of that
    # clock were made at some time before `from_ms`, after the last sound stamp.
    reaches_back: int = 0


class Doubts:
    """A part of the replicated state from cluster version 4 on. Like stamps, it is in no fingerprint."""

    def __init__(self) -> None:
        self.told_ms = 0  # the last time that a leader has told; 0: none since version 4
        self.behind_ms = 0  # the earliest time of a clock that is behind; 0: the clock is not behind
        self._stood_ms = 0  # the history's time when the clock fell behind
        self._shown_ms = 0  # the time from which the clock has stepped back, if that may have been right
        self._periods: list[Period] = []  # those that have ended, in order and apart from each other

    def is_behind(self, stamps: Stamps, time_ms: int) -> bool:
        return time_ms < self._latest_ms(stamps) - MAX_SKEW_MS

    def _latest_ms(self, stamps: Stamps) -> int:
        return max(stamps.time_ms, self._shown_ms)

    def tell(self, stamps: Stamps, time_ms: int) -> None:
        """Takes a leader's time, before the stamps do."""
        self.told_ms = max(1, time_ms)
        if self.is_behind(stamps, time_ms):
            if not self.behind_ms:
                self.behind_ms, self._stood_ms = self.told_ms, stamps.time_ms
            self.behind_ms = min(self.behind_ms, self.told_ms)
        elif self.behind_ms or self._periods:
            # No stamp is later than this, so later times are sound again.
            self._end(stamps, min(max(time_ms, self._latest_ms(stamps)), MAX_INTEGER - 1) + 1)

    def step(self, stamps: Stamps, before_ms: int, after_ms: int, since_ms: int) -> None:
        """Takes a step of the leader's clock, as `step_body()` describes it."""
        if after_ms < before_ms:
            self._add(Period(since_ms, after_ms, stamps.revision))
            self._shown_ms = before_ms if since_ms == before_ms else 0
            self.tell(stamps, after_ms)
        elif not self.behind_ms:
            self._add(Period(min(since_ms, before_ms), after_ms, stamps.revision))
        elif not self.is_behind(stamps, after_ms):  # it agrees with the history again, so it was behind
            self.behind_ms = self._shown_ms = 0
            self._add(Period(self._stood_ms, after_ms, stamps.revision))

    def trust_clock(self, stamps: Stamps) -> None:
        """An operator says that the time that was told last is right."""
        self._shown_ms = 0
        self._end(stamps, self.told_ms)

    def _end(self, stamps: Stamps, to_ms: int) -> None:
        if self.behind_ms:
            self._add(Period(self.behind_ms, max(to_ms, self.behind_ms + 1), stamps.revision, 1))
            self.behind_ms = self._shown_ms = 0
        if self._periods and self._periods[-1].to_ms > to_ms:
            begun = (each for each in self._periods if each.from_ms <= to_ms)
            self._periods = [each._replace(to_ms=min(each.to_ms, to_ms)) for each in begun]

    def _add(self, period: Period) -> None:
        if period.from_ms < period.to_ms:
            periods = self._periods = _merged([*self._periods, period])
            if len(periods) > MAX_PERIODS:
                periods[:2] = [_joined(*periods[:2])]

    def covering(self, stamps: Stamps, time_ms: int, now_ms: int = 0) -> Period | None:
        """Returns the period that a time is in. `now_ms` is a clock that may not have been told yet."""
        behind = [self.behind_ms, now_ms if self.told_ms and self.is_behind(stamps, now_ms) else 0]
        lasting = [Period(from_ms, MAX_INTEGER, stamps.revision, 1) for from_ms in behind if from_ms]
        for period in _merged([*self._periods, *lasting]):
            if period.from_ms <= time_ms < period.to_ms:
                return period
            is_just_before = period.reaches_back and time_ms < period.from_ms
            if is_just_before and stamps.last_until(time_ms) == stamps.last_until(period.from_ms - 1):
                return period
        return None

    def frozen(self) -> tuple[Any, ...]:
        return self.told_ms, self.behind_ms, self._stood_ms, self._shown_ms, tuple(self._periods)

    def load(self, told_ms: int, behind_ms: int, stood_ms: int, shown_ms: int, periods: list[Period]) -> None:
        self.told_ms, self.behind_ms, self._stood_ms, self._shown_ms = told_ms, behind_ms, stood_ms, shown_ms
        self._periods = periods


def _merged(periods: Iterable[Period]) -> list[Period]:
    merged: list[Period] = []
    for period in sorted(periods):
        if merged and period.from_ms <= merged[-1].to_ms:
            merged[-1] = _joined(merged[-1], period)
        else:
            merged.append(period)
    return merged


def _joined(first: Period, second: Period) -> Period:
    return first._replace(to_ms=max(first.to_ms, second.to_ms), revision=max(first.revision, second.revision))
