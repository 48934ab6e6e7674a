"""Paths that keep their history: each has its own list of changes, which no compaction touches.

May know: versions, changes and the store. A path holds only what has changed since it is kept. So its past is
the store's present with these changes taken back, and keeping a large path costs nothing at first.
Deterministic: what is dropped depends on the changes and on the age that leaders propose, never on how
entries were batched.
"""

from bisect import bisect_left, bisect_right
from collections import Counter
from collections.abc import Iterable
from operator import attrgetter, itemgetter
from typing import Any, Final, NamedTuple

from sortedcontainers import SortedList

from kvstore.base.codes import MAX_INTEGER
from kvstore.protocol import KeyValue
from kvstore.protocol.fields import KEY, MOD_REVISION, RECORD_FIELDS, VALUE, VERSION
from kvstore.protocol.history import DEFAULT_KEPT_BYTES, PURGED_VALUE, is_purged
from kvstore.protocol.key_paths import below, is_at_or_below
from kvstore.store.checksums import record_sum
from kvstore.store.fast_sorted_inserts import keys_between
from kvstore.store.store import SLICE_KEYS, Store
from kvstore.store.versions import ALL_FROM_KEY, Change, RecordBefore, change_revision, change_versions
from raft.core.crc import crc32

ROW_OVERHEAD_BYTES: Final = 500  # of memory, beside the key and the replaced value
DROPPED_ROWS: Final = 8192  # at a time, or one revision: some tens of milliseconds
GRAINS: Final = 100  # of a path's span; a change is kept for up to one of them longer

type Row = tuple[KeyValue | None, KeyValue]
"""The record that a key had, if any, and the version that replaced it."""

# The fields of a Row.
BEFORE: Final = 0
AFTER: Final = 1

# The fields of an item of KeptPath.ages.
_AGE_MS: Final = 0
_REVISION: Final = 1


class KeptChange(NamedTuple):
    revision: int
    total: int  # keys that the revision changed, also those of other paths
    rows: list[Row]  # in key order


class Pending(NamedTuple):
    """Lower bounds of a kept path, which take effect after a delay."""

    seconds: int  # 0: the path is released
    max_bytes: int
    delay_ms: int
    due_ms: int = 0  # an age; 0 until the next one is told, because the present one may be old


class Pin(NamedTuple):
    """Keeps some keys readable as of a revision, while a plan that needs them is carried out."""

    first_key: bytes
    last_key: bytes
    delay_ms: int  # until it ends by itself
    due_ms: int = 0  # as for Pending


def pinned_bound(max_bytes: int) -> int:
    """Returns the size at which a pin no longer holds anything back."""
    return max_bytes + max(max_bytes, DEFAULT_KEPT_BYTES)


_revision_of: Final = attrgetter("revision")


def row_revision(row: Row) -> int:
    return row[AFTER][MOD_REVISION]


def row_key(row: Row) -> bytes:
    return row[AFTER][KEY]


def row_sum(row: Row) -> int:
    before, after = row
    return crc32(after[KEY]) + record_sum(after) + (0 if before is None else 3 * record_sum(before))


def change_bytes(change: KeptChange) -> int:
    return sum(map(_size_of, change.rows))


def _size_of(row: Row) -> int:
    """The new value is not counted: the store holds it, or else the next row does."""
    before, after = row
    return len(after[KEY]) + ROW_OVERHEAD_BYTES + (0 if before is None else len(before[VALUE]))


class KeptPath:
    """Has every change of its tree after `floor`."""

    def __init__(self, path: bytes, seconds: int, max_bytes: int, floor: int) -> None:
        self.path = path
        self.seconds = seconds
        self.max_bytes = max_bytes
        self.floor = floor
        self.changes: list[KeptChange] = []  # the oldest first. A snapshot copies only this list
        self.rows: dict[bytes, list[Row]] = {}  # the same rows by key; no list is empty
        self.keys: Any = SortedList()  # those of `rows`
        self.ages: list[tuple[int, int]] = []  # (age, revision): that revision was made before that age
        self.size_bytes = 0
        self.new_bytes = 0  # of the values that `size_bytes` leaves out, and a snapshot has once more
        self.checksum = 0  # sum of row_sum
        self.pending: Pending | None = None
        self.pinned: list[int] = []  # the revisions that pins need of this path, in order; some may be gone
        self._first_revision = self._first_bytes = 0  # a cache, of the oldest change

    def add(self, total: int, row: Row) -> None:
        """Takes the next row, in the order of revisions and then of keys."""
        key, revision = row_key(row), row_revision(row)
        if not self.changes or self.changes[-1].revision != revision:
            self.changes.append(KeptChange(revision, total, []))
        self.changes[-1].rows.append(row)
        if key not in self.rows:
            self.rows[key] = []
            self.keys.add(key)
        self.rows[key].append(row)
        self._count(row, 1)

    def _count(self, row: Row, sign: int) -> None:
        self.size_bytes += sign * _size_of(row)
        self.new_bytes += sign * len(row[AFTER][VALUE])
        self.checksum += sign * row_sum(row)

    def change_at(self, revision: int) -> KeptChange | None:
        """Returns the last change up to this revision."""
        position = bisect_right(self.changes, revision, key=_revision_of)
        return self.changes[position - 1] if position else None

    def record_at(self, key: bytes, revision: int, current: KeyValue | None) -> KeyValue | None:
        """Returns the record as of a revision from `floor` on. `current` is the store's."""
        version = current
        if rows := self.rows.get(key):
            position = bisect_right(rows, revision, key=row_revision)
            version = rows[position - 1][AFTER] if position else rows[0][BEFORE]
        return version if version is not None and version[VERSION] else None

    # -- forgetting ------------------------------------------------------------------------------------

    @property
    def is_overfull(self) -> bool:
        """The newest change always stays: it may be the large delete that somebody wants back."""
        is_above = self.size_bytes > self.max_bytes and len(self.changes) > 1
        return is_above and self.changes[0].revision <= self._last_to_drop()

    def _last_to_drop(self) -> int:
        """The change that a plan takes back may alone exceed any bound, so the oldest one is not counted.

        Where the pins hold too much, the oldest one gives way, and the later ones still hold.
        """
        if not (self.pinned and self.changes):
            return MAX_INTEGER
        if self._first_revision != self.changes[0].revision:
            self._first_revision, self._first_bytes = self.changes[0].revision, change_bytes(self.changes[0])
        fits = self.size_bytes - self._first_bytes <= pinned_bound(self.max_bytes)
        oldest = self.floor if fits else self.changes[0].revision
        return next((revision for revision in self.pinned if revision >= oldest), MAX_INTEGER)

    def make_room(self) -> None:
        """Frees a sixteenth more than it must, so that this is rarely needed."""
        last_revision = min(self.changes[-2].revision, self._last_to_drop())
        self._drop(last_revision, self.max_bytes - self.max_bytes // 16)

    def older_than(self, age_ms: int, seconds: int) -> int:
        """Returns the last revision that is older than a span; 0 if there is none."""
        position = bisect_right(self.ages, age_ms - seconds * 1000, key=itemgetter(_AGE_MS))
        return self.ages[position - 1][_REVISION] if position else 0

    def expired_revision(self, age_ms: int) -> int:
        """Returns the last revision that is to go because of its age; 0 if there is none."""
        revision = min(self.older_than(age_ms, self.seconds), self._last_to_drop())
        return revision if self.changes and self.changes[0].revision <= revision else 0

    def grow_older(self, age_ms: int) -> None:
        grain_ms = self.seconds * 1000 // GRAINS
        if self.changes and (not self.ages or self.ages[-1][_REVISION] < self.changes[-1].revision):
            age = age_ms + -age_ms % grain_ms
            if self.ages and self.ages[-1][_AGE_MS] >= age:
                age = self.ages.pop()[_AGE_MS]
            self.ages.append((age, self.changes[-1].revision))
        self._drop(self.expired_revision(age_ms), -1)
        if self.is_overfull:
            self.make_room()

    def _drop(self, last_revision: int, goal_bytes: int) -> None:
        """Drops the oldest changes, up to a revision or down to a size, but not many more than
        DROPPED_ROWS."""
        dropped: Counter[bytes] = Counter()
        count = rows = 0
        for change in self.changes:
            if change.revision > last_revision or self.size_bytes <= goal_bytes or rows >= DROPPED_ROWS:
                break
            for row in change.rows:
                dropped[row_key(row)] += 1
                self._count(row, -1)
            count, rows, self.floor = count + 1, rows + len(change.rows), change.revision
        del self.changes[:count]
        self.ages = [each for each in self.ages if each[_REVISION] > self.floor]
        for key, number in dropped.items():
            del self.rows[key][:number]
            if not self.rows[key]:
                del self.rows[key]
                self.keys.remove(key)

    def purge(self, key: bytes, current: KeyValue | None) -> set[int]:
        """Replaces all values of a key but the current one. Returns the revisions of those that it
        replaced."""
        purged: set[int] = set()

        def without_value(version: Any) -> Any:
            if version is None or not version[VERSION] or is_purged(version) or version == current:
                return version
            purged.add(version[MOD_REVISION])
            return (key, PURGED_VALUE, 0, *version[MOD_REVISION:])

        rows = self.rows.get(key, [])
        self._first_revision = self._first_bytes = 0
        for number, row in enumerate(rows):
            rows[number] = (without_value(row[BEFORE]), without_value(row[AFTER]))
            self._count(row, -1)
            self._count(rows[number], 1)
            position = bisect_left(self.changes, row_revision(row), key=_revision_of)
            others = self.changes[position].rows.copy()  # a snapshot may be reading the list
            others[bisect_left(others, key, key=row_key)] = rows[number]
            self.changes[position] = self.changes[position]._replace(rows=others)
        return purged

    def summary(self) -> tuple[Any, ...]:
        """Returns what a snapshot says before the rows, which is also this path's part of the fingerprint."""
        checksum = self.checksum % (1 << 64)
        return self.path, self.seconds, self.max_bytes, self.floor, checksum, tuple(self.ages)


class Kept:
    """All kept paths. They may be nested; then each holds the changes for itself."""

    def __init__(self) -> None:
        self.paths: dict[bytes, KeptPath] = {}  # in the order in which they were added
        self.age_ms = 0  # time that has passed for certain while there were changes to keep
        self.pins: dict[tuple[int, int], Pin] = {}  # by revision and user

    def first_pinned(self, oldest: int) -> int:
        """Returns the first revision that a pin needs, of those from `oldest` on."""
        return min((revision for revision, _ in self.pins if revision >= oldest), default=MAX_INTEGER)

    def follow_pins(self) -> None:
        """Called after each change of the paths or the pins."""
        for kept in self.paths.values():
            end = below(kept.path)[1]
            near = (
                at for (at, _), pin in self.pins.items() if pin.first_key < end and pin.last_key >= kept.path
            )
            kept.pinned = sorted(near)

    def next_due_ms(self) -> int | None:
        """Returns the next age at which a pin ends or bounds are lowered; 0 if one has no age yet."""
        timers: list[Pin | Pending | None] = [
            *self.pins.values(),
            *(each.pending for each in self.paths.values()),
        ]
        return min((timer.due_ms for timer in timers if timer is not None), default=None)

    def grow_older(self, age_ms: int) -> None:
        self.age_ms = age_ms
        begun = {
            name: pin._replace(due_ms=pin.due_ms or age_ms + pin.delay_ms) for name, pin in self.pins.items()
        }
        self.pins = {name: pin for name, pin in begun.items() if pin.due_ms > age_ms}
        self.follow_pins()
        for kept in [*self.paths.values()]:
            pending = kept.pending
            if pending is not None and not pending.due_ms:
                kept.pending = pending._replace(due_ms=age_ms + pending.delay_ms)
            elif pending is not None and pending.due_ms <= age_ms:
                kept.seconds, kept.max_bytes, kept.pending = pending.seconds, pending.max_bytes, None
            if kept.seconds:
                kept.grow_older(age_ms)
            else:
                del self.paths[kept.path]

    def feed(self, changes: Iterable[Change], record_before: RecordBefore) -> None:
        """Takes the store's new changes."""
        beginnings = tuple(self.paths)
        for change in changes:
            if len(change) == RECORD_FIELDS and not change[KEY].startswith(beginnings):
                continue
            revision, versions = change_revision(change), change_versions(change)
            near = [version for version in versions if version[KEY].startswith(beginnings)]
            for kept in self.paths.values() if near else ():
                rows = [
                    (record_before(version[KEY], revision), version)
                    for version in near
                    if is_at_or_below(version[KEY], kept.path)
                ]
                for row in rows:
                    kept.add(len(versions), row)
                if rows and kept.is_overfull:
                    kept.make_room()

    def containing(self, key: bytes, range_end: bytes = b"") -> KeptPath | None:
        """Returns the path that reaches back furthest, of those that contain a whole range, or a key's
        tree."""
        if range_end:
            found = [kept for kept in self.paths.values() if _is_within(key, range_end, kept.path)]
        else:
            found = [kept for kept in self.paths.values() if is_at_or_below(key, kept.path)]
        return min(found, key=lambda kept: kept.floor, default=None)


def _is_within(key: bytes, range_end: bytes, path: bytes) -> bool:
    start, end = below(path)
    return start <= key and range_end != ALL_FROM_KEY and range_end <= end


def names_in(
    store: Store | None, paths: Iterable[KeptPath], start: bytes, range_end: bytes, most: int
) -> tuple[list[bytes], bytes | None]:
    """Returns the first keys of a range that the store or these paths know of, and the key that follows
    them."""
    names, following = ([], None) if store is None else store.names(start, range_end, most)
    if range_end:
        end = None if range_end == ALL_FROM_KEY else range_end
        found = {*names, *([] if following is None else [following])}
        for kept in paths:
            found.update(keys_between(kept.keys, start, end, most + 1))
        names = sorted(found)
        following = names[most] if len(names) > most else None
    return names[:most], following


class KeptView:
    """Stands in for the store in a read of the past, whose range lies within one kept path."""

    def __init__(self, store: Store, kept: KeptPath) -> None:
        self._store = store
        self._kept = kept
        self.revision = store.revision
        self.oldest_revision = kept.floor

    def width(self, key: bytes, range_end: bytes) -> int:
        if not range_end:
            return 1
        changed: int = self._kept.keys.bisect_left(range_end) - self._kept.keys.bisect_left(key)
        return self._store.width(key, range_end) + max(0, changed)

    def quick_count(self, key: bytes, range_end: bytes, revision: int) -> None:
        """Counting needs a look at each key."""

    def slice_as_of(
        self, start: bytes, range_end: bytes, revision: int, max_keys: int = SLICE_KEYS
    ) -> tuple[list[KeyValue], bytes | None]:
        names, following = names_in(self._store, [self._kept], start, range_end, max_keys)
        found = (self._kept.record_at(name, revision, self._store.get(name)) for name in names)
        return [record for record in found if record is not None], following
