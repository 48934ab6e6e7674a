"""The quotas of paths, and how much each path holds.

May know: keys, paths and sizes. The store reports each change here. Keys that exist when a quota is set are
counted in portions, each in a command of its own. So all nodes have the same figures at each log index.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Final

from kvstore.protocol.key_paths import below

# By this much, a path may exceed its quota before it is *far above* it. Logged results depend on both.
FAR_BYTES: Final = 64 << 20
FAR_KEYS: Final = 1 << 16


@dataclass(slots=True, eq=False)
class Quota:
    """Bounds the keys and values of a path and all keys below it. A bound of 0 is none."""

    path: bytes  # in normal form
    max_bytes: int
    max_keys: int
    size_bytes: int = 0  # of the keys that are counted
    keys: int = 0
    uncounted_from: bytes = b""  # the keys from here on are not counted yet; empty: all are

    def lacks_bytes(self, more_bytes: int) -> bool:
        """What does not grow a path always has room, even above the quota."""
        return more_bytes > 0 and 0 < self.max_bytes < self.size_bytes + more_bytes

    def lacks_keys(self, more_keys: int) -> bool:
        return more_keys > 0 and 0 < self.max_keys < self.keys + more_keys

    def is_far_exceeded(self) -> bool:
        return 0 < self.max_bytes < self.size_bytes - FAR_BYTES or 0 < self.max_keys < self.keys - FAR_KEYS


class Quotas:
    """Owned by one store."""

    def __init__(self, quotas: Iterable[Quota] = ()) -> None:
        self.by_path = {quota.path: quota for quota in quotas}
        self.exempts_keys = False  # True from cluster version 4 on: see state_machine/quotas.py
        self.has_ceilings = False  # likewise from version 7 on
        self._arrange()

    def add(self, quota: Quota) -> None:
        self.by_path[quota.path] = quota
        self._arrange()

    def remove(self, path: bytes) -> None:
        del self.by_path[path]
        self._arrange()

    def in_order(self) -> list[Quota]:
        return [self.by_path[path] for path in sorted(self.by_path)]

    def _arrange(self) -> None:
        """Cuts all keys into ranges, so that one bisection finds the quotas of a key."""
        spans = []
        for path in sorted(self.by_path):
            spans.append((self.by_path[path], *below(path)))
            spans.append((self.by_path[path], path, path + b"\0"))
        self._bounds = sorted({bound for _, start, end in spans for bound in (start, end)})
        # The quotas of the keys before each bound, from the bound before it on.
        self._covering: list[list[Quota]] = [[] for _ in range(len(self._bounds) + 1)]
        for quota, start, end in spans:
            for position in range(bisect_left(self._bounds, start), bisect_left(self._bounds, end)):
                self._covering[position + 1].append(quota)

    def of(self, key: bytes) -> list[Quota]:
        """Returns the quotas that a key counts for, in the same order on every node."""
        return self._covering[bisect_right(self._bounds, key)]

    def far_exceeded(self, key: bytes) -> list[Quota]:
        """Returns the quotas of this key that their paths are far above."""
        return [each for each in self.of(key) if each.is_far_exceeded()] if self.has_ceilings else []

    def count(self, key: bytes, more_bytes: int, more_keys: int) -> None:
        """Notes that a key was put or deleted."""
        for quota in self._covering[bisect_right(self._bounds, key)]:
            if not quota.uncounted_from or key < quota.uncounted_from:
                quota.size_bytes += more_bytes
                quota.keys += more_keys

    def have_room(self, keys: Sequence[bytes], size_bytes: int) -> bool:
        """Tells whether these keys would fit even if all were new, and all bytes went to each quota."""
        return not any(
            quota.lacks_bytes(size_bytes) or quota.lacks_keys(len(keys))
            for position in {*map(partial(bisect_right, self._bounds), keys)}
            for quota in self._covering[position]
        )
