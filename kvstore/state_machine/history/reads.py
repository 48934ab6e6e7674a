"""The reads of the history: the log of a range, one revision, stamps, and the revision of a time.

May know: the store, the history and rights. `kvstore/protocol/history.py` describes the results. A log is
made of the versions of each key, so its cost follows the range and not the store. Only for a wide range is it
cheaper to go backwards through the newest revisions. Of the compacted revisions of a very wide range, a log
has only the keys that kept paths know: to sort all other keys by their age would outlast a client's deadline.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Generator, Iterable, Iterator
from itertools import islice
from typing import Any, Final, cast

import msgpack

from kvstore.base.codes import (
    BAD_REQUEST,
    DOUBT_TEXT,
    KEYS_ONLY,
    MAX_RANGE_REPLY_BYTES,
    OK,
    READS,
    TREE_ONLY,
)
from kvstore.protocol import KeyValue
from kvstore.protocol.fields import CREATE_REVISION, FIRST_OPERAND, KEY, MOD_REVISION, VALUE, VERSION
from kvstore.protocol.key_paths import below, is_at_or_below, normal_path
from kvstore.protocol.revision_errors import compacted, future_revision
from kvstore.state_machine.history.doubtful_times import Doubt, doubt_about, loss_of
from kvstore.state_machine.history.history import History
from kvstore.store.change_history import range_filter
from kvstore.store.kept import (
    AFTER,
    BEFORE,
    KeptPath,
    KeptView,
    Row,
    change_bytes,
    names_in,
    row_key,
    row_revision,
)
from kvstore.store.store import Store
from kvstore.store.versions import FIRST_REVISION, change_versions, key_of, mod_revision
lazy from kvstore.state_machine.rights import Rights

MAX_ROWS: Final = 2048  # of one answer
STEP_KEYS: Final = 512  # keys and versions that one step looks at: a few milliseconds
NARROW_KEYS: Final = 4096
MAX_SEARCHED_KEYS: Final = 32_768  # for their versions from before the compaction
MAX_SCANNED_VERSIONS: Final = 65_536  # for one page of a wide range

_pack: Callable[[Any], bytes] = msgpack.Packer().pack


class Past:
    """The store and its history. A long read asks for it again at each step: a snapshot may replace both."""

    def __init__(self, store: Store, history: History, now_ms: Callable[[], int]) -> None:
        self.store, self.stamps, self.kept = store, history.stamps, history.kept
        self._history, self._now_ms = history, now_ms
        self.floor = max(store.oldest_revision, FIRST_REVISION)  # of the store's own history

    def why_doubtful(self, time_ms: int) -> bytes | None:
        """Returns the result that refuses a time at which a clock may have been wrong. 0 is no time."""
        return _refusal(doubt_about(self._history, time_ms, self._now_ms())) if time_ms else None

    def why_lost(self, time_ms: int) -> bytes | None:
        """Returns the result that refuses a time whose keys a restore has lost."""
        return _refusal(loss_of(self._history, time_ms)) if time_ms else None

    def restore_times(self) -> list[int]:
        """Returns when the cluster began to serve, if it was restored."""
        gaps = self._history.gaps if self._history.descent.replaced else []
        return [self.stamps.time_of(after) for _, after in gaps[-1:]]

    def keeper(self, key: bytes, range_end: bytes = b"") -> KeptPath | None:
        """Returns a kept path that contains the range, if it reaches back further than the store."""
        kept = self.kept.containing(key, range_end) if self.kept.paths else None
        return kept if kept is not None and kept.floor < self.floor else None

    def view(self, key: bytes, range_end: bytes) -> Store:
        kept = self.keeper(key, range_end)
        return self.store if kept is None else cast(Store, KeptView(self.store, kept))

    def rows(self, key: bytes, newest: int) -> Iterator[Row]:
        """Returns the known rows of a key up to a revision, the newest first. Later writes do not disturb
        it."""
        kept = self.keeper(key)
        if kept is not None and (rows := kept.rows.get(key)):
            first = rows[0][BEFORE]
            oldest: list[Row] = [(None, first)] if first is not None and first[MOD_REVISION] <= newest else []
            return reversed(oldest + rows[: bisect_right(rows, newest, key=row_revision)])
        versions = self.store.versions_of(key)
        positions = reversed(range(bisect_right(versions, newest, key=mod_revision)))
        return ((_record(versions[at - 1]) if at else None, versions[at]) for at in positions)

    def has_version(self, key: bytes, revision: int) -> bool:
        current = self.store.get(key)
        if current is not None and current[MOD_REVISION] <= revision:
            return current[MOD_REVISION] == revision
        kept = self.keeper(key)
        if kept is not None and (rows := kept.rows.get(key)):
            position = bisect_right(rows, revision, key=row_revision)
            version = rows[position - 1][AFTER] if position else rows[0][BEFORE]
            return version is not None and version[MOD_REVISION] == revision
        versions = self.versions_at(revision)
        position = bisect_left(versions, key, key=key_of)
        if position < len(versions) and versions[position][KEY] == key:
            return True
        record = self.store.record_before(key, self.floor + 1) if revision <= self.floor else None
        return record is not None and record[MOD_REVISION] == revision

    def versions_at(self, revision: int) -> list[KeyValue]:
        """Returns what a revision has made, if the store's own history knows that."""
        is_known = max(self.store.oldest_revision, FIRST_REVISION + 1) <= revision <= self.store.revision
        return change_versions(self.store.history.at(revision)) if is_known else []


def _refusal(doubt: Doubt | None) -> bytes | None:
    if doubt is None:
        return None
    return _pack((BAD_REQUEST, DOUBT_TEXT + doubt.text, doubt.first_revision, doubt.last_revision))


def _record(version: KeyValue) -> KeyValue | None:
    return version if version[VERSION] else None


def _order(row: Row) -> tuple[int, bytes]:
    return -row[AFTER][MOD_REVISION], row[AFTER][KEY]


def _fitting(rows: Iterable[Row], revisions: int = 0, *, keys_only: bool = False) -> list[Row]:
    """Returns the first rows that fit into an answer, and belong to no more than so many revisions."""
    page: list[Any] = []
    size_bytes = count = 0
    for row in islice(rows, MAX_ROWS):
        versions = [each and (each[KEY], b"", *each[CREATE_REVISION:]) for each in row] if keys_only else row
        size_bytes += sum(len(each[KEY]) + len(each[VALUE]) for each in versions if each)
        count += not page or row_revision(page[-1]) != row_revision(row)
        if page and (size_bytes > MAX_RANGE_REPLY_BYTES or 0 < revisions < count):
            break
        page.append(versions)
    return page


class Log:
    """One page of a log. Owned by its read."""

    def __init__(self, past_of: Callable[[], Past], read: list[Any]) -> None:
        _, self._key, self._end, self._flags, newest, from_key, oldest, since_ms, limit, author = read
        past = past_of()
        self._past_of, self._revision = past_of, past.store.revision
        self._newest: int = min(newest or self._revision, self._revision)
        self._from_key: bytes = from_key if newest == self._newest else b""
        self._oldest: int = oldest
        if since_ms:  # revisions without a time are left out
            earlier = past.stamps.last_until(since_ms - 1) if past.stamps.began_revision else self._revision
            self._oldest = max(oldest, earlier + 1)
        self._limit: int = min(limit or MAX_ROWS, MAX_ROWS)
        self._author: str = author
        self._concerns = range_filter(self._key, self._end, is_tree=bool(self._flags & TREE_ONLY))
        # The range of a tree also has its neighbours, such as "/a-b" for "/a". They may be many.
        is_tree = self._flags & TREE_ONLY
        self._spans = [(self._key, b""), below(self._key)] if is_tree else [(self._key, self._end)]
        self._rows: list[Row] = []  # candidates for the page; one more than fit shows where the next begins

    def steps(self) -> Iterator[bytes | None]:
        past = self._past_of()
        following: tuple[int, bytes] | None = None
        kept = self._keeper(past)
        if (
            kept
            and self._newest > kept.floor
            and KeptView(past.store, kept).width(*self._spans[-1]) > NARROW_KEYS
        ):
            following = yield from self._by_kept_changes()
        elif self._newest > past.floor and past.store.width(*self._spans[-1]) > NARROW_KEYS:
            following = yield from self._by_revisions()
        elif self._oldest <= self._newest:
            for start, end in self._spans:
                yield from self._by_keys(start, end)
        past, rows = self._past_of(), sorted(self._rows, key=_order)
        page = _fitting(rows, self._limit, keys_only=bool(self._flags & KEYS_ONLY))
        if len(page) < len(rows):
            following = row_revision(rows[len(page)]), row_key(rows[len(page)])
        kept = self._keeper(past)
        # A compaction between the steps may have taken a version away, and a snapshot then its stamp.
        page = [
            row
            for row in page
            if row_revision(row) > past.floor or past.has_version(row_key(row), row_revision(row))
        ]
        stamps = [*filter(None, map(past.stamps.of, dict.fromkeys(map(row_revision, page))))]
        yield _pack((OK, self._revision, past.floor if kept is None else kept.floor, following, page, stamps))

    def _keeper(self, past: Past) -> KeptPath | None:
        return past.keeper(self._key, b"" if self._flags & TREE_ONLY else self._end)

    def _is_by_author(self, past: Past, revision: int) -> bool:
        if not self._author:
            return True
        author = past.stamps.authors.at(revision)
        return author is not None and author.is_called(self._author)

    def _by_revisions(self) -> Generator[None, None, tuple[int, bytes] | None]:
        """Returns where the next page begins, unless a row that does not fit says so."""
        past, revision, found, work = self._past_of(), self._newest, 0, 0
        while revision > past.floor and revision >= self._oldest and work < MAX_SCANNED_VERSIONS:
            versions = past.versions_at(revision)
            if self._is_by_author(past, revision):
                start = max(self._key, self._from_key if revision == self._newest else b"")
                later = islice(versions, bisect_left(versions, start, key=key_of), None)
                some = [*islice((each for each in later if self._concerns(each[KEY])), MAX_ROWS + 1)]
                self._rows += [(past.store.record_before(each[KEY], revision), each) for each in some]
                found += bool(some)
            if found > self._limit or len(self._rows) > MAX_ROWS:
                return None
            steps, work, revision = work // (4 * STEP_KEYS), work + 1 + len(versions), revision - 1
            if work // (4 * STEP_KEYS) > steps:
                yield None
                past = self._past_of()
        return (revision, b"") if revision >= max(self._oldest, FIRST_REVISION + 1) else None

    def _by_kept_changes(self) -> Generator[None, None, tuple[int, bytes] | None]:
        """The same within a kept path, which also knows its compacted revisions."""
        past, revision, found, work = self._past_of(), self._newest, 0, 0
        while (kept := self._keeper(past)) and revision >= self._oldest and work < MAX_SCANNED_VERSIONS:
            if (change := kept.change_at(revision)) is None:
                revision = min(revision, kept.floor)
                break
            if change.revision >= self._oldest and self._is_by_author(past, change.revision):
                start = max(self._key, self._from_key if change.revision == self._newest else b"")
                later = islice(change.rows, bisect_left(change.rows, start, key=row_key), None)
                some = [*islice((row for row in later if self._concerns(row_key(row))), MAX_ROWS + 1)]
                self._rows += some
                found += bool(some)
            if found > self._limit or len(self._rows) > MAX_ROWS:
                return None
            steps, work, revision = work // (4 * STEP_KEYS), work + 1 + len(change.rows), change.revision - 1
            if work // (4 * STEP_KEYS) > steps:
                yield None
                past = self._past_of()
        return (revision, b"") if revision >= max(self._oldest, FIRST_REVISION + 1) else None

    def _by_keys(self, start: bytes | None, end: bytes) -> Iterator[None]:
        work, only_kept = 0, self._past_of().store.width(start or b"", end) > MAX_SEARCHED_KEYS
        while start is not None:
            past = self._past_of()
            store = None if only_kept else past.store
            names, start = names_in(store, past.kept.paths.values(), start, end, STEP_KEYS)
            for key in names:
                found = 0
                for row in past.rows(key, self._newest - (key < self._from_key)):
                    if row_revision(row) < self._oldest or found > self._limit:
                        break
                    if self._is_by_author(past, row_revision(row)):
                        self._rows.append(row)
                        found += 1
                    if (work := work + 1) % (4 * STEP_KEYS) == 0:
                        yield None
                        past = self._past_of()
                if len(self._rows) > 2 * MAX_ROWS:
                    self._rows = sorted(self._rows, key=_order)[: MAX_ROWS + 1]
                    self._oldest = row_revision(self._rows[-1])
            if start is not None:
                yield None


def change(past: Past, read: list[Any], rights: Rights | None) -> bytes:
    _, revision, from_key = read
    store = past.store
    if revision > store.revision:
        return future_revision(store.revision)
    befores: dict[bytes, KeyValue | None] = {}
    if revision > past.floor or revision == FIRST_REVISION:
        versions = past.versions_at(revision)
        total = len(versions)
    else:
        found = (kept.change_at(revision) for kept in past.kept.paths.values())
        changes = [each for each in found if each is not None and each.revision == revision]
        if not changes:
            return compacted(past.floor + 1)
        rows = {row_key(row): row for each in changes for row in each.rows}
        befores = {key: row[BEFORE] for key, row in rows.items()}
        versions, total = [rows[key][AFTER] for key in sorted(rows)], changes[0].total
    if rights is not None and not rights.administers:
        versions = [version for version in versions if rights.reads.has(version[KEY])]
        if not versions:
            return rights.refusal(f"read the keys of revision {revision}")
    rest = versions[bisect_left(versions, from_key, key=key_of) :]
    page = _fitting(
        (befores[each[KEY]] if befores else store.record_before(each[KEY], revision), each) for each in rest
    )
    stamp = past.stamps.of(revision) if versions else None
    return _pack((OK, store.revision, total, len(page) < len(rest), page, stamp))


def moment(past: Past, read: list[Any], rights: Rights | None) -> bytes:
    """Only those who may read a path learn anything from its kept changes."""
    _, asked_path, time_ms = read
    path, stamps = normal_path(asked_path), past.stamps
    if refusal := past.why_doubtful(time_ms):
        return refusal
    kept = past.keeper(path) if _may_read(rights, path) else None
    floor = past.floor if kept is None else kept.floor
    oldest_ms, found = stamps.time_of(floor), 0
    is_whole = floor == stamps.began_revision == FIRST_REVISION
    if stamps.began_revision and (is_whole or stamps.had_reached(floor, time_ms)):
        if refusal := past.why_lost(time_ms):
            return refusal
        found = stamps.last_until(time_ms)
        if kept is not None and found < past.floor:  # nodes differ in the compacted revisions that they know
            last = kept.change_at(found)
            found = kept.floor if last is None else last.revision
    return _pack((OK, past.store.revision, found, floor, oldest_ms))


def stamps_of(past: Past, read: list[Any], _: Rights | None) -> bytes:
    pairs = read[FIRST_OPERAND:]
    asked = zip(pairs[::2], pairs[1::2])
    stamps = [
        past.stamps.of(revision) if past.has_version(key, revision) else None for key, revision in asked
    ]
    return _pack((OK, past.store.revision, stamps, *past.restore_times()))


def kept_paths(past: Past, _: list[Any], rights: Rights | None) -> bytes:
    """A user sees the paths that it may read, and those above them. An operator sees all."""

    def is_shown(path: bytes) -> bool:
        if rights is None or rights.operates or _may_read(rights, path):
            return True
        return any(right.allows & READS and is_at_or_below(right.key, path) for right in rights.granted)

    def row(kept: KeptPath) -> tuple[Any, ...]:
        bounds = kept.path, kept.seconds, kept.max_bytes
        fields = *bounds, kept.size_bytes, len(kept.changes), kept.floor, past.stamps.time_of(kept.floor)
        if (pending := kept.pending) is None:
            return fields
        left_ms = pending.due_ms - past.kept.age_ms if pending.due_ms else pending.delay_ms
        return *fields, pending.seconds, pending.max_bytes, -(-left_ms // 1000)

    paths = [row(kept) for path, kept in sorted(past.kept.paths.items()) if is_shown(path)]
    return _pack((OK, past.store.revision, past.stamps.began_ms, paths))


def would_drop(past: Past, path: bytes, seconds: int, max_bytes: int) -> Iterator[bytes | None]:
    """Counts what a kept path would discard under other bounds, as of the first step."""
    kept = past.kept.paths.get(path) or KeptPath(path, 0, 0, 0)
    changes, revision, size_bytes = kept.changes.copy(), past.store.revision, kept.size_bytes
    expired = kept.older_than(past.kept.age_ms, seconds) if seconds else revision
    max_bytes = max_bytes or kept.max_bytes
    goal_bytes = max_bytes - max_bytes // 16 if size_bytes > max_bytes else size_bytes  # as in make_room()
    count = dropped_bytes = work = 0
    for each in changes:
        if each.revision > expired and (size_bytes - dropped_bytes <= goal_bytes or each is changes[-1]):
            break
        count, dropped_bytes, work = count + 1, dropped_bytes + change_bytes(each), work + len(each.rows)
        if work >= 4 * STEP_KEYS:
            work = 0
            yield None
    yield _pack((OK, revision, len(changes), count, dropped_bytes))


def _may_read(rights: Rights | None, path: bytes) -> bool:
    """The keys below the path suffice, as with a right to its prefix."""
    return rights is None or rights.reads.covers(*below(path))
