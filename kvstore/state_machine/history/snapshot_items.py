"""The end of a snapshot of version 7 or 8: stamps, the names of sessions, and kept paths.

May know: the history, and msgpack. Each item is an array whose first element says what it is. They come in
this order:

| item | holds |
|---|---|
| `[0, time at which recording began, time, age]` | counted times, in milliseconds: see `store/stamps.py` |
| `[1, [[session, user, client, host], …]]` | the names of sessions, by id |
| `[2, path, seconds, max_bytes, floor, checksum, [[age, revision], …]]` | a kept path |
| `[3, [[total, before, after], …]]` | rows of that path; `before` is true if it is the key's last `after` |
| `[4, [revision, …], [time, …]]` | each time holds from its revision on |
| `[5, [revision, …], [position, …], [author, …]]` | the same for authors, each given by its position |
| `[6]` | the end |
| `[6, cluster version, fingerprint, additions]` | the end from cluster version 4 on: see `additions.py` |
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import pairwise
from typing import Any, Final

import msgpack

from kvstore.base.codes import MAX_INTEGER
from kvstore.protocol import KeyValue
from kvstore.protocol.fields import KEY, MOD_REVISION, VALUE
from kvstore.protocol.history import Author
from kvstore.state_machine.history.additions import load_additions, typed
from kvstore.state_machine.history.history import History
from kvstore.store.kept import AFTER, KeptChange, KeptPath, row_key, row_revision, row_sum
from kvstore.store.stamps import Runs, Sieve
from kvstore.store.versions import mod_revision
from raft.core.errors import StateDamaged

HEAD, NAMES, PATH, ROWS, TIMES, AUTHORS, END = range(7)
BATCH_NAMES: Final = 512
BATCH_BYTES: Final = 64 << 10  # of rows
_ROW_BYTES: Final = 128  # what a row counts for in a batch, beside its key and values
_AUTHOR_TYPES: Final = [int, str, str, str, str, str]
_VERSION_TYPES: Final = [bytes, bytes, int, int, int, int]

_pack: Callable[[Any], bytes] = msgpack.Packer().pack


class FrozenHistory:
    """The history as of one moment. All versions of the store pass `marking()` before `items()` is read."""

    def __init__(self, history: History, compact_revision: int, ending: Sequence[Any] = ()) -> None:
        stamps, kept = history.stamps, history.kept
        self._end = _pack((END, *ending))
        self._head = HEAD, stamps.began_ms, stamps.counted_ms, kept.age_ms
        self._names = history.open_names()
        self._paths = [(each.summary(), each.changes.copy()) for each in kept.paths.values()]
        self._times = Sieve(stamps.times, compact_revision)
        self._authors = Sieve(stamps.authors, compact_revision)
        self._times.mark(revision for gap in history.gaps for revision in gap)  # they bound the lost times

    def _mark(self, revisions: Iterable[int]) -> None:
        distinct = set(revisions)
        self._times.mark(distinct)
        self._authors.mark(distinct)

    def marking(self, slices: Iterable[list[KeyValue]]) -> Iterator[list[KeyValue]]:
        for versions in slices:
            self._mark(map(mod_revision, versions))
            yield versions

    def items(self) -> Iterator[bytes]:
        """Raises StateDamaged if the changes of a path are not those that were kept."""
        yield _pack(self._head)
        sessions = sorted(self._names)
        for begin in range(0, len(sessions), BATCH_NAMES):
            named = ((number, self._names[number]) for number in sessions[begin : begin + BATCH_NAMES])
            yield _pack((NAMES, [(number, each.user, each.client, each.host) for number, each in named]))
        for summary, changes in self._paths:
            yield _pack((PATH, *summary))
            yield from self._rows(summary, changes)
        for starts, times in _in_batches(self._times):
            yield _pack((TIMES, starts, times)) if starts else b""
        for starts, authors in _in_batches(self._authors):
            positions = {author: position for position, author in enumerate(dict.fromkeys(authors))}
            yield (
                _pack((AUTHORS, starts, [positions[each] for each in authors], [*positions]))
                if starts
                else b""
            )
        yield self._end

    def _rows(self, summary: tuple[Any, ...], changes: list[KeptChange]) -> Iterator[bytes]:
        path, _, _, floor, expected, _ = summary
        last: dict[bytes, KeyValue] = {}
        batch: list[tuple[Any, ...]] = []
        revisions, size_bytes, checksum = [floor], 0, 0
        for change in changes:
            for row in change.rows:
                before, after = row
                checksum += row_sum(row)
                is_known = before is not None and before == last.get(after[KEY])
                batch.append((change.total, is_known or before, after))
                last[after[KEY]] = after
                revisions += (after[MOD_REVISION], floor if before is None else before[MOD_REVISION])
                size_bytes += (
                    _ROW_BYTES + len(after[KEY]) + len(after[VALUE]) + (len(before[VALUE]) if before else 0)
                )
                if size_bytes >= BATCH_BYTES:
                    self._mark(revisions)
                    yield _pack((ROWS, batch))
                    batch, revisions, size_bytes = [], [], 0
        self._mark(revisions)
        if checksum % (1 << 64) != expected:
            raise StateDamaged(f"the kept changes of {path!r} are not those that were written")
        if batch:
            yield _pack((ROWS, batch))


def _in_batches(sieve: Sieve[Any], size: int = 2048) -> Iterator[tuple[list[int], list[Any]]]:
    """Cuts the runs that stay at positions that are the same on every node. Yields an empty batch for a
    pause."""
    starts: list[int] = []
    values: list[Any] = []
    for more_starts, more_values in sieve.needed():
        starts += more_starts
        values += more_values
        yield [], []
        while len(starts) >= size:
            yield starts[:size], values[:size]
            del starts[:size], values[:size]
    yield starts, values


class HistoryLoader:
    """Builds a history of the items. Its methods raise ValueError, TypeError or LookupError for a wrong
    one."""

    def __init__(self, history: History, began_revision: int, revision: int) -> None:
        self._history = history
        self._began_revision, self._revision = began_revision, revision
        self._authors: dict[Author, Author] = {}  # so that equal ones share their memory
        self._path: KeptPath | None = None
        self._checksum = 0  # that the snapshot names for `_path`
        self.cluster_version = self.fingerprint = 0  # unless the end names them

    def take(self, item: Sequence[Any]) -> bool:
        """Returns whether more items follow."""
        history, (kind, *fields) = self._history, item
        if (kind == HEAD) == history.is_recorded:
            raise ValueError("the history has one head, at its beginning")
        if kind != ROWS:
            self._end_path()
        if kind == HEAD:
            began_ms, time_ms, history.kept.age_ms = typed(fields, [int] * 3)
            if not (0 <= began_ms <= time_ms <= MAX_INTEGER and self._began_revision <= self._revision):
                raise ValueError("the history begins after its end")
            history.begin(self._began_revision, began_ms)
            history.tell_time(time_ms)
            history.stamps.revision = self._revision
        elif kind == NAMES:
            names, *_ = fields
            for name in names:
                history.name_session(*typed(name, [int, str, str, str]))
        elif kind == PATH:
            self._begin_path(*typed(fields, [bytes, int, int, int, int, tuple]))
        elif kind == ROWS:
            self._take_rows(*fields)
        elif kind == TIMES:
            starts, times = fields
            if not _is_rising([*history.stamps.times.values[-1:], *times, history.stamps.counted_ms + 1]):
                raise ValueError("the time runs backwards")
            self._extend(history.stamps.times, starts, times)
        elif kind == AUTHORS:
            starts, positions, listed = fields
            authors = [Author(*typed(each, _AUTHOR_TYPES)) for each in listed]
            shared = [self._authors.setdefault(author, author) for author in authors]
            self._extend(history.stamps.authors, starts, [shared[position] for position in positions])
        elif kind != END:
            raise ValueError(f"the history has no item of kind {kind!r}")
        elif self._revision > self._began_revision and not (
            history.stamps.times.starts and history.stamps.authors.starts
        ):
            raise ValueError("the stamps are missing")
        elif fields:
            self.cluster_version, self.fingerprint, parts = typed(fields, [int, int, dict])
            load_additions(history, parts)
        return bool(kind != END)

    def _extend(self, runs: Runs[Any], starts: Sequence[int], values: Sequence[Any]) -> None:
        last = runs.starts[-1] if runs.starts else self._began_revision
        if len(starts) != len(values) or not _is_rising([last, *starts, self._revision + 1]):
            raise ValueError("the stamps are not in order")
        runs.starts.extend(starts)
        runs.values.extend(values)

    def _begin_path(
        self, path: bytes, seconds: int, max_bytes: int, floor: int, checksum: int, ages: Sequence[Any]
    ) -> None:
        self._path = self._history.kept.paths[path] = KeptPath(path, seconds, max_bytes, floor)
        self._path.ages = [tuple(typed(each, [int, int])) for each in ages]
        self._checksum = checksum

    def _take_rows(self, rows: Iterable[Any]) -> None:
        kept = self._path
        if kept is None:
            raise ValueError("rows without a path")
        for total, before, after in rows:
            typed((total, *after), [int, *_VERSION_TYPES])
            if before is True:
                before = kept.rows.get(after[KEY], [])[-1][AFTER]
            elif before is not None:
                typed(before, _VERSION_TYPES)
            last = kept.changes[-1].rows[-1] if kept.changes else None
            if last is not None and (row_revision(last), row_key(last)) >= (after[MOD_REVISION], after[KEY]):
                raise ValueError("the rows of a kept path are not in order")
            kept.add(total, (before, tuple(after)))

    def _end_path(self) -> None:
        if self._path is not None:
            _, _, _, _, checksum, _ = self._path.summary()
            if checksum != self._checksum:
                raise ValueError(f"the kept changes of {self._path.path!r} have another checksum")
        self._path = None


def _is_rising(numbers: list[int]) -> bool:
    return all(one < other for one, other in pairwise(numbers))
