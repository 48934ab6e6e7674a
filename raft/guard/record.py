"""What a replica has seen of the log's effects: the mark of each outcome, and two fingerprints. Pure."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Final, NamedTuple

from raft.core.entries import Index
from raft.guard.machine import MARK_BYTES

KEPT_MARKS: Final = 1 << 20  # at least; a longer replay begins unchecked


class Fingerprint(NamedTuple):
    """The state after the entry at `at`, as far as it lies in `places`."""

    at: Index
    places: frozenset[str]
    value: int


@dataclass(slots=True)
class Record:
    first_index: Index = 1
    marks: bytearray = field(default_factory=bytearray)  # of consecutive entries
    fingerprint: Fingerprint | None = None  # the latest
    agreed: Fingerprint | None = None  # the latest that a quorum of several replicas has had

    @property
    def last_index(self) -> Index:
        return self.first_index + len(self.marks) // MARK_BYTES - 1

    def between(self, first_index: Index, last_index: Index) -> bytes:
        """Returns those marks of this range that the record has."""
        start, end = (max(0, index - self.first_index) for index in (first_index, last_index + 1))
        return bytes(self.marks[start * MARK_BYTES : end * MARK_BYTES])

    def put(self, first_index: Index, marks: bytes | bytearray) -> None:
        """Replaces all from `first_index` on. After a gap, the earlier marks go, too."""
        if first_index != self.last_index + 1:
            if self.first_index <= first_index <= self.last_index:
                del self.marks[(first_index - self.first_index) * MARK_BYTES :]
            else:
                self.first_index, self.marks = first_index, bytearray()
            both = self.fingerprint, self.agreed
            self.fingerprint, self.agreed = (it if it and it.at < first_index else None for it in both)
        self.marks += marks
        if len(self.marks) > 2 * KEPT_MARKS * MARK_BYTES:
            self.first_index = self.last_index + 1 - KEPT_MARKS
            del self.marks[: -KEPT_MARKS * MARK_BYTES]

    def since(self, first_index: Index) -> Record:
        """Returns a copy without the earlier marks."""
        first_index = min(max(first_index, self.first_index), self.last_index + 1)
        marks = bytearray(self.between(first_index, self.last_index))
        return Record(first_index, marks, self.fingerprint, self.agreed)
