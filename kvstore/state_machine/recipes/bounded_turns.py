"""The value of a rate limit's key from cluster version 7 on, which has at most MOST_WORDS times. Pure.

Each turn leaves the whole value in the history. So a longer value is merged into runs that are the wider the
further they are from now: an exponential histogram. A merged turn counts as later than it was, which can
delay another turn, but never lets one through too early.

Runs also arise below a limit of EXACT_TURNS. A zero before the first number, as in `-0500`, then says that no
higher limit has used the key. So 500 past turns are enough, whatever the periods of its clients are.
"""

import re
from collections.abc import Iterator
from itertools import count
from typing import Final

from kvstore.state_machine.recipes.turn_times import RUNS, SPARE_WORDS, TurnTimes, parsed

MERGED_WORDS: Final = 128  # that a merge leaves at most. A limit up to this needs none
MOST_WORDS: Final = MERGED_WORDS + SPARE_WORDS
_PRECISION_BITS: Final = 5  # at first, a run is at most a 16th as wide as it is far from now
_DECIDING_LEVELS: Final = 8  # how often all other runs are widened before those that decide the next turn
_LOW_LIMITS: Final = re.compile(rb"-0(?=[1-9])").match
_OLD_TIMES: Final = re.compile(rb"\s*(?:[0-9]{13}(?:\s+|\Z))*").fullmatch

type _Run = tuple[int, int, bytes]  # its time, its count and its word


def has_high_limit(value: bytes) -> bool:
    """Whether a client may need more past turns than the first number says."""
    return b"*" in value and not _LOW_LIMITS(value)


def is_foreign(value: bytes, now: int, period: int) -> bool:
    """Tells the numbers of others, such as a counter, from turns. Releases up to 0.4 wrote only times."""
    if b"*" in value:
        return False
    if value.startswith(b"-"):
        return len(value.split(None, 1)) == 1
    return not _OLD_TIMES(value) or (value.strip().isdigit() and int(value.strip()) > now + period)


class BoundedTurns(TurnTimes):
    def __init__(self, value: bytes) -> None:
        super().__init__(b"-" + value[2:] if _LOW_LIMITS(value) else value)
        self._has_high_limit = has_high_limit(value)

    def _stands_for(self, word: bytes, turn: int, now: int, limit: int, period: int) -> bool:
        """A merge may have moved the turn to any later run."""
        is_merged = b"*" in word and turn + period > now
        return is_merged or super()._stands_for(word, turn, now, limit, period)

    def cap(self, latest: int) -> bool:
        """Lets all later turns count as of that time. Returns whether there were any."""
        if (place := self._count_until(latest)) == len(self._words):
            return False
        self._words[place:] = [
            b"%d%b%b" % (latest, *word.partition(b"*")[1:]) for word in self._words[place:]
        ]
        return True

    def bound(self, now: int, limit: int, period: int, longest_period: int) -> None:
        """Merges a long value, and also the runs of a limit that has paused, which have all become old."""
        words = self._words
        has_paused = self._has_runs and len(words) > 2 and parsed(words[-2])[0] + period <= now
        if len(words) <= MOST_WORDS and not has_paused:
            return
        runs = sorted((*parsed(word), word) for word in words)  # times in disorder would never merge
        del runs[: self._needless(runs, now, longest_period if self._has_high_limit else period)]
        for level in count():
            runs = _merged(runs, [*_cells(runs, now, limit, period, level)][::-1], now + period)
            if len(runs) <= MERGED_WORDS:
                break
        self._words = [word for _, _, word in runs]

    def _needless(self, runs: list[_Run], now: int, period: int) -> int:
        """Returns how many runs no client needs. trim() keeps a word for each turn, and so too many runs."""
        spare = sum(turns for time, turns, _ in runs if time <= now) - self._most - SPARE_WORDS
        for place, (time, turns, _) in enumerate(runs):
            spare -= turns
            if spare < 0 or time + period > now:
                return place
        return 0

    def value(self) -> bytes:
        """A first number alone would pass for a counter."""
        value = super().value() if self._words else b""
        is_marked = self._most and b"*" in value and not self._has_high_limit
        return b"-0" + value[1:] if is_marked else value


def _cells(runs: list[_Run], now: int, limit: int, period: int, level: int) -> Iterator[tuple[int, int]]:
    """Yields the width and the number of each run's cell of time, the latest first.

    Each cell lies within one of the next width. So repeated merges move no turn out of its widest cell.
    """
    grain, later = max(1, period // RUNS), 0
    for time, turns, _ in reversed(runs):
        if later < limit and time + period > now:
            doublings = max(0, level - _DECIDING_LEVELS)
        else:
            doublings = max(0, (abs(time - now) // grain).bit_length() - _PRECISION_BITS + level)
        later += turns
        yield doublings, time // grain >> doublings


def _merged(runs: list[_Run], cells: list[tuple[int, int]], latest_first: int) -> list[_Run]:
    """The oldest run stays at or before `latest_first`, or it would pass for a date that went back."""
    merged = runs[:1]
    for (time, turns, word), cell, former in zip(runs[1:], cells[1:], cells):
        if cell == former and (len(merged) > 1 or time <= latest_first):
            turns += merged.pop()[1]
            word = b"%d*%d" % (time, turns)
        merged.append((time, turns, word))
    return merged
