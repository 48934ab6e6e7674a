"""The history: what each revision changed, for watchers that begin in the past.

May know: versions, changes and revisions; nothing of streams, sockets or time. Changes share their versions
with the store. Compaction decides how far back the history goes, and it is the same on every node.
"""

from collections.abc import Callable, Sequence
from functools import partial
from itertools import repeat
from typing import Any, Final, NamedTuple

from kvstore.protocol import Event, FullEvent
from kvstore.protocol.fields import (
    EVENT_KEY,
    EVENT_PREVIOUS,
    EVENT_VALUE,
    FULL_EVENT_FIELDS,
    KEY,
    RECORD_FIELDS,
    VALUE,
)
from kvstore.protocol.key_paths import is_at_or_below
from kvstore.store.versions import (
    ALL_FROM_KEY,
    CHANGE_VERSIONS,
    FIRST_REVISION,
    Change,
    OlderVersions,
    RecordBefore,
    change_revision,
    change_versions,
    event_of,
    full_events,
)

# One read looks at this many versions, in whole revisions: a few milliseconds. The first revision may have
# more.
MAX_SCANNED_VERSIONS: Final = 16_384
STEP_VERSIONS: Final = 2048  # some milliseconds; a revision with more is a page of its own, made in steps
EVENT_OVERHEAD_BYTES: Final = 160  # of one event, beside its key and value
_SWEPT: Final[Change] = (0, [])  # placeholder for a change that was swept
_MIN_CUT: Final = 4096  # swept places are removed when there are this many, and a quarter of all
_REVISION: Final = 0  # the first field of an item of HistoryPage.revisions


class HistoryPage(NamedTuple):
    """Revisions in ascending order with their events.

    If `more`, the next page begins after the last of `revisions`. That last one has no events if the read
    ended there without finding any.
    """

    more: bool
    revisions: list[tuple[int, list[Any]]]  # with events of type Event or FullEvent, as the read asked


class History:
    """Owned by one store, which appends one change for each revision to `changes`, without a gap."""

    def __init__(self, first_revision: int = FIRST_REVISION + 1) -> None:
        self.changes: list[Change] = []
        self._first_revision = first_revision  # of changes[0], swept or not
        self._swept = 0  # changes at the beginning that are swept
        self.oldest_start = 0  # the oldest revision at which a read may begin

    @property
    def newest_revision(self) -> int:
        return self._first_revision + len(self.changes) - 1

    @property
    def oldest_revision(self) -> int:
        """The oldest revision that is not swept; one after the newest if all are swept."""
        return self._first_revision + self._swept

    def __len__(self) -> int:
        """How many changes are not swept."""
        return len(self.changes) - self._swept

    def since(self, revision: int) -> list[Change]:
        """Returns all changes after a revision."""
        return self.changes[max(0, revision - self._first_revision + 1) :]

    def at(self, revision: int) -> Change:
        """Returns the first change that a read starting at this revision sees."""
        return self.changes[max(0, revision - self._first_revision)]

    def size_at(self, revision: int) -> int:
        """Returns how many versions that first change has; 0 if there is no change yet."""
        is_there = self.changes and revision <= self.newest_revision
        return len(change_versions(self.at(revision))) if is_there else 0

    def oldest(self) -> Change:
        return self.changes[self._swept]

    def oldest_changes(self, most: int) -> list[Change]:
        """Returns the oldest changes that are not swept, `most` of them at most."""
        return self.changes[self._swept : self._swept + most]

    def sweep(self, count: int) -> None:
        """Frees the oldest `count` changes."""
        begin = self._swept
        self.changes[begin : begin + count] = repeat(_SWEPT, count)
        self._swept += count
        if self._swept >= max(_MIN_CUT, len(self.changes) // 4):
            del self.changes[: self._swept]
            self._first_revision += self._swept
            self._swept = 0

    def read(
        self,
        key: bytes,
        range_end: bytes,
        start_revision: int,
        limit_bytes: int,
        max_scanned_versions: int = MAX_SCANNED_VERSIONS,
        record_before: RecordBefore | None = None,
        *,
        is_tree: bool = False,
        by_key: OlderVersions | None = None,
    ) -> HistoryPage | None:
        """Returns the events of the range from start_revision on; None if that revision was compacted.

        A page has whole revisions: at least one, and then as many as fit into limit_bytes. A start in the
        future gives an empty page. With `record_before`, each event has the record that it replaced.
        With `by_key`, the read of a single key looks only at the versions of that key.
        """
        if start_revision < self.oldest_start:
            return None
        newest = self.newest_revision
        if start_revision > newest:
            return HistoryPage(False, [])
        concerns = range_filter(key, range_end, is_tree=is_tree)
        revisions: list[tuple[int, list[Any]]] = []
        size_bytes = 0
        first = max(0, start_revision - self._first_revision)
        changes: Sequence[Change]  # one more than a page can take, to tell whether there are more
        if by_key is None or range_end:
            changes = self.changes[first : first + max_scanned_versions + 1]
        else:
            changes = by_key.since(key, self._first_revision + first, max_scanned_versions + 1)
        left = max_scanned_versions
        for change in changes:
            versions = 1 if len(change) == RECORD_FIELDS else max(1, len(change[CHANGE_VERSIONS]))
            left -= versions
            if (left < 0 or versions > STEP_VERSIONS) and change is not changes[0]:
                scanned = change_revision(change) - 1
                if not revisions or revisions[-1][_REVISION] != scanned:
                    revisions.append((scanned, []))
                return HistoryPage(True, revisions)
            events: list[Any] = events_in(change, concerns)
            if events:
                if record_before is not None:
                    events = full_events(events, record_before)
                revision = change_revision(change)
                revisions.append((revision, events))
                size_bytes += events_size_bytes(events)
                if size_bytes >= limit_bytes:
                    return HistoryPage(revision < newest, revisions)
        return HistoryPage(False, revisions)


def events_size_bytes(events: Sequence[Event | FullEvent]) -> int:
    size_bytes = 0
    for event in events:
        size_bytes += len(event[EVENT_KEY]) + len(event[EVENT_VALUE]) + EVENT_OVERHEAD_BYTES
        if len(event) == FULL_EVENT_FIELDS and event[EVENT_PREVIOUS] is not None:
            size_bytes += len(event[EVENT_PREVIOUS][KEY]) + len(event[EVENT_PREVIOUS][VALUE])
    return size_bytes


def range_filter(key: bytes, range_end: bytes, *, is_tree: bool = False) -> Callable[[bytes], bool]:
    """Returns a function that tells whether a key is in the range, or in the tree that the range is for."""
    if is_tree:
        return partial(is_at_or_below, path=key)
    if not range_end:
        return key.__eq__
    if range_end == ALL_FROM_KEY:
        return key.__le__
    return lambda candidate: key <= candidate < range_end


def events_in(change: Change, concerns: Callable[[bytes], bool]) -> list[Event]:
    """Returns the events of a change whose keys pass the filter."""
    if len(change) == RECORD_FIELDS:
        return [event_of(change)] if concerns(change[KEY]) else []
    return [event_of(version) for version in change[CHANGE_VERSIONS] if concerns(version[KEY])]
