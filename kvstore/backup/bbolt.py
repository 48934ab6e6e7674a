"""Reads a file of bbolt, the B+tree in which etcd keeps its state. Trusts no byte, and never writes.

Knows pages and buckets, and nothing of what etcd puts into them. All numbers are little-endian.

    page     id (8), kind (2), count of elements (2), count of further pages that belong to it (4)
    meta     pages 0 and 1. The intact one with the higher transaction number names the root and the end
    branch   for each child: where its first key is (4), that key's size (4), its page (8)
    leaf     for each item: flags (4), where its key is (4), the sizes of key and value (4 each)
    bucket   a value with the bucket's root page (8) and a counter (8). With root 0, a leaf follows inline

Only one page is in memory at a time, and none is read twice. So a cycle is an error, and no endless walk.
"""

import os
import struct
from collections.abc import Iterator
from typing import Final, NamedTuple

MAGIC: Final = b"\xed\xda\x0c\xed"
MAGIC_OFFSET: Final = 16
_VERSION: Final = 2
_PAGE_SIZES: Final = [1 << bits for bits in range(9, 21)]
_PAGE: Final = struct.Struct("<QHHI")
_META: Final = struct.Struct("<4sII4xQ16xQQQ")  # magic, version, page size, root, end, transaction, checksum
_BRANCH_ELEMENT: Final = struct.Struct("<8xQ")
_LEAF_ELEMENT: Final = struct.Struct("<IIII")
_BUCKET: Final = struct.Struct("<Q8x")
_ELEMENT_BYTES: Final = 16
_BRANCH, _LEAF = 1, 2
_IS_BUCKET: Final = 1

Item = tuple[bytes, bytes]


class DamagedTree(Exception):
    """The message is only the reason: callers know the file."""


class _Meta(NamedTuple):
    transaction: int
    page_bytes: int
    root: int
    page_count: int


class BoltFile:
    """The newest committed state of one file. Each bucket can be read once. All methods raise DamagedTree."""

    def __init__(self, descriptor: int, size_bytes: int) -> None:
        self._descriptor = descriptor
        meta = self._newest_meta()
        self._page_bytes = meta.page_bytes
        needed_bytes = meta.page_count * meta.page_bytes
        if size_bytes < needed_bytes:
            raise DamagedTree(f"it was cut: it has {size_bytes} bytes of {needed_bytes}")
        if size_bytes % meta.page_bytes:
            raise DamagedTree("it ends within a page, so it was cut or something was added")
        self._was_read = bytearray(meta.page_count)
        self._buckets = dict(self._walk(meta.root, _IS_BUCKET))

    def __contains__(self, bucket: bytes) -> bool:
        return bucket in self._buckets

    def backwards(self, bucket: bytes) -> Iterator[Item]:
        """Yields the keys and values of a bucket, from the last key on. A missing bucket has none."""
        value = self._buckets.get(bucket)
        if value is None:
            return iter(())
        if len(value) < _BUCKET.size:
            raise DamagedTree(f"the bucket {bucket!r} has no root")
        [root] = _BUCKET.unpack_from(value)
        return self._walk(root or value[_BUCKET.size :], 0)

    def _newest_meta(self) -> _Meta:
        first = self._meta_at(0)
        # The second page begins at the page size, which a damaged first one does not tell.
        places = _PAGE_SIZES if first is None else [first.page_bytes]
        seconds = (meta for at in places if (meta := self._meta_at(at)) and meta.page_bytes == at)
        intact = [meta for meta in (first, next(seconds, None)) if meta is not None]
        if not intact:
            raise DamagedTree("neither of its first two pages is intact")
        return max(intact)

    def _meta_at(self, offset: int) -> _Meta | None:
        data = os.pread(self._descriptor, _META.size, offset + _PAGE.size)
        if len(data) < _META.size:
            return None
        magic, version, page_bytes, root, page_count, transaction, checksum = _META.unpack(data)
        if (magic, version, checksum) != (MAGIC, _VERSION, fnv64(data[:-8])) or page_bytes not in _PAGE_SIZES:
            return None
        return _Meta(transaction, page_bytes, root, page_count)

    def _walk(self, root: int | bytes, flags: int) -> Iterator[Item]:
        """`root` is the number of a page, or an inline leaf. All items have these `flags`."""
        waiting = [root]
        following: bytes | None = None
        while waiting:
            place = waiting.pop()
            page = self._page(place) if isinstance(place, int) else place
            kind, table = _table_of(page, place)
            if kind == _BRANCH:
                waiting += [child for [child] in _BRANCH_ELEMENT.iter_unpack(table)]
                if len(waiting) > len(self._was_read):
                    raise DamagedTree(f"{_name(place)} refers to more pages than there are")
                continue
            # Items lie one behind the other, so that a page cannot yield more bytes than it has.
            element, limit = _PAGE.size + len(table), len(page)
            first = element
            for its_flags, distance, key_bytes, value_bytes in [*_LEAF_ELEMENT.iter_unpack(table)][::-1]:
                element -= _ELEMENT_BYTES
                start = element + distance
                middle = start + key_bytes
                end = middle + value_bytes
                if its_flags != flags or not first <= start < middle <= end <= limit:
                    raise DamagedTree(f"{_name(place)} has an item that does not fit into it")
                key = page[start:middle]
                if following is not None and key >= following:
                    raise DamagedTree(f"the keys of {_name(place)} are not in order")
                following, limit = key, start
                yield key, page[middle:end]

    def _page(self, number: int) -> bytes:
        was_read, size_bytes = self._was_read, self._page_bytes
        if not 2 <= number < len(was_read):
            raise DamagedTree(f"it refers to page {number}, and has {len(was_read)} pages")
        page = self._read(number, size_bytes)
        own_number, _, _, further = _PAGE.unpack_from(page)
        end = number + 1 + further
        if own_number != number or end > len(was_read):
            raise DamagedTree(f"page {number} has a wrong header")
        if was_read.find(1, number, end) >= 0:
            raise DamagedTree(f"page {number} is used twice")
        was_read[number:end] = b"\1" * (1 + further)
        return self._read(number, (1 + further) * size_bytes) if further else page

    def _read(self, number: int, size_bytes: int) -> bytes:
        data = os.pread(self._descriptor, size_bytes, number * self._page_bytes)
        if len(data) < size_bytes:
            raise DamagedTree(f"page {number} cannot be read to its end")
        return data


def _table_of(page: bytes, place: int | bytes) -> tuple[int, bytes]:
    """Returns the kind of a page, and its elements."""
    _, kind, count, _ = _PAGE.unpack_from(page) if len(page) >= _PAGE.size else (0, 0, 0, 0)
    end = _PAGE.size + count * _ELEMENT_BYTES
    if end > len(page) or not (kind == _LEAF or (kind == _BRANCH and count and isinstance(place, int))):
        raise DamagedTree(f"{_name(place)} is no part of a tree")
    return kind, page[_PAGE.size : end]


def _name(place: int | bytes) -> str:
    return f"page {place}" if isinstance(place, int) else "a small bucket"


def fnv64(data: bytes) -> int:
    """Returns FNV-1a, the checksum of a meta page."""
    checksum = 0xCBF29CE484222325
    for byte in data:
        checksum = (checksum ^ byte) * 0x100000001B3 & 0xFFFFFFFFFFFFFFFF
    return checksum
