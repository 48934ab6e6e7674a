"""Versions of keys, the change that each revision made, and the table of older versions.

May know: keys, values and revisions. A version is a record or a tombstone. A tombstone says that its key was
deleted at that revision: it has version 0, no value and no create_revision. A key that was never overwritten
or deleted takes no memory here.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Mapping, Sequence
from operator import itemgetter
from typing import Any, Final, NamedTuple

from sortedcontainers import SortedList

from kvstore.protocol import EVENT_DELETE, EVENT_PUT, MAX_PREVIOUS_BYTES, Event, FullEvent, KeyValue
from kvstore.protocol.fields import (
    CREATE_REVISION,
    EVENT_KEY,
    EVENT_MOD_REVISION,
    KEY,
    MOD_REVISION,
    RECORD_FIELDS,
    VALUE,
    VERSION,
)

type Change = KeyValue | tuple[int, list[KeyValue]]
"""What one revision did: either the one version that it made, or (revision, its versions in key order).

The length tells the two forms apart. A change shares its versions with the store, so it costs one reference.
"""

# The fields of the second form of a Change.
CHANGE_REVISION: Final = 0
CHANGE_VERSIONS: Final = 1

FIRST_REVISION: Final = 1  # of a store that nobody has written to
ALL_FROM_KEY: Final = b"\x00"
VERSION_OVERHEAD_BYTES: Final = 200  # of an older version, beside its key and value
PRUNED_BYTES: Final = 32 << 10  # freeing this many bytes of values takes as long as freeing a version

mod_revision: Final = itemgetter(MOD_REVISION)
key_of: Final[Callable[[KeyValue], bytes]] = itemgetter(KEY)
value_of: Final[Callable[[KeyValue], bytes]] = itemgetter(VALUE)


def records_bytes(records: Sequence[KeyValue]) -> int:
    """Returns the size of keys and values."""
    if len(records) == 1:
        return len(records[0][KEY]) + len(records[0][VALUE])
    return sum(map(len, map(key_of, records))) + sum(map(len, map(value_of, records)))


def event_of(version: KeyValue) -> Event:
    """A delete event has key and mod_revision only."""
    return (EVENT_PUT if version[VERSION] else EVENT_DELETE, *version)


def change_revision(change: Change) -> int:
    return change[MOD_REVISION] if len(change) == RECORD_FIELDS else change[CHANGE_REVISION]


def change_versions(change: Change) -> list[KeyValue]:
    return [change] if len(change) == RECORD_FIELDS else change[CHANGE_VERSIONS]


def change_events(change: Change) -> list[Event]:
    return (
        [event_of(change)]
        if len(change) == RECORD_FIELDS
        else [event_of(version) for version in change[CHANGE_VERSIONS]]
    )


type RecordBefore = Callable[[bytes, int], KeyValue | None]
"""Returns the record of a key before a revision; None if it had none, or if that was compacted."""


def full_events(events: Sequence[Event], record_before: RecordBefore) -> list[FullEvent]:
    """Adds the replaced records to the events of one revision, up to MAX_PREVIOUS_BYTES.

    The bound keeps a delete of a hundred thousand large values from becoming one message.
    """
    return with_previous(events, record_before, MAX_PREVIOUS_BYTES)[0]


def with_previous(
    events: Sequence[Event], record_before: RecordBefore, left_bytes: int
) -> tuple[list[FullEvent], int]:
    """Adds the replaced records to events, while `left_bytes` last. Also returns how many are left."""
    found: list[FullEvent] = []
    for event in events:
        previous = record_before(event[EVENT_KEY], event[EVENT_MOD_REVISION])
        if previous is not None:
            left_bytes -= len(previous[KEY]) + len(previous[VALUE])
            if left_bytes < 0:
                previous = None
        found.append((*event, previous))
    return found, left_bytes


class OlderVersions:
    """The versions that are not current any more. Owned by one store, whose current records it reads.

    `older` has the versions of a key before its current record, in order of revision. No list is empty. The
    last version of a deleted key is a tombstone. `gone` has the deleted keys, and no others, in order.
    """

    def __init__(self, current: Mapping[bytes, KeyValue]) -> None:
        self.current = current
        self.older: dict[bytes, list[KeyValue]] = {}
        self.gone: Any = SortedList()
        self.size_bytes = 0  # of all in `older`, overhead included
        self.count = 0  # of all in `older`

    def revive(self, key: bytes) -> bytes:
        """Notes that a deleted key is put again. Returns the key object that its older versions share."""
        shared = self.older[key][-1][KEY]
        self.gone.remove(shared)
        return shared

    def at(self, key: bytes, revision: int) -> KeyValue | None:
        """Returns the record of the key as of a revision that is still kept."""
        record = self.current.get(key)
        if record is not None and record[MOD_REVISION] <= revision:
            return record
        older = self.older.get(key)
        if older is None:
            return None
        position = bisect_right(older, revision, key=mod_revision)
        version = older[position - 1] if position else None
        return version if version is not None and version[VERSION] else None

    def since(self, key: bytes, revision: int, limit: int) -> list[KeyValue]:
        """Returns the first `limit` versions of the key from a revision on that is still kept."""
        older, record = self.older.get(key, []), self.current.get(key)
        first = bisect_left(older, revision, key=mod_revision)
        found = older[first : first + limit]
        if len(found) < limit and record is not None and record[MOD_REVISION] >= revision:
            found.append(record)
        return found

    def kept(self, key: bytes, compact_revision: int, revision: int) -> list[KeyValue]:
        """Returns the versions up to `revision` that a compaction at `compact_revision` leaves, in order.

        These are all later versions, and the newest up to there. A tombstone is left only if it is of exactly
        that revision, for its event.
        """
        older, record = self.older.get(key), self.current.get(key)
        if record is not None and record[MOD_REVISION] <= compact_revision:
            return [record]
        if older is None:  # true of most keys
            return [record] if record is not None and record[MOD_REVISION] <= revision else []
        first = _first_kept(older, compact_revision)
        found = list(older[first : bisect_right(older, revision, key=mod_revision)])
        if record is not None and record[MOD_REVISION] <= revision:
            found.append(record)
        return found

    def prune(self, key: bytes, compact_revision: int, limit: int) -> int:
        """Frees the versions of this key that a compaction forgets, the oldest first. Returns the cost.

        A version costs 1, and more if its value is large. The cost is about `limit` at most. If the cost
        reaches the limit, more versions may be left.
        """
        older = self.older.get(key)
        if older is None:
            return 0
        if len(older) > 1 and older[1][MOD_REVISION] > compact_revision and older[0][VERSION]:
            return 0  # the first version is the newest up to there, or later: nothing is forgotten
        record = self.current.get(key)
        if record is not None and record[MOD_REVISION] <= compact_revision:
            count = len(older)
        else:
            count = _first_kept(older, compact_revision)
        count = min(count, limit)
        if not count:
            return 0
        freed_bytes = versions_bytes(older[:count])
        cost = max(count, freed_bytes // PRUNED_BYTES)
        if cost > limit:
            count = max(1, count * limit // cost)
            freed_bytes = versions_bytes(older[:count])
        self.size_bytes -= freed_bytes
        self.count -= count
        if count < len(older):
            del older[:count]
            return cost
        del self.older[key]
        if record is None:
            self.gone.remove(key)
        if not self.older:
            self.older.clear()  # otherwise the empty table keeps its memory
        return cost


def versions_bytes(versions: list[KeyValue]) -> int:
    """Returns the size of older versions. A key counts for each version, though its versions share it."""
    return sum(len(version[KEY]) + len(version[VALUE]) + VERSION_OVERHEAD_BYTES for version in versions)


def _first_kept(older: list[KeyValue] | tuple[()], compact_revision: int) -> int:
    """Returns the position of the first version that a compaction leaves, if the current record is later."""
    position = bisect_right(older, compact_revision, key=mod_revision)
    if not position:
        return 0
    newest = older[position - 1]
    return position if newest[VERSION] == 0 and newest[MOD_REVISION] < compact_revision else position - 1


class RangeAnswer(NamedTuple):
    total: int  # keys in the range, whatever the limit
    more: bool  # `records` was cut
    records: list[KeyValue]  # in key order


def cut(total: int, records: list[KeyValue], max_bytes: int, keys_only: bool) -> RangeAnswer:
    """Cuts the records to `max_bytes`, but keeps the first. With `keys_only`, removes the values."""
    if max_bytes and records_bytes(records) > max_bytes:
        size_bytes = 0
        for position, record in enumerate(records):
            size_bytes += len(record[KEY]) if keys_only else len(record[KEY]) + len(record[VALUE])
            if size_bytes > max_bytes and position:
                del records[position:]
                break
    if keys_only:
        records = [(record[KEY], b"", *record[CREATE_REVISION:]) for record in records]
    return RangeAnswer(total, len(records) < total, records)
