"""What the value of a rate limit's key ought to become, with all its numbers read at once.

Shares no code with the product. `test_turn_times.py` checks the promises, which need no such model.
"""

import re
from itertools import groupby

EXACT_TURNS = 1000
RUNS = 64
GAP_PLACES = 16
SPARE_WORDS = 16
MERGED_WORDS = 128


def is_kept(times, limit, period):
    """Tells whether no period has more than `limit` of these times."""
    times = sorted(times)
    return all(later - earlier >= period for earlier, later in zip(times, times[limit:]))


def turns_of(words):
    return sum(count or 1 for _, count in words)


def is_foreign(value, now, period):
    """Tells whether cluster version 7 takes a value without a shared lease for another's numbers."""
    words = value.split()
    if b"*" in value or (value[:1] == b"-" and words[1:]):
        return False
    return not all(re.fullmatch(rb"\d{13}", word) for word in words) or (
        len(words) == 1 and int(words[0]) > now + period
    )


class PlainRate:
    """A word is [time, count]. A count of None stands for one turn, written without a star."""

    def __init__(self, value, limit, period, version=7):
        """Raises ValueError for another key's value."""
        self.is_bounded = version >= 7
        is_marked = self.is_bounded and re.match(rb"-0[1-9]", value)
        words = (b"-" + value[2:] if is_marked else value).split()
        self.most = -int(words.pop(0)) if words and re.fullmatch(rb"-\d{1,4}", words[0]) else 0
        if not all(re.fullmatch(rb"\d{1,15}(\*\d+)?", word) for word in words):
            raise ValueError(value)
        parts = [word.partition(b"*") for word in words]
        self.words = [[int(time), int(count) if count else None] for time, _, count in parts]
        self.has_runs = b"*" in value
        self.has_high_limit = self.has_runs and not is_marked
        self.limit, self.period = limit, period
        self.grain = max(1, period // RUNS) if limit > EXACT_TURNS else 1

    def give_back(self, turn, now):
        found = next((word for word in self.words if word[0] >= turn), None)
        is_merged = self.is_bounded and found and found[1] and turn + self.period > now
        if not (is_merged or (found and found[0] // self.grain == turn // self.grain)):
            return False
        if (found[1] or 1) > 1:
            found[1] -= 1
        elif found is self.words[0] and self._needs_oldest(now):
            return False
        else:
            self.words.remove(found)
        return True

    def pull_back(self, now):
        ahead = self.words[0][0] - now if self.words else 0
        if ahead > self.period:
            self.words = [
                [time - ahead, count or (1 if self.has_runs else None)] for time, count in self.words
            ]
        return ahead > self.period

    def cap(self, latest):
        late = [word for word in self.words if self.is_bounded and word[0] > latest]
        for word in late:
            word[0] = latest
        return bool(late)

    def earliest(self, now):
        times, limit = [time for time, count in self.words for _ in range(count or 1)], self.limit
        last = now if len(times) < limit else max(now, times[-limit] + self.period)
        start = max(limit, sum(time <= now for time in times))
        for place in () if self.has_runs else range(start, min(len(times), start + GAP_PLACES)):
            turn = max(now, times[place - 1], times[place - limit] + self.period)
            around = [*times[place - limit : place + limit], turn]
            if turn <= times[place] and self._fits(sorted(around), limit):
                return min(turn, last)
        return last

    def _fits(self, around, place):
        """Only the periods with the new turn count: a client with a higher limit may have filled others."""
        spans = zip(around[: place + 1], around[self.limit :])
        return all(later - earlier >= self.period for earlier, later in spans)

    def add(self, turn, now, kept_ms):
        place = sum(time <= turn for time, _ in self.words)
        if self.limit <= EXACT_TURNS:
            self.most = max(self.most, self.limit)
            self.words.insert(place, [turn, None])
        elif place and self.words[place - 1][0] // self.grain == turn // self.grain:
            self.words[place - 1] = [turn, (self.words[place - 1][1] or 1) + 1]
        else:
            self.words.insert(place, [turn, 1])
        self.has_runs |= self.limit > EXACT_TURNS
        self.has_high_limit |= self.limit > EXACT_TURNS
        while (spare := sum(time <= now for time, _ in self.words) - self.most) > 0:
            is_needed_longer = self.has_high_limit or (
                spare <= SPARE_WORDS and kept_ms > max(2000, 2 * self.period)
            )
            if self.words[0][0] > now - max(self.period, kept_ms if is_needed_longer else 0):
                break
            if self._needs_oldest(now):
                break
            del self.words[0]

    def bound(self, now, kept_ms):
        words = self.words
        has_paused = self.has_runs and len(words) > 2 and words[-2][0] <= now - self.period
        if not self.is_bounded or not (has_paused or len(words) > MERGED_WORDS + SPARE_WORDS):
            return
        oldest = now - max(self.period, kept_ms * self.has_high_limit)
        while (
            words[0][0] <= oldest
            and turns_of(each for each in words[1:] if each[0] <= now) >= self.most + SPARE_WORDS
        ):
            del words[0]
        self._merge(now, level := 0)
        while len(self.words) > MERGED_WORDS:
            self._merge(now, level := level + 1)

    def _merge(self, now, level):
        groups = []
        for _, places in groupby(range(len(self.words)), lambda place: self._cell(place, now, level)):
            groups.append([self.words[place] for place in places])
        first, *others = groups[0]
        soon = [first, *(word for word in others if word[0] <= now + self.period)]
        groups[:1] = filter(None, [soon, groups[0][len(soon) :]])
        self.words = [[group[-1][0], turns_of(group)] if group[1:] else group[0] for group in groups]

    def _cell(self, place, now, level):
        time, finest = self.words[place][0], max(1, self.period // RUNS)
        decides = time > now - self.period and turns_of(self.words[place + 1 :]) < self.limit
        digits = len(f"{abs(time - now) // finest:b}".lstrip("0"))
        width = finest * 2 ** max(0, level - 8 if decides else level + digits - 5)
        return width, time // width

    def _needs_oldest(self, now):
        """Without it, the next one would pass for the sign of a date that went back."""
        return len(self.words) > 1 and self.words[1][0] > now + self.period

    def value(self):
        words = [b"%d" % time if count is None else b"%d*%d" % (time, count) for time, count in self.words]
        is_marked = self.is_bounded and not self.has_high_limit and any(count for _, count in self.words)
        has_head = bool(self.most and (words or not self.is_bounded))
        return b" ".join([b"-%b%d" % (b"0" * is_marked, self.most)] * has_head + words)
