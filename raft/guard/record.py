"""A replica's record of what the log produced. Pure.

The record has a checksum of each command's outcome (a mark), and two checksums of the state (fingerprints).
"""

from dataclasses import dataclass, field
from typing import Final, NamedTuple

from raft.core.entries import Index
from raft.guard.machine import MARK_BYTES

# The outcomes of at least this many entries are kept; older ones replay unchecked.
KEPT_MARKS: Final = 1 << 20


class Fingerprint(NamedTuple):
    """A checksum of the state after the entry at index `at`, over the attributes and fields in `places`."""

    at: Index
    places: frozenset[str]
    value: int


@dataclass(slots=True)
class Record:
    first_index: Index = 1
    # An outcome's checksum per entry, from first_index on.
    marks: bytearray = field(default_factory=bytearray)
    fingerprint: Fingerprint | None = None  # the latest fingerprint of this replica
    agreed: Fingerprint | None = None  # the latest fingerprint that a quorum of several replicas shared

    @property
    def last_index(self) -> Index:
        return self.first_index + len(self.marks) // MARK_BYTES - 1

    def between(self, first_index: Index, last_index: Index) -> bytes:
        """Returns the marks from `first_index` to `last_index` inclusive, as far as the record has them."""
        start, end = (max(0, index - self.first_index) for index in (first_index, last_index + 1))
        return bytes(self.marks[start * MARK_BYTES : end * MARK_BYTES])

    def put(self, first_index: Index, marks: bytes | bytearray) -> None:
        """Replaces all marks from `first_index` on.

        If that leaves a gap, the earlier marks are dropped too.
        """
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
        """Returns a copy without the marks before `first_index`."""
        first_index = min(max(first_index, self.first_index), self.last_index + 1)
        marks = bytearray(self.between(first_index, self.last_index))
        return Record(first_index, marks, self.fingerprint, self.agreed)
