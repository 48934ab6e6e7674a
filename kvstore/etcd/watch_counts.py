"""How many watches each caller of a proxy has, so that one caller cannot take all.

A node sees only the proxy's streams, and grants a proxy more than a single user. What is beyond one caller's
bound here is the reserve for the others.
"""

from collections import Counter
from typing import Final

from kvstore.etcd.errors import RESOURCE_EXHAUSTED, Refusal

MAX_RANGES: Final = 10_000  # different ones of one caller, for each node: a range is a stream at a node
MAX_WATCHES: Final = 100_000  # of one caller
MAX_ALL_WATCHES: Final = 125_000

Range = tuple[bytes, bytes, bool]
"""A key, the end of its range, and whether events have the previous record."""


class WatchCounts:
    """Owned by the proxy."""

    def __init__(self) -> None:
        self.watches: Counter[str] = Counter()  # by caller
        self._ranges: dict[str, Counter[Range]] = {}
        self.crowds: Counter[Range] = Counter()  # the watches of all callers
        self._total = 0

    def add(self, caller: str, watched: Range, *, nodes: int, limit: int = 0) -> None:
        """Counts a new watch, or raises Refusal. `limit` is the one that an operator has set; 0: none."""
        ranges = self._ranges.get(caller) or Counter()
        count = self.watches[caller]
        if count >= (limit or MAX_WATCHES):
            raise _refusal(f"{caller} has {count} watches at this proxy, and may have no more")
        if watched not in ranges and len(ranges) >= MAX_RANGES * nodes:
            raise _refusal(f"{caller} watches {len(ranges)} keys or ranges, and may watch no more")
        if self._total >= MAX_ALL_WATCHES:
            [(holder, held)] = self.watches.most_common(1)
            raise _refusal(f"this proxy has {self._total} watches, and {holder} holds {held} of them")
        ranges[watched] += 1
        self.crowds[watched] += 1
        self._ranges[caller] = ranges
        self.watches[caller] += 1
        self._total += 1

    def remove(self, caller: str, watched: Range) -> None:
        ranges = self._ranges[caller]
        ranges[watched] -= 1
        self.watches[caller] -= 1
        self._total -= 1
        self.crowds[watched] -= 1
        if not self.crowds[watched]:
            del self.crowds[watched]
        if not ranges[watched]:
            del ranges[watched]
        if not ranges:
            del self._ranges[caller], self.watches[caller]

    def fullest(self, nodes: int) -> tuple[int, int, str]:
        """Returns the usage, the maximum and the holder of the limit that is closest to being reached."""
        bounds = [(len(ranges), MAX_RANGES * nodes, caller) for caller, ranges in self._ranges.items()]
        for caller, count in self.watches.most_common(1):
            bounds += [(count, MAX_WATCHES, caller), (self._total, MAX_ALL_WATCHES, caller)]
        return max(bounds, key=lambda bound: bound[0] / bound[1], default=(0, MAX_WATCHES, ""))


def _refusal(text: str) -> Refusal:
    return Refusal(RESOURCE_EXHAUSTED, f"etcdserver: too many requests: {text}: cancel some")
