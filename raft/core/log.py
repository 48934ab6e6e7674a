"""The replicated log in memory. Knows indexes and terms; nothing of roles, peers, commits or disks.

Indexes begin at 1. The entries up to `snapshot_index` are compacted away, and only the term of the last one
is kept. The log also counts how far it is durable here, because truncation must lower that count at once."""

from bisect import bisect_left, bisect_right
from itertools import accumulate
from operator import itemgetter

from raft.core.entries import Entry, EntryBatch, Index, Term, without_bodies

# An entry takes this much beside its body, on the wire and in all limits (term, kind, length).
ENTRY_OVERHEAD_BYTES = 13

_term_of = itemgetter(0)
_body_of = itemgetter(2)


class Log:
    """Owned by one core; changed by nobody else."""

    __slots__ = (
        "_entries",
        "_newest",
        "_replaced",
        "bodiless_index",
        "last_index",
        "last_term",
        "persisting_index",
        "snapshot_index",
        "snapshot_term",
        "stable_index",
    )

    def __init__(self, first_index: Index, entries: list[Entry], snapshot_term: Term = 0) -> None:
        self.snapshot_index: Index = first_index - 1  # 0 until entries are compacted
        self.snapshot_term: Term = snapshot_term  # 0 exactly if snapshot_index is 0
        # The log owns this list from now on. The entry at index i is _entries[i - snapshot_index - 1].
        self._entries: list[Entry] = entries
        self.last_index: Index = self.snapshot_index + len(entries)
        self.last_term: Term = entries[-1][0] if entries else snapshot_term
        # stable_index <= persisting_index <= last_index. Entries up to stable_index are durable here. Entries
        # up to persisting_index were given to storage.
        self.stable_index: Index = self.last_index
        self.persisting_index: Index = self.last_index
        # The last entries in the batch that brought them or took them to the disk. See batch().
        self._newest: EntryBatch | None = None
        self._replaced: list[Entry] = []  # entries that a snapshot replaced; give_up() frees them
        self.bodiless_index: Index = 0  # commands up to here may lack their bodies; never falls

    @property
    def first_index(self) -> Index:
        """Index of the first entry in the log; last_index + 1 if the log is empty."""
        return self.snapshot_index + 1

    def term_at(self, index: Index) -> Term | None:
        """The term of the entry at `index`; None if it is compacted away or not there yet."""
        if index == self.last_index:
            return self.last_term  # the most frequent question
        position = index - self.snapshot_index - 1
        if 0 <= position < len(self._entries):
            return self._entries[position][0]
        return self.snapshot_term if position == -1 else None

    def slice(self, first_index: Index, last_index: Index) -> list[Entry]:
        """The entries from `first_index` to `last_index`, both included, in a new list."""
        offset = self.snapshot_index + 1
        assert offset <= first_index and last_index <= self.last_index, (
            f"{first_index}..{last_index} is not within {offset}..{self.last_index}"
        )
        return self._entries[first_index - offset : last_index - offset + 1]

    def batch(self, first_index: Index, last_index: Index, max_bytes: int) -> tuple[EntryBatch, int]:
        """The entries of this range that fit in `max_bytes`, but at least one, and their size.

        Usually these are the newest entries, which arrived or were stored as one batch. Then that same batch
        is returned, so that it is encoded only once.
        """
        batch = self._newest
        if batch is None or batch.first_index != first_index or batch.last_index != last_index:
            batch = EntryBatch(first_index, self.slice(first_index, last_index))
        entries = batch.entries
        if len(entries) == 1:
            return batch, len(entries[0][2]) + ENTRY_OVERHEAD_BYTES
        size = sum(map(len, map(_body_of, entries))) + ENTRY_OVERHEAD_BYTES * len(entries)
        if size <= max_bytes:
            return batch, size
        sizes = list(accumulate([len(body) + ENTRY_OVERHEAD_BYTES for _, _, body in entries]))
        count = max(1, bisect_right(sizes, max_bytes))
        return EntryBatch(first_index, entries[:count]), sizes[count - 1]

    def tail_before(self, index: Index, most_entries: int, most_bytes: int) -> Index:
        """Returns the index just before the longest run of entries up to `index` that fits both limits."""
        first = max(self.snapshot_index + 1, index - most_entries + 1)
        if first > index:
            return index
        sizes = accumulate(
            [len(body) + ENTRY_OVERHEAD_BYTES for _, _, body in reversed(self.slice(first, index))]
        )
        return index - bisect_right(list(sizes), most_bytes)

    def is_up_to_date(self, last_index: Index, last_term: Term) -> bool:
        """Is a log with this last entry at least as up to date as this log (Raft §5.4.1)?"""
        return (last_term, last_index) >= (self.last_term, self.last_index)

    def first_index_of_term_at(self, index: Index) -> Index:
        """The first index in this log that has the same term as `index`."""
        position = index - self.snapshot_index - 1
        term = self._entries[position][0]
        return self.first_index + bisect_left(self._entries, term, 0, position, key=_term_of)

    def last_index_of_term(self, term: Term, not_after: Index) -> Index | None:
        """The last index with this term, up to `not_after`; None if no entry has it."""
        end = min(not_after, self.last_index) - self.snapshot_index
        if end <= 0:
            return None
        position = bisect_right(self._entries, term, 0, end, key=_term_of) - 1
        if position >= 0 and self._entries[position][0] == term:
            return self.first_index + position
        return None

    def first_difference(self, batch: EntryBatch) -> Index:
        """The first index at which this log lacks the batch's entry or has another one; the batch's
        last_index + 1 if there is none.

        Logs with the same term at an index are equal up to it (Log Matching, Raft §5.3). So usually one look
        at the last common entry is enough."""
        shared = min(batch.last_index, self.last_index) - batch.first_index + 1
        offset = batch.first_index - self.snapshot_index - 1
        theirs, ours = batch.entries, self._entries
        if shared > 0 and theirs[shared - 1][0] != ours[offset + shared - 1][0]:
            for position in range(shared):
                if theirs[position][0] != ours[offset + position][0]:
                    return batch.first_index + position
        return batch.first_index + max(shared, 0)

    def extend(self, batch: EntryBatch) -> None:
        """Append a batch of the leader."""
        assert batch.first_index == self.last_index + 1, (
            f"batch of {batch.first_index} does not follow {self.last_index}"
        )
        if batch.entries:
            self._entries += batch.entries
            self.last_index = batch.last_index
            self.last_term = batch.entries[-1][0]
            self._newest = batch

    def append(self, entries: list[Entry]) -> None:
        """Append a leader's own entries, at least one."""
        self._entries += entries
        self.last_index += len(entries)
        self.last_term = entries[-1][0]
        self._newest = None

    def truncate_from(self, index: Index) -> None:
        """Remove the entry at `index` and all after it. They count as never given to storage."""
        assert self.snapshot_index < index <= self.last_index, (
            f"cannot truncate {self.first_index}..{self.last_index} from {index}"
        )
        del self._entries[index - self.snapshot_index - 1 :]
        self.last_index = index - 1
        self.last_term = self._entries[-1][0] if self._entries else self.snapshot_term
        self.stable_index = min(self.stable_index, self.last_index)
        self.persisting_index = min(self.persisting_index, self.last_index)
        self._newest = None

    def compact(self, index: Index) -> None:
        """Remove the entries up to `index`, and keep the term of the last one."""
        assert self.snapshot_index <= index <= self.stable_index, (
            f"cannot compact {self.first_index}..{self.stable_index} up to {index}"
        )
        count = index - self.snapshot_index
        if count:
            self.snapshot_term = self._entries[count - 1][0]
            self.snapshot_index = index
            del self._entries[:count]

    def drop_bodies(self, index: Index) -> None:
        """Free the bodies of the durable commands up to `index`, which must be committed."""
        index = min(index, self.stable_index)
        start, end = max(0, self.bodiless_index - self.snapshot_index), index - self.snapshot_index
        if start < end:
            self._entries[start:end] = without_bodies(self._entries[start:end])
            self.bodiless_index = index

    def restore(self, snapshot_index: Index, snapshot_term: Term) -> None:
        """Replace all entries by a snapshot. There may be millions, so give_up() frees them in steps."""
        if self._replaced:
            self._replaced += self._entries
        else:
            self._replaced = self._entries
        self._entries = []
        self.snapshot_index = self.last_index = snapshot_index
        self.snapshot_term = self.last_term = snapshot_term
        self.stable_index = self.persisting_index = snapshot_index
        self._newest = None

    def give_up(self, count: int) -> bool:
        """Free up to `count` entries that a snapshot replaced. Returns whether there are more."""
        del self._replaced[-count:]
        return bool(self._replaced)

    def take_unpersisted(self) -> EntryBatch | None:
        """The entries that storage was not given yet, in the batch that brought them if possible."""
        first_index = self.persisting_index + 1
        if first_index > self.last_index:
            return None
        self.persisting_index = self.last_index
        newest = self._newest
        if newest is None or newest.first_index != first_index:
            newest = EntryBatch(first_index, self._entries[first_index - self.snapshot_index - 1 :])
            self._newest = newest
        return newest

    def confirm_persisted(self) -> None:
        """All entries that were taken are durable, except those that were truncated since."""
        self.stable_index = self.persisting_index
