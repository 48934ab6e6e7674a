"""The time and the author of each revision.

May know: revisions, and what an author is. Consecutive revisions with the same time, or the same author,
share an entry of 16 bytes. A compaction forgets nothing here, because old records keep their stamps. Entries
that no version needs any more are found by the next snapshot, which looks at all versions anyway. So nodes
differ in such entries, and no answer may depend on them.

An operator may set the time back, which begins an *epoch*. So that the runs stay sorted, they hold *counted*
times: the time that is shown, plus all the amounts by which it was set back before.
"""

from array import array
from bisect import bisect_right
from collections.abc import Iterable, Iterator, MutableSequence
from itertools import compress, repeat
from typing import Any, Final, NamedTuple

from kvstore.base.codes import MAX_INTEGER
from kvstore.protocol.history import Author

CHUNK_RUNS: Final = 4096  # that one step of a snapshot looks at


class Runs[Value]:
    """Each value holds from its start up to the next start. Both sequences only grow, or are replaced."""

    __slots__ = ("starts", "values")

    def __init__(self, values: MutableSequence[Value]) -> None:
        self.starts = array("q")
        self.values = values

    def at(self, revision: int) -> Value | None:
        position = bisect_right(self.starts, revision)
        return self.values[position - 1] if position else None


class Sieve[Value]:
    """The runs as of one moment, for a snapshot. Those before `compact_revision` stay only if they are
    marked."""

    def __init__(self, runs: Runs[Value], compact_revision: int) -> None:
        self._runs, self._starts, self._values = runs, runs.starts, runs.values
        self._doubtful = max(0, bisect_right(runs.starts, compact_revision) - 1)
        # One flag for each run, behind one for the revisions before all runs.
        self._is_needed = bytearray(1 + self._doubtful) + b"\1" * (len(runs.starts) - self._doubtful)

    def mark(self, revisions: Iterable[int]) -> None:
        if self._doubtful:
            is_needed = self._is_needed
            for position in set(map(bisect_right, repeat(self._starts), revisions)):
                is_needed[position] = 1

    def needed(self) -> Iterator[tuple[list[int], list[Value]]]:
        """Yields the starts and values that stay, in chunks that may be empty. Then frees the others."""
        starts, values, count = self._starts[:0], self._values[:0], len(self._is_needed) - 1
        for begin in range(0, count, CHUNK_RUNS):
            end = begin + CHUNK_RUNS
            flags = self._is_needed[begin + 1 : end + 1]
            some_starts = list(compress(self._starts[begin:end], flags))
            some_values = list(compress(self._values[begin:end], flags))
            starts.extend(some_starts)
            values.extend(some_values)
            yield some_starts, some_values
        if self._runs.starts is self._starts:  # otherwise another snapshot was quicker
            starts.extend(self._starts[count:])
            values.extend(self._values[count:])
            self._runs.starts, self._runs.values = starts, values


class Epoch(NamedTuple):
    revision: int  # the last one before it
    from_ms: int  # the time at which it began
    offset_ms: int  # a counted time is this much later than the one that is shown


class Stamps:
    """Owned by one state machine. It outlives the store, which a bump of the revision replaces."""

    def __init__(self, began_revision: int = 0, began_ms: int = 0) -> None:
        self.began_revision = began_revision  # the last one without a stamp; 0: nothing is recorded yet
        self.began_ms = began_ms
        self.counted_ms = began_ms  # for the next revisions; never decreases
        self.epochs = [Epoch(0, 0, 0)]  # the oldest first
        self.revision = began_revision  # the last one that is signed
        self.times: Runs[int] = Runs(array("q"))
        self.authors: Runs[Author] = Runs([])

    @property
    def time_ms(self) -> int:
        """The history's time, which the next revisions get."""
        return self.counted_ms - self.epochs[-1].offset_ms

    def advance(self, time_ms: int) -> None:
        counted_ms = min(time_ms + self.epochs[-1].offset_ms, MAX_INTEGER)
        if counted_ms > self.counted_ms:
            self.counted_ms = counted_ms

    def set_back(self, time_ms: int) -> None:
        if time_ms < self.time_ms and self.counted_ms < MAX_INTEGER:
            self.counted_ms += 1
            self.epochs.append(Epoch(self.revision, time_ms, self.counted_ms - time_ms))

    def epoch_at(self, time_ms: int) -> Epoch:
        """A time that has passed twice belongs to the later epoch."""
        return next(each for each in reversed(self.epochs) if time_ms >= each.from_ms)

    def _shown(self, counted_ms: int) -> int:
        epoch = next(each for each in reversed(self.epochs) if counted_ms >= each.from_ms + each.offset_ms)
        return counted_ms - epoch.offset_ms

    def _counted(self, time_ms: int) -> int:
        return time_ms + self.epoch_at(time_ms).offset_ms

    def sign(self, revision: int, author: Author) -> None:
        """Gives the present time and this author to all new revisions up to `revision`."""
        times, authors = self.times, self.authors
        if not times.values or times.values[-1] != self.counted_ms:
            times.starts.append(self.revision + 1)
            times.values.append(self.counted_ms)
        if not authors.values or authors.values[-1] != author:
            authors.starts.append(self.revision + 1)
            authors.values.append(author)
        self.revision = revision

    def of(self, revision: int) -> tuple[Any, ...] | None:
        """Returns the stamp of a revision that is not compacted, or of a version that still exists."""
        author = self.authors.at(revision)
        return None if author is None else (revision, self.time_of(revision), *author)

    def time_of(self, floor: int) -> int:
        """Returns the first time at which the store is known to have had this revision or a later one."""
        return self._shown(self.times.at(floor) or self.began_ms)

    def had_reached(self, floor: int, time_ms: int) -> bool:
        """Tells whether the store is known to have had this revision, or a later one, at this time."""
        return self._counted(time_ms) >= (self.times.at(floor) or self.began_ms)

    def last_until(self, time_ms: int) -> int:
        """Returns the last revision up to this time, or a later one if those between have left no version."""
        position = bisect_right(self.times.values, self._counted(time_ms))
        return self.times.starts[position] - 1 if position < len(self.times.starts) else self.revision
