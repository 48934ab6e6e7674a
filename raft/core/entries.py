"""Log entries, batches of them, and the hard state: the values that core, network and disk share.

Knows one byte layout, and not who sends or stores it. An entry is a plain tuple: millions of them are alive
at once, and the garbage collector skips tuples of atoms. A batch is encoded once, column by column. The same
bytes go to the peers and into the write-ahead log. Bytes from outside are checked completely before they
become entries.

A run of n entries has these columns:

    bytes  field
        8  first index, at least 1
        4  n, the number of entries
        4  length of all bodies together
       8n  terms, never decreasing, 1 to 2^63 - 1
        n  kinds: 0 no-op, 1 command, 2 configuration
       4n  lengths of the bodies
           the bodies, one after the other
"""

import struct
import sys
from array import array
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from enum import IntEnum
from itertools import accumulate, pairwise
from typing import Any, NamedTuple, cast

NodeId = str
Index = int
Term = int
Entry = tuple[Term, int, bytes]  # (term, kind, body)

MAX_CONFIGURATION_BYTES = 1 << 20  # of an encoded membership, in an entry or with a snapshot
LIMIT = 1 << 63  # terms and indexes stay below this

_HEADER = struct.Struct("<QII")  # first index, count, total length of the bodies
_COLUMN_BYTES = 8 + 1 + 4  # per entry: term, kind, length of the body
_LONE = struct.Struct("<QIIQBI")  # header and columns of a batch with one entry
_LONE_BYTES = _LONE.size
_SWAP = sys.byteorder == "big"  # The layout is little endian on every host.


class EntryKind(IntEnum):
    """What an entry is for. The state machine gets only the bodies of commands."""

    NOOP = 0
    COMMAND = 1
    CONFIGURATION = 2


_LAST_KIND = max(EntryKind)
assert _LAST_KIND is EntryKind.CONFIGURATION  # EntryBatch.holds_configurations asks for no other


class HardState(NamedTuple):
    """The state that must survive a restart. Written as one record: term and vote change together."""

    term: Term = 0
    voted_for: NodeId | None = None  # the vote in this term
    commit_index: Index = 0  # a hint that makes a restart faster; it may be too low, never too high


class SnapshotMeta(NamedTuple):
    """The description of a snapshot, without its content."""

    index: Index  # type: ignore[assignment]  # of the last entry that it stands for; hides tuple.index
    term: Term  # of that entry
    configuration: bytes  # in force at that entry, encoded; storage does not look at it
    size_bytes: int  # of the content
    checksum: int  # CRC-32 of the content


@dataclass(slots=True)
class Recovered:
    """The state that a node reads from its disk when it starts. The receiver owns the list.

    There is no gap between the snapshot and the entries. They may overlap.
    """

    hard_state: HardState = field(default_factory=HardState)
    first_index: Index = 1  # index of entries[0]; 1 until entries are compacted
    entries: list[Entry] = field(default_factory=list)
    previous_term: Term = 0  # of the entry before the first; 0 exactly if first_index is 1
    snapshot: SnapshotMeta | None = None  # first_index - 1 <= snapshot.index <= last_index
    bodiless_index: Index = 0  # commands up to here may lack their bodies; see without_bodies()

    @property
    def last_index(self) -> Index:
        """The index of the last entry; without entries, first_index - 1."""
        return self.first_index + len(self.entries) - 1


class CorruptEntries(Exception):
    """The bytes are not an encoded batch."""

    __slots__ = ("reason",)

    def __init__(self, reason: str) -> None:
        super().__init__(reason)
        self.reason = reason


class EntryBatch:
    """Consecutive entries. Never changes, so that several owners may share it.

    The batch owns the list that it is made from.
    """

    __slots__ = ("_encoded", "_largest_kind", "entries", "first_index", "last_index")

    def __init__(
        self,
        first_index: Index,
        entries: list[Entry],
        encoded: bytes | None = None,
        largest_kind: int | None = None,
    ) -> None:
        assert first_index >= 1, f"log indexes begin at 1, not {first_index}"
        self.first_index = first_index
        self.last_index = first_index + len(entries) - 1  # first_index - 1 for an empty batch
        self.entries = entries
        self._encoded = encoded  # None until encode() is called
        self._largest_kind = largest_kind  # of the entries; None until holds_configurations needs it

    @property
    def last_term(self) -> Term:
        """Term of the last entry; the batch must not be empty."""
        return self.entries[-1][0]

    @property
    def size_bytes(self) -> int:
        """The length of the encoded batch. Does not encode it."""
        if self._encoded is not None:
            return len(self._encoded)
        entries = self.entries
        return _HEADER.size + _COLUMN_BYTES * len(entries) + sum([len(body) for _, _, body in entries])

    @property
    def holds_configurations(self) -> bool:
        """Is any entry a configuration? A decoded batch knows without scanning its entries."""
        if self._largest_kind is None:
            self._largest_kind = max([kind for _, kind, _ in self.entries], default=0)
        return self._largest_kind == _LAST_KIND

    def from_index(self, index: Index) -> EntryBatch:
        """The part of this batch from `index` on, which may be the batch itself."""
        skip = index - self.first_index
        assert 0 <= skip <= len(self.entries), f"{index} is outside {self.first_index}..{self.last_index + 1}"
        return EntryBatch(index, self.entries[skip:]) if skip else self

    def in_parts(self, most_bytes: int) -> Iterator[EntryBatch]:
        """The same entries in batches of at most `most_bytes`, unless a single entry is longer."""
        first, size = 0, 0
        for at, (_, _, body) in enumerate(self.entries):
            if size and size + len(body) > most_bytes // 2:
                yield EntryBatch(self.first_index + first, self.entries[first:at])
                first, size = at, 0
            size += len(body) + 16
        yield self.from_index(self.first_index + first)

    def encode(self) -> bytes:
        """The bytes for network and disk. The first call makes them, and later calls return the same
        object."""
        if self._encoded is None:
            self._encoded = _encode(self.first_index, self.entries)
        return self._encoded

    @classmethod
    def decode(cls, blob: bytes | memoryview) -> EntryBatch:
        """The batch that `blob` holds. Raises CorruptEntries. Allocates no more than its length justifies."""
        data = bytes(blob)  # no copy if it is bytes already
        first_index, entries, largest_kind = _decode(data)
        return cls(first_index, entries, data, largest_kind)

    def __len__(self) -> int:
        return len(self.entries)

    def __bool__(self) -> bool:
        return True  # an empty batch is a batch, unlike None

    def __eq__(self, other: object) -> bool:
        if not isinstance(other, EntryBatch):
            return NotImplemented
        return self.first_index == other.first_index and self.entries == other.entries

    __hash__ = None  # type: ignore[assignment]

    def __repr__(self) -> str:
        return f"EntryBatch({self.first_index}..{self.last_index})"


def without_bodies(entries: list[Entry]) -> list[Entry]:
    """The same entries in little memory: a range of equal length stands in for the body of each command.

    Such an entry can be counted and compared by term. Encoding or applying it raises TypeError.
    """
    shared: dict[tuple[Term, int], Entry] = {}
    command, result = int(EntryKind.COMMAND), []
    for entry in entries:
        term, kind, body = entry
        if kind == command:
            key = (term, len(body))
            entry = shared.get(key) or shared.setdefault(key, (term, kind, cast(bytes, range(len(body)))))
        result.append(entry)
    return result


def decode_entries(blob: bytes | memoryview) -> tuple[Index, list[Entry]]:
    """First index and entries of an encoded batch, without keeping its bytes."""
    return _decode(bytes(blob))[:2]


def _decode(data: bytes) -> tuple[Index, list[Entry], int]:
    """First index, entries, and the largest kind among them."""
    body_bytes = len(data) - _LONE_BYTES
    if body_bytes >= 0:
        first_index, count, bodies_bytes, term, kind, length = _LONE.unpack_from(data)
        # The fast path for a single entry. The code below finds out what is wrong with a bad one.
        if (
            count == 1
            and body_bytes == bodies_bytes == length
            and 1 <= first_index < LIMIT - 1
            and 1 <= term < LIMIT
            and kind <= _LAST_KIND
        ):
            return first_index, [(term, kind, data[_LONE_BYTES:])], kind
    if len(data) < _HEADER.size:
        raise CorruptEntries(f"{len(data)} bytes are too few for a header")
    first_index, count, bodies_bytes = _HEADER.unpack_from(data)
    terms_at = _HEADER.size
    kinds_at = terms_at + 8 * count
    lengths_at = kinds_at + count
    bodies_at = lengths_at + 4 * count
    # Check every size against the length of the blob before it is used to allocate memory.
    if bodies_at + bodies_bytes != len(data):
        raise CorruptEntries(f"{count} entries, {bodies_bytes} bytes of bodies do not make {len(data)} bytes")
    if not 1 <= first_index < LIMIT - count:
        raise CorruptEntries(f"first index {first_index} is out of range")
    if count == 0:
        return first_index, [], 0
    terms = _decode_terms(data[terms_at:kinds_at], count)
    kinds = data[kinds_at:lengths_at]
    bounds = list(accumulate(_integers("I", data[lengths_at:bodies_at]), initial=bodies_at))
    if bounds[-1] != len(data):
        raise CorruptEntries(f"lengths end at {bounds[-1]} of {len(data)} bytes")
    largest_kind = max(kinds)
    if largest_kind > _LAST_KIND:
        raise CorruptEntries(f"unknown kind of entry {largest_kind}")
    bodies = [data[start:end] for start, end in pairwise(bounds)]
    return first_index, list(zip(terms, kinds, bodies)), largest_kind


def _encode(first_index: Index, entries: list[Entry]) -> bytes:
    if not entries:
        return _HEADER.pack(first_index, 0, 0)
    if len(entries) == 1:
        [(term, kind, body)] = entries
        return _LONE.pack(first_index, 1, len(body), term, kind, len(body)) + body
    terms, kinds, bodies = zip(*entries)
    lengths = list(map(len, bodies))
    header = _HEADER.pack(first_index, len(entries), sum(lengths))
    columns = (header, _encode_terms(terms), bytes(kinds), _little_endian(array("I", lengths)))
    return b"".join(columns + bodies)  # copies each body once


def _encode_terms(terms: tuple[Term, ...]) -> bytes:
    first, count = terms[0], len(terms)
    if terms.count(first) == count:  # the usual case: a leader appends only in its own term
        return first.to_bytes(8, "little") * count
    # Terms never decrease along a log (Raft §5.4.1). Decoding refuses terms that do.
    assert _monotone(terms), f"terms {first}..{terms[-1]} are out of order"
    return _little_endian(array("Q", terms))


def _decode_terms(column: bytes, count: int) -> list[Term]:
    first = int.from_bytes(column[:8], "little")
    # Equal terms share one integer object, because a long log keeps millions of them.
    terms = [first] * count if column == column[:8] * count else _integers("Q", column)
    if first < 1 or terms[-1] >= LIMIT or not _monotone(terms):
        raise CorruptEntries(f"terms {first}..{terms[-1]} are out of range or out of order")
    return terms


def _monotone(terms: Sequence[int]) -> bool:
    return sorted(terms) == list(terms)  # linear on sorted input, and fast in C


def _integers(typecode: str, data: bytes) -> list[int]:
    values: array[Any] = array(typecode, data)
    if _SWAP:
        values.byteswap()
    return values.tolist()


def _little_endian(values: array[Any]) -> bytes:
    if _SWAP:
        values.byteswap()
    return values.tobytes()


assert array("Q").itemsize == 8 and array("I").itemsize == 4, "this platform has unusual integer sizes"
