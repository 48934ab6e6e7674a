"""Long reads of a range, made in steps, so that the node does everything else in between.

May know: the store, and how a result of RANGE is encoded. Each step looks at a bounded number of keys. The
answer is still from a single revision, because old versions do not change. Only a compaction can remove them.
Then a read of the current revision begins again, and a read of a past one fails. Many reads may wait behind
their first step, so that step either answers the read or keeps nothing in memory.
"""

from collections.abc import Callable, Generator, Iterator
from typing import Any, Final

import msgpack

from kvstore.protocol import COUNT_ONLY, KEYS_ONLY, MAX_RANGE_REPLY_BYTES, OK, KeyValue
from kvstore.protocol.fields import CREATE_REVISION, KEY, READ_REVISION
from kvstore.protocol.revision_errors import compacted
from kvstore.store.store import SLICE_KEYS, Store
from kvstore.store.versions import records_bytes

MAX_COUNTS: Final = 256
_RECORD_BYTES: Final = 48  # the most that the encoding adds to a key and its value
_HEAD_BYTES: Final = 32  # of an encoded page: all that comes before its first record

_packer: Final = msgpack.Packer()
_pack: Final[Callable[[Any], bytes]] = _packer.pack


class PastCounts:
    """How many keys ranges had at past revisions. Such a number never changes.

    Owned by one state machine. So a range that a client reads page by page is counted only once.
    """

    __slots__ = ("_counts",)

    def __init__(self) -> None:
        self._counts: dict[tuple[bytes, bytes, int], int] = {}  # the oldest first; at most MAX_COUNTS

    def get(self, key: bytes, range_end: bytes, revision: int) -> int | None:
        return self._counts.get((key, range_end, revision))

    def keep(self, key: bytes, range_end: bytes, revision: int, count: int) -> None:
        self._counts[key, range_end, revision] = count
        if len(self._counts) > MAX_COUNTS:
            del self._counts[next(iter(self._counts))]


class Page:
    """The records of one answer, encoded as they come, up to `limit` and MAX_RANGE_REPLY_BYTES.

    The encoded size counts, because small records have more overhead than key and value.
    """

    def __init__(self, limit: int, flags: int) -> None:
        self.is_full = bool(flags & COUNT_ONLY)
        self.is_cut = False  # a record did not fit
        self._limit = limit
        self._keys_only = bool(flags & KEYS_ONLY)
        self.count = 0
        self._size_bytes = 0
        self._parts: list[bytes] = []  # of each step

    def take(self, records: list[KeyValue]) -> None:
        if self.is_full:
            self.is_cut = self.is_cut or bool(records)
            return
        if self._limit:
            room = self._limit - self.count
            self.is_cut = len(records) > room
            records = records[:room]
        most_bytes = self._size_bytes + records_bytes(records) + _RECORD_BYTES * len(records)
        if self._keys_only or most_bytes > MAX_RANGE_REPLY_BYTES:
            self._take_each(records)
        else:  # all fit, so one call encodes them
            part = _pack(records)[len(_packer.pack_array_header(len(records))) :]
            self._size_bytes += len(part)
            self._parts.append(part)
            self.count += len(records)
        self.is_full = self.is_full or (self._limit > 0 and self.count == self._limit)

    def _take_each(self, records: list[KeyValue]) -> None:
        parts: list[bytes] = []
        keys_only, size_bytes = self._keys_only, self._size_bytes
        for record in records:
            part = _pack((record[KEY], b"", *record[CREATE_REVISION:]) if keys_only else record)
            size_bytes += len(part)
            if size_bytes > MAX_RANGE_REPLY_BYTES and (parts or self.count):
                self.is_full = self.is_cut = True
                break
            parts.append(part)
        self._size_bytes = size_bytes
        self._parts.append(b"".join(parts))
        self.count += len(parts)

    def has_all_of(self, total: int | None) -> bool:
        """Returns whether the read is complete. With `total` None it is not: the rest has to be counted."""
        return total is not None and (self.is_full or self.count == total)

    def encode(self, revision: int, total: int) -> bytes:
        return self._encode(revision, total, 0 < self.count < total)  # a read that only counts has no more

    def encode_selected(self, revision: int, total: int) -> bytes:
        """Encodes a page of chosen records. The others count in `total`, but do not set the flag `more`."""
        return self._encode(revision, total, self.is_cut)

    def _encode(self, revision: int, total: int, more: bool) -> bytes:
        head = (OK, revision, total, more)
        array = _packer.pack_array_header
        return b"".join((array(5), *map(_pack, head), array(self.count), *self._parts))


def is_cut_by_size(page: bytes, limit: int) -> bool:
    """Tells whether an encoded page lacks records that its `limit` would have allowed."""
    head = msgpack.Unpacker(read_size=_HEAD_BYTES)
    head.feed(page[:_HEAD_BYTES])
    head.read_array_header()
    _, _, _, more = (head.unpack() for _ in range(4))
    return bool(more) and head.read_array_header() != limit


Reader = Callable[[Callable[[], Store], PastCounts, list[Any], int], Generator[None, None, bytes | None]]
"""Reads as of a revision. Yields after each step, and returns the result, or None if that was compacted."""


def range_in_steps(
    store_of: Callable[[], Store], counts: PastCounts, read: list[Any], reader: Reader | None = None
) -> Iterator[bytes | None]:
    """Yields None after each step but the last, and then the result of `read`, which was checked.

    `read[READ_REVISION]` must be the revision to read, or 0 for the current one. So an operation without that
    argument pads `read`, as `usage.py` does. A `reader` takes the place of RANGE's own.
    """
    revision, read_of = read[READ_REVISION], reader if reader is not None else read_as_of
    if reader is None:
        answer = _at_a_glance(store_of(), counts, read)
    else:
        answer = in_one_step(reader(store_of, counts, read, revision or store_of().revision))
    while answer is None:
        yield None
        answer = yield from read_of(store_of, counts, read, revision or store_of().revision)
        if answer is None and revision:
            answer = compacted(store_of().oldest_revision)
    yield answer


def in_one_step(steps: Generator[None, None, bytes | None]) -> bytes | None:
    """Does the first step. Returns the result if that was the only one, and otherwise drops its work."""
    try:
        next(steps)
    except StopIteration as end:
        result: bytes | None = end.value
        return result
    steps.close()
    return None


def _at_a_glance(store: Store, counts: PastCounts, read: list[Any]) -> bytes | None:
    """Returns the result if one step is enough for it, and None otherwise."""
    _, key, range_end, limit, revision, flags = read
    if 0 < revision < store.oldest_revision:
        return compacted(store.oldest_revision)
    revision = revision or store.revision
    page = Page(limit, flags)
    is_narrow = store.width(key, range_end) <= SLICE_KEYS
    total = None if is_narrow else _total(store, counts, key, range_end, revision)
    start: bytes | None = key
    if is_narrow or (total is not None and 0 < limit <= SLICE_KEYS and not page.is_full):
        records, start = store.slice_as_of(key, range_end, revision)
        page.take(records)
        if start is None:
            total = len(records)
    if total is not None and (start is None or page.has_all_of(total)):
        return page.encode(store.revision, total)
    return None


def _total(store: Store, counts: PastCounts, key: bytes, range_end: bytes, revision: int) -> int | None:
    total = counts.get(key, range_end, revision)
    return store.quick_count(key, range_end, revision) if total is None else total


def read_as_of(
    store_of: Callable[[], Store], counts: PastCounts, read: list[Any], revision: int, told: int = 0
) -> Generator[None, None, bytes | None]:
    """Returns the result; None if the revision was compacted meanwhile.

    `told` is the revision that the result names, if not the current one: all parts of an answer must agree.
    """
    _, key, range_end, limit, _, flags = read
    store = store_of()
    current = told or store.revision
    page = Page(limit, flags)
    counted, start = 0, key
    total = counts.get(key, range_end, revision)
    while True:
        if revision < store.oldest_revision:
            return None
        if total is None and start is key:
            total = store.quick_count(key, range_end, revision)
        if page.has_all_of(total):
            break
        records, start = store.slice_as_of(start, range_end, revision)
        counted += len(records)
        page.take(records)
        if start is None or page.has_all_of(total):
            break
        yield None
        store = store_of()  # a restored snapshot may have replaced the store
    if total is None:
        total = counted
        counts.keep(key, range_end, revision, total)
    return page.encode(current, total)
