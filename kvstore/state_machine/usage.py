"""The read USAGE: how many keys and bytes a path holds, and which of its children hold most.

May know: paths, the store, and how a result is encoded. Each step looks at one slice of keys. The answer is
still from a single revision, and only the largest children are kept in memory.
"""

from bisect import bisect_left
from collections.abc import Callable, Generator, Iterator
from functools import partial
from operator import add
from typing import Any, Final

import msgpack

from kvstore.base.codes import MAX_USAGE_CHILDREN
from kvstore.protocol import OK, KeyValue
from kvstore.protocol.key_paths import AFTER, SEPARATOR, below, normal_path
from kvstore.state_machine.long_range_reads import PastCounts, range_in_steps
from kvstore.state_machine.rights import Rights
from kvstore.store.store import Store
from kvstore.store.versions import key_of, records_bytes, value_of

_pack: Final[Callable[[Any], bytes]] = msgpack.Packer().pack


def usage_in_steps(
    store_of: Callable[[], Store], counts: PastCounts, read: list[Any], rights: Rights | None = None
) -> Iterator[bytes | None]:
    """Yields None after each step but the last, and then the result of `read`, a checked USAGE.

    The path's own key counts only if the user may read it.
    """
    return range_in_steps(store_of, counts, [*read, b"", 0], partial(_read_usage, rights))


def _read_usage(
    rights: Rights | None, store_of: Callable[[], Store], _: PastCounts, read: list[Any], revision: int
) -> Generator[None, None, bytes | None]:
    """Returns the result; None if the revision was compacted meanwhile."""
    _, asked_path, limit, _, _ = read
    path = normal_path(asked_path)
    own, _next = store_of().slice_as_of(path, b"", revision)
    if rights is not None and not rights.reads.has(path):
        own = []
    prefix, end = below(path)
    tally = _Tally(len(prefix), min(limit or MAX_USAGE_CHILDREN, MAX_USAGE_CHILDREN))
    start: bytes | None = prefix
    while start is not None:
        store = store_of()  # a restored snapshot may have replaced the store
        if revision < store.oldest_revision:
            return None
        records, start = store.slice_as_of(start, end, revision)
        tally.take(records)
        if start is not None:
            yield None
    largest = tally.finish()
    totals = tally.keys + len(own), tally.size_bytes + records_bytes(own), tally.child_count
    return _pack((OK, revision, *totals, largest))


class _Tally:
    """Sums up keys that come in order. Owned by one read.

    A child is a single key, or all keys below a name. Each kind is one run of keys, which "a" and "a/b"
    together are not: "a-b" lies between them.
    """

    def __init__(self, prefix_bytes: int, limit: int) -> None:
        self.keys = self.size_bytes = self.child_count = 0
        self._prefix_bytes = prefix_bytes
        self._limit = limit
        self._largest: list[tuple[int, bytes, int]] = []  # negative size, name, keys
        self._least_bytes = 0  # a further child has to be larger than this
        self._open: tuple[bytes, int, int] = (b"", 0, 0)  # the last child: its path, keys and bytes so far

    def take(self, records: list[KeyValue]) -> None:
        names = [*map(key_of, records)]
        sizes = [*map(add, map(len, names), map(len, map(value_of, records)))]
        self.keys += len(names)
        self.size_bytes += sum(sizes)
        (child, keys, size_bytes), at, prefix_bytes = self._open, 0, self._prefix_bytes
        while at < len(names):
            name, end = names[at], at + 1
            more_bytes, slash = sizes[at], name.find(SEPARATOR, prefix_bytes)
            if slash >= 0:
                name, end = name[: slash + 1], bisect_left(names, name[:slash] + AFTER, at)
                more_bytes = sum(sizes[at:end])
            if name != child:
                if size_bytes > self._least_bytes:
                    self._keep(child, keys, size_bytes)
                self.child_count += 1
                child, keys, size_bytes = name, 0, 0
            keys, size_bytes, at = keys + end - at, size_bytes + more_bytes, end
        self._open = child, keys, size_bytes

    def _keep(self, child: bytes, keys: int, size_bytes: int) -> None:
        largest = self._largest
        largest.append((-size_bytes, child[self._prefix_bytes :], keys))
        if len(largest) > 2 * self._limit:
            largest.sort()
            del largest[self._limit :]
            negative_bytes, _, _ = largest[-1]
            self._least_bytes = -negative_bytes

    def finish(self) -> list[tuple[bytes, int, int]]:
        """Returns name, keys and bytes of the largest children. Equal ones are sorted by name."""
        if self.child_count:
            self._keep(*self._open)
        return [(name, keys, -size) for size, name, keys in sorted(self._largest)[: self._limit]]
