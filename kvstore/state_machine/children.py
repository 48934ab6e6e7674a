"""The children of a path. Keys below a child are skipped unread.

May know: paths, the store, and how a result is encoded. Each step looks at a bounded number of keys, deleted
ones included. The answer is still from a single revision.
"""

from bisect import bisect_left
from collections.abc import Callable, Generator, Iterator
from typing import Any, Final

import msgpack

from kvstore.protocol import OK
from kvstore.protocol.fields import KEY
from kvstore.protocol.key_paths import AFTER, SEPARATOR, below, normal_path
from kvstore.state_machine.long_range_reads import PastCounts, range_in_steps
from kvstore.store.store import Store

MAX_CHILDREN: Final = 32_768  # of one answer
MAX_CHILDREN_BYTES: Final = 4 << 20  # of their names
FEW_KEYS: Final = 8  # read after a leap; each read without a leap doubles the number, up to MANY_KEYS
MANY_KEYS: Final = 512
STEP_KEYS: Final = 1024  # roughly how many keys one step looks at
LEAP_KEYS: Final = 16  # a leap costs as much as a look at this many keys

_pack: Final[Callable[[Any], bytes]] = msgpack.Packer().pack

Child = tuple[bytes, bool, bool]
"""(name, whether it has a value, whether there are keys below it)"""


def children_in_steps(
    store_of: Callable[[], Store], counts: PastCounts, read: list[Any]
) -> Iterator[bytes | None]:
    """Yields None after each step but the last, and then the result of `read`, a checked CHILDREN."""
    return range_in_steps(store_of, counts, read, _read_children)


class _Compacted(Exception):
    """The revision was compacted meanwhile."""


class _Cursor:
    """A position in a range as of a revision, with the keys that follow it. Owned by one read."""

    def __init__(self, store_of: Callable[[], Store], end: bytes, revision: int) -> None:
        self._store_of = store_of
        self._end = end
        self._revision = revision
        self._keys: list[bytes] = []  # all keys in [_start, _following)
        self._start = end
        self._following: bytes | None = b""  # None: the end
        self._size = FEW_KEYS
        self.work = 0  # since the last step, in keys

    def known(self, start: bytes) -> tuple[bool, bytes | None]:
        """Returns whether the first key from `start` on is known without another read, and that key."""
        following = self._following
        if start < self._start or (following is not None and start >= following):
            return False, None
        at = bisect_left(self._keys, start)
        if at < len(self._keys):
            return True, self._keys[at]
        return following is None, None

    def seek(self, start: bytes) -> Generator[None, None, bytes | None]:
        """Returns the first key from `start` on; None if there is none. Yields after each step."""
        while True:
            is_known, key = self.known(start)
            if is_known:
                return key
            following = self._following
            if following is not None and self._start <= start <= following:
                start, self._size = following, min(2 * self._size, MANY_KEYS)
            else:
                self._size = FEW_KEYS
            if self.work >= STEP_KEYS:
                self.work = 0
                yield None
            self._look(start)

    def _look(self, start: bytes) -> None:
        store = self._store_of()  # a restored snapshot may have replaced the store
        if self._revision < store.oldest_revision:
            raise _Compacted
        records, self._following = store.slice_as_of(start, self._end, self._revision, self._size)
        self._start, self._keys = start, [record[KEY] for record in records]
        self.work += self._size + LEAP_KEYS


def _read_children(
    store_of: Callable[[], Store], _: PastCounts, read: list[Any], revision: int
) -> Generator[None, None, bytes | None]:
    """Returns the result; None if the revision was compacted meanwhile."""
    _, path, limit, start_after, _ = read
    current = store_of().revision
    limit = min(limit or MAX_CHILDREN, MAX_CHILDREN)
    found: list[Child] = []
    size_bytes, more = 0, False
    try:
        for child in _children(store_of, normal_path(path), start_after, revision):
            if child is None:
                yield None
                continue
            if len(found) == limit or size_bytes > MAX_CHILDREN_BYTES:
                more = True
                break
            found.append(child)
            name, _has_value, _has_children = child
            size_bytes += len(name)
    except _Compacted:
        return None
    return _pack((OK, current, more, found))


def _children(
    store_of: Callable[[], Store], path: bytes, last: bytes, revision: int
) -> Iterator[Child | None]:
    """Yields the children whose names come after `last`, in order of their names, and None after each step.

    Keys sort differently: "/a/b-c" comes before "/a/b/d". So the name "b-c" may be found before "b", if "b"
    has keys below it only. Before a name is yielded, each shorter name that it begins with is looked for, if
    the next character sorts before a slash. A key with an empty name in its path, as "/a//b", is not a child
    of any path.
    """
    prefix, end = below(path)
    cursor, probe = (_Cursor(store_of, end, revision) for _ in range(2))
    start = prefix + last
    while (key := (yield from cursor.seek(start))) is not None:
        name = key[len(prefix) :].partition(SEPARATOR)[0]
        has_value = len(key) == len(prefix) + len(name)
        if name > last:
            for length in range(1, len(name)):
                shorter = name[:length]
                if name[length : length + 1] >= SEPARATOR or shorter <= last:
                    continue
                cursor.work += 1  # known keys take time, too
                if cursor.work >= STEP_KEYS:
                    cursor.work = 0
                    yield None
                if (yield from _is_any_below(prefix + shorter, cursor, probe)):
                    yield shorter, False, True
            has_children = not has_value or (yield from _is_any_below(key, cursor, probe))
            yield name, has_value, has_children
            last = name
        start = key + b"\0" if has_value else prefix + name + AFTER


def _is_any_below(path: bytes, cursor: _Cursor, probe: _Cursor) -> Generator[None, None, bool]:
    start, end = below(path)
    is_known, key = cursor.known(start)
    if not is_known:
        probe.work = cursor.work
        key = yield from probe.seek(start)
        cursor.work = probe.work
    return key is not None and key < end
