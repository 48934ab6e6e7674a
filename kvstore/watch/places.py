"""What a line of slots or of workers knows beyond its order, so that no look and no change has to walk it.

Both classes are caches of the store that follow its changes. `locks.py` owns them.
"""

from bisect import bisect_left
from collections.abc import Container, Iterable
from typing import Final, NamedTuple

from sortedcontainers import SortedList

from kvstore.protocol import KeyValue
from kvstore.protocol.fields import CREATE_REVISION, KEY, VALUE, VERSION
from kvstore.protocol.locks import size_in

_SPARE_JOBS: Final = 32


class Place(NamedTuple):
    token: int
    key: bytes
    size: int  # that its value names, or 0
    is_confirmed: bool  # it names a size, and its key was put again, as that of a slot's holder is


class _BySize:
    """Places in the order of their line, all together and for each size."""

    def __init__(self, places: list[Place]) -> None:
        self.all = SortedList(places)
        groups: dict[int, list[Place]] = {}
        for place in places:
            groups.setdefault(place.size, []).append(place)
        self._of = {size: SortedList(group) for size, group in groups.items()}  # none is empty

    def add(self, place: Place) -> None:
        self.all.add(place)
        if place.size not in self._of:
            self._of[place.size] = SortedList()
        self._of[place.size].add(place)

    def remove(self, place: Place) -> None:
        self.all.remove(place)
        self._of[place.size].remove(place)
        if not self._of[place.size]:
            del self._of[place.size]

    def first_other(self, size: int) -> Place | None:
        """Returns the first place that has another size. Up to it, the two lists are the same."""
        same = self._of.get(size, ())
        if len(same) == len(self.all):
            return None
        other: Place = self.all[bisect_left(range(len(same)), True, key=lambda at: self.all[at] != same[at])]
        return other


class Places:
    """The ranks of the contenders in one line: an order-statistic index, whose steps are logarithmic."""

    def __init__(self, contenders: Iterable[KeyValue], waiting: Container[bytes]) -> None:
        """`waiting` has the keys for which a request waits. After it has changed, call `note_waiting`."""
        self._by_key = {record[KEY]: _place_of(record) for record in contenders}
        places = list(self._by_key.values())
        self._contenders = _BySize(places)
        self._confirmed = _BySize([place for place in places if place.is_confirmed])
        self._waiting_keys = waiting
        self._waiting = SortedList(place for place in places if place.key in waiting)

    def put(self, record: KeyValue) -> None:
        self.discard(record[KEY])
        place = self._by_key[record[KEY]] = _place_of(record)
        self._contenders.add(place)
        if place.is_confirmed:
            self._confirmed.add(place)
        if place.key in self._waiting_keys:
            self._waiting.add(place)

    def discard(self, key: bytes) -> None:
        if (place := self._by_key.pop(key, None)) is not None:
            self._contenders.remove(place)
            if place.is_confirmed:
                self._confirmed.remove(place)
            if key in self._waiting_keys:
                self._waiting.remove(place)

    def note_waiting(self, key: bytes) -> None:
        if (place := self._by_key.get(key)) is not None:
            self._waiting.discard(place)
            if key in self._waiting_keys:
                self._waiting.add(place)

    def first_waiting(self) -> Place | None:
        return next(iter(self._waiting), None)

    def count_before(self, token: int) -> int:
        count: int = self._contenders.all.bisect_left(Place(token, b"", 0, False))
        return count

    def other_among(self, count: int, size: int, *, is_confirmed: bool = False) -> Place | None:
        """Returns the first place with another size among the first `count`, or the first confirmed one."""
        other = (self._confirmed if is_confirmed else self._contenders).first_other(size)
        return other if other and self._contenders.all.bisect_left(other) < count else None


def _place_of(record: KeyValue) -> Place:
    size = size_in(record[VALUE])
    return Place(record[CREATE_REVISION], record[KEY], size, size > 0 and record[VERSION] > 1)


class KnownJobs:
    """Free jobs that a look has counted, so that the look of the next worker need not count them again."""

    def __init__(self) -> None:
        self.free: set[bytes] = set()  # each is free, unless it is in `changed`
        self.changed: set[bytes] = set()
        self.is_all = False  # the queue has no free job outside of the two sets

    def note(self, job: bytes, workers: int) -> None:
        """The job or its claim has changed. Forgets all once counting anew is cheaper than following."""
        if self.is_all or job in self.free:
            self.changed.add(job)
        if len(self.free) + len(self.changed) > 4 * workers + _SPARE_JOBS:
            self.free, self.changed, self.is_all = set(), set(), False

    def cost(self, before: int) -> int:
        """Returns how many jobs a look reads at most, for a worker with so many before it."""
        is_enough = self.is_all or len(self.free) - len(self.changed) > before
        return len(self.changed) + (0 if is_enough else jobs_to_count(before))


def jobs_to_count(before: int) -> int:
    """Twice as many as a worker needs, so that all looks of a line together count each job a few times."""
    return 2 * before + 1
