"""Reads of a range that select records by revision or sort them, in steps: the long form of RANGE.

May know: the store, and how a page is encoded. Each step reads or sorts a bounded number of records. A read
that sorts has to hold records until it has seen the whole range. Their number is bounded, for one read and
for all together, and a read that would need more is refused.
"""

from collections.abc import Callable, Generator, Iterable, Iterator
from functools import partial
from heapq import merge
from itertools import islice
from operator import itemgetter
from typing import Any, Final, NamedTuple

from kvstore.base.codes import MAX_INTEGER, SORT_DESCENDING, SORT_KEY, TOO_LARGE, UNCOUNTED
from kvstore.protocol import KeyValue
from kvstore.protocol.command_decoding import error_result
from kvstore.protocol.fields import (
    CREATE_REVISION,
    KEY,
    MOD_REVISION,
    RANGE_END,
    RANGE_FIELDS,
    RANGE_FLAGS,
    RANGE_KEY,
    RANGE_LIMIT,
    VALUE,
    VERSION,
)
from kvstore.state_machine.long_range_reads import Page, PastCounts, range_in_steps
from kvstore.store.store import Store

MAX_SORTED_RECORDS: Final = 262_144  # held by one read that sorts, without a limit
MAX_SORTED_LIMIT: Final = MAX_SORTED_RECORDS // 2  # with a limit up to here, a range may be of any size
# By all sorting reads of a node together. One user has four reads running, so a fifth one's room stays.
MAX_HELD_RECORDS: Final = 5 * MAX_SORTED_RECORDS
STEP_RECORDS: Final = 2048  # sorted by one step: a few milliseconds
STEP_BYTES: Final = 4 << 20  # of their values: long values are slow to compare if they differ at the end

TOO_MANY_TO_SORT: Final = error_result(
    TOO_LARGE,
    f"too many records to sort: of more than {MAX_SORTED_RECORDS} at most the first {MAX_SORTED_LIMIT} are "
    "given; set a limit, or choose fewer",
)
TOO_MANY_SORT: Final = error_result(
    TOO_LARGE, f"reads that sort hold {MAX_HELD_RECORDS} records at the moment: ask again"
)

# The position in a record of each sort target. The protocol numbers the targets from 1 on.
_FIELDS: Final = (KEY, VERSION, CREATE_REVISION, MOD_REVISION, VALUE)


class Selection(NamedTuple):
    """The six integers of the long form, in the protocol's order. A bound of 0 means no bound."""

    sort_target: int
    sort_order: int
    min_mod: int
    max_mod: int
    min_create: int
    max_create: int

    def in_order(self, records: list[KeyValue]) -> list[KeyValue]:
        """Sorts records, which come in order of their keys."""
        if not self.sort_target:
            return records
        value_of = itemgetter(_FIELDS[self.sort_target - 1])
        return sorted(records, key=value_of, reverse=self.sort_order == SORT_DESCENDING)

    def matching(self, records: list[KeyValue]) -> list[KeyValue]:
        _, _, min_mod, max_mod, min_create, max_create = self
        if not (min_mod or max_mod or min_create or max_create):
            return records
        max_mod, max_create = max_mod or MAX_INTEGER, max_create or MAX_INTEGER
        return [
            record
            for record in records
            if min_mod <= record[MOD_REVISION] <= max_mod
            and min_create <= record[CREATE_REVISION] <= max_create
        ]


class SortRoom:
    """How many records the reads that sort may still hold. Owned by one state machine."""

    __slots__ = ("left",)

    def __init__(self) -> None:
        self.left = MAX_HELD_RECORDS


def _parts(records: Iterable[KeyValue]) -> Iterator[tuple[list[KeyValue], bool]]:
    """Cuts records into parts that one step can sort. True: the part is full; False: it is the rest."""
    part: list[KeyValue] = []
    left_bytes = STEP_BYTES
    for record in records:
        part.append(record)
        left_bytes -= len(record[VALUE])
        if left_bytes <= 0 or len(part) == STEP_RECORDS:
            yield part, True
            part, left_bytes = [], STEP_BYTES
    if part:
        yield part, False


class Sorter:
    """The sorted runs of records that one read holds. Owned by that read, which calls release() at its end.

    Records with equal sort values are in ascending order of their keys, even in a descending sort.
    """

    __slots__ = ("_held", "_is_descending", "_limit", "_room", "_runs", "_value_of", "refusal")

    def __init__(self, selection: Selection, limit: int, room: SortRoom) -> None:
        self._value_of = itemgetter(_FIELDS[selection.sort_target - 1])
        self._is_descending = selection.sort_order == SORT_DESCENDING
        self._limit = limit + 1 if limit else 0  # one more record shows that the answer is cut
        self._room = room
        self._runs: list[list[KeyValue]] = []  # earlier keys are in earlier runs
        self._held = 0  # records in all runs; taken from the room
        self.refusal: bytes | None = None  # the result, once the read holds too much

    def take(self, records: list[KeyValue]) -> Iterator[None]:
        """Takes the next records of the range, in order of their keys. Yields between steps."""
        for part, is_full in _parts(records):
            run = sorted(part, key=self._value_of, reverse=self._is_descending)
            if self._limit:
                del run[self._limit :]
            self._runs.append(run)
            self._hold(len(run))
            if is_full and len(part) < STEP_RECORDS:
                yield None

    def _hold(self, count: int) -> None:
        self._held += count
        self._room.left -= count
        if self._room.left < 0:
            self.refusal = TOO_MANY_SORT
        elif self._held > MAX_SORTED_RECORDS and not 0 < self._limit <= MAX_SORTED_LIMIT + 1:
            self.refusal = TOO_MANY_TO_SORT

    def shrink(self) -> Iterator[None]:
        """If many records are held, drops those beyond the limit, in steps."""
        if self._held <= MAX_SORTED_RECORDS:
            return
        best: list[KeyValue] = []
        for piece, _ in self.pieces(self._limit):
            best += piece
            yield None
        self._hold(len(best) - self._held)
        self._runs = [best]

    def pieces(self, limit: int = 0) -> Iterator[tuple[list[KeyValue], bool]]:
        """Yields all held records, or the first `limit`, in order, in parts as _parts() makes them."""
        merged: Iterator[KeyValue] = merge(*self._runs, key=self._value_of, reverse=self._is_descending)
        return _parts(islice(merged, limit) if limit else merged)

    def release(self) -> None:
        self._room.left += self._held
        self._held = 0


def selected_in_steps(
    store_of: Callable[[], Store], counts: PastCounts, room: SortRoom, read: list[Any]
) -> Iterator[bytes | None]:
    """Does what range_in_steps() does, for a RANGE of the long form."""
    return range_in_steps(store_of, counts, read, partial(read_selected, room))


def read_selected(
    room: SortRoom,
    store_of: Callable[[], Store],
    counts: PastCounts,
    read: list[Any],
    revision: int,
    told: int = 0,
) -> Generator[None, None, bytes | None]:
    """Returns the result; None if the revision was compacted meanwhile. `told` as for read_as_of()."""
    limit, flags = read[RANGE_LIMIT], read[RANGE_FLAGS]
    selection = Selection(*read[RANGE_FIELDS:])
    page, current = Page(limit, flags), told or store_of().revision
    if selection.sort_target <= SORT_KEY:
        total = yield from _choose(store_of, counts, read, revision, page)
        if total is None:
            return None
        return page.encode_selected(current, page.count if flags & UNCOUNTED else total)
    sorter = Sorter(selection, limit, room)
    try:
        total = yield from _choose(store_of, counts, read, revision, sorter)
        if total is None or sorter.refusal is not None:
            return sorter.refusal
        for piece, is_full in sorter.pieces():
            page.take(piece)
            if page.is_cut:
                break
            if is_full:
                yield None
        return page.encode_selected(current, page.count if flags & UNCOUNTED else total)
    finally:
        sorter.release()


def _choose(
    store_of: Callable[[], Store], counts: PastCounts, read: list[Any], revision: int, into: Page | Sorter
) -> Generator[None, None, int | None]:
    """Reads the range and puts the selected records into `into`. Returns how many keys the range has.

    Returns None if the revision was compacted meanwhile.
    """
    key, range_end, selection = read[RANGE_KEY], read[RANGE_END], Selection(*read[RANGE_FIELDS:])
    total = 0 if read[RANGE_FLAGS] & UNCOUNTED else counts.get(key, range_end, revision)
    is_backwards = selection.sort_target == SORT_KEY and selection.sort_order == SORT_DESCENDING
    counted, start, end = 0, key, range_end
    is_first = True
    left: bytes | None = key
    while left is not None:
        store = store_of()  # a restored snapshot may have replaced the store
        if revision < store.oldest_revision:
            return None
        if total is None and is_first:
            total = store.quick_count(key, range_end, revision)
        is_first = False
        if is_backwards:
            records, left = store.slice_before(key, end, revision)
            end = left or end
        else:
            records, left = store.slice_as_of(start, range_end, revision)
            start = left or start
        counted += len(records)
        chosen = selection.matching(records)
        if isinstance(into, Sorter):
            yield from into.take(chosen)
            if into.refusal is not None:
                return 0
            yield from into.shrink()
        else:
            into.take(chosen)
            if into.is_cut and total is not None:
                return total
        if left is not None:
            yield None
    if total is None:
        total = counted
        counts.keep(key, range_end, revision, total)
    return total
