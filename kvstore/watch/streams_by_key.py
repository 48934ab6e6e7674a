"""Finds the streams and prefixes that a changed key concerns, without checking each one.

May know: keys, ranges and streams; nothing of messages. The cost of one key is bounded by its length, and by
the few streams that have to be asked. The keys of one revision are in order, so those with a common prefix
are one slice of them.
"""

from bisect import bisect_left, bisect_right, insort
from collections.abc import Iterator
from itertools import chain
from operator import itemgetter
from typing import Final

from kvstore import protocol
from kvstore.protocol.key_paths import SEPARATOR
from kvstore.store.versions import ALL_FROM_KEY
from kvstore.watch.streams import Stream

MAX_SCANNED_STREAMS: Final = 64  # of ranges that are neither one key nor a prefix nor a tree

# Start, end, and how many neighbours of a tree follow the first key. The rest are a stream's own.
Bounds = tuple[int, int, int]
_START: Final = 0
_END: Final = 1


class PrefixTable[Item]:
    """A table of items by key prefix. Owned by the object that fills it."""

    def __init__(self) -> None:
        self._by_length: dict[int, dict[bytes, Item]] = {}  # no empty dict
        self._lengths: list[int] = []  # its keys, ascending; prefixes longer than a key need no look
        self._count = 0

    def __len__(self) -> int:
        return self._count

    def __iter__(self) -> Iterator[Item]:
        """Yields all items, those of the shortest prefixes first."""
        for length in self._lengths:
            yield from self._by_length[length].values()

    def __contains__(self, prefix: bytes) -> bool:
        return prefix in self._by_length.get(len(prefix), ())

    def breadth(self) -> int:
        """Returns the most prefixes in this table that one key can have."""
        return len(self._lengths)

    def add(self, prefix: bytes, item: Item) -> None:
        """Adds a prefix that is not in the table yet."""
        length = len(prefix)
        same_length = self._by_length.get(length)
        if same_length is None:
            same_length = self._by_length[length] = {}
            insort(self._lengths, length)
        same_length[prefix] = item
        self._count += 1

    def discard(self, prefix: bytes) -> None:
        if prefix not in self:
            return
        length = len(prefix)
        same_length = self._by_length[length]
        del same_length[prefix]
        self._count -= 1
        if not same_length:
            del self._by_length[length]
            del self._lengths[bisect_left(self._lengths, length)]

    def of(self, key: bytes) -> Iterator[Item]:
        """Yields the items of this key's prefixes, the shortest first."""
        for length in self._lengths:
            if length > len(key):
                return
            item = self._by_length[length].get(key[:length])
            if item is not None:
                yield item

    def concerned(self, keys: list[bytes]) -> Iterator[int]:
        """Yields the positions of the keys that have a prefix here. `keys` are in order, each once."""
        if len(keys) * len(self._lengths) <= self._count:
            for position, key in enumerate(keys):
                if next(self.of(key), None) is not None:
                    yield position
            return
        prefixes = (prefix for length in self._lengths for prefix in self._by_length[length])
        end = 0
        for low, high in sorted(_bounds_in(keys, *protocol.prefix_range(prefix)) for prefix in prefixes):
            yield from range(max(low, end), high)
            end = max(end, high)


class Subscriptions:
    """All streams, found by key, by prefix, or by asking each. Owned by the watch hub."""

    def __init__(self, max_scanned: int = MAX_SCANNED_STREAMS) -> None:
        self._max_scanned = max_scanned
        self._all: dict[bytes, Stream] = {}  # by topic; each stream is in one of the following tables, too
        self._exact: dict[bytes, Stream] = {}  # by key
        self._by_prefix: PrefixTable[Stream] = PrefixTable()
        # Of trees. Some keys begin with the root of a tree and are not in the tree, so the stream is asked.
        self._by_root: PrefixTable[Stream] = PrefixTable()
        self._scanned: dict[bytes, Stream] = {}  # by topic
        self._must_ask = False  # one of the last two tables has a stream

    def __bool__(self) -> bool:
        return bool(self._all)

    def add(self, stream: Stream) -> bool:
        """Adds a stream. Returns False if too many streams have to be asked one by one."""
        prefix = prefix_of(stream.key, stream.range_end)
        if stream.is_tree:
            self._by_root.add(stream.key, stream)
        elif not stream.range_end:
            self._exact[stream.key] = stream
        elif prefix is not None:
            self._by_prefix.add(prefix, stream)
        elif len(self._scanned) < self._max_scanned:
            self._scanned[stream.topic] = stream
        else:
            return False
        self._all[stream.topic] = stream
        self._must_ask = bool(self._by_root or self._scanned)
        return True

    def remove(self, stream: Stream) -> None:
        prefix = prefix_of(stream.key, stream.range_end)
        if stream.is_tree:
            self._by_root.discard(stream.key)
        elif not stream.range_end:
            del self._exact[stream.key]
        elif prefix is not None:
            self._by_prefix.discard(prefix)
        else:
            del self._scanned[stream.topic]
        del self._all[stream.topic]
        self._must_ask = bool(self._by_root or self._scanned)

    def breadth(self) -> int:
        """Returns the most streams that one key can concern or has to ask."""
        tables = self._by_prefix, self._by_root
        return bool(self._exact) + len(self._scanned) + sum(table.breadth() for table in tables)

    def of(self, key: bytes) -> list[Stream]:
        """Returns the streams that this key concerns."""
        found = list(self._by_prefix.of(key))
        exact = self._exact.get(key)
        if exact is not None:
            found.append(exact)
        if self._must_ask:
            asked = chain(self._by_root.of(key), self._scanned.values())
            found.extend(stream for stream in asked if stream.concerns(key))
        return found

    def spread(self, keys: list[bytes]) -> Iterator[tuple[int, int, int, list[Stream]]]:
        """Yields slices of one revision's keys, as (*Bounds, the streams that they concern).

        `keys` are in order, and each stream comes once at most. The keys of a large delete are not looked at
        one by one: each stream has one slice, and streams with the same slice come together.
        """
        if len(keys) * self.breadth() < len(self._all):
            few: dict[Stream, list[int]] = {}
            for position, key in enumerate(keys):
                for stream in self.of(key):
                    few.setdefault(stream, []).append(position)
            for stream, found in few.items():
                low, high = found[0], found[-1] + 1
                yield low, high, high - low - len(found), [stream]
        elif len(keys) < len(self._all):
            # The same result in the same order: by the first key, and for one key as of() returns them.
            tables = self._by_prefix, self._exact.values(), self._by_root
            streams = chain(*tables, self._scanned.values())
            bounds = [(*_bounds_of(stream, keys), [stream]) for stream in streams]
            yield from sorted((each for each in bounds if each[_START] < each[_END]), key=itemgetter(_START))
        else:
            slices: dict[Bounds, list[Stream]] = {}
            for stream in self._all.values():
                found_bounds = _bounds_of(stream, keys)
                if found_bounds[_START] < found_bounds[_END]:
                    slices.setdefault(found_bounds, []).append(stream)
            yield from ((*found_bounds, streams) for found_bounds, streams in slices.items())


def _bounds_of(stream: Stream, keys: list[bytes]) -> Bounds:
    """Returns where the keys of a stream are. Those of a tree are its path and then, behind the neighbours,
    all keys below the path."""
    low, high = _bounds_in(keys, stream.key, stream.range_end)
    if not stream.is_tree or low == high:
        return low, high, 0
    begin = bisect_left(keys, stream.key + SEPARATOR, low, high)
    if keys[low] != stream.key:
        return begin, high, 0
    return (low, high, begin - low - 1) if begin < high else (low, low + 1, 0)


def _bounds_in(keys: list[bytes], key: bytes, range_end: bytes) -> tuple[int, int]:
    low = bisect_left(keys, key)
    if not range_end:
        return low, bisect_right(keys, key, lo=low)
    if range_end == ALL_FROM_KEY:
        return low, len(keys)
    return low, bisect_left(keys, range_end, lo=low)


def prefix_of(key: bytes, range_end: bytes) -> bytes | None:
    """Returns the prefix that exactly the keys of this range have; None if there is none."""
    if key == range_end == ALL_FROM_KEY:
        return b""
    return key if range_end and protocol.prefix_range(key) == (key, range_end) else None


def is_scanned(key: bytes, range_end: bytes) -> bool:
    """Tells whether a stream of this range has to be asked about every changed key."""
    return bool(range_end) and prefix_of(key, range_end) is None
