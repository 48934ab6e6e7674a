"""One segment of the write-ahead log, as bytes: its header block, its records, and how it ends.

Everything after the last record was zero before it was written to. So an unfinished write leaves zeros where
it should have written. Anything else that is wrong is damage.

The header block has 512 bytes. All integers are unsigned and little endian.

    offset  bytes  field
         0      8  "ASSENT", 0x1A, "W"
         8      4  format version, 3
        12      4  sequence: the number in the file's name
        16      8  first index: of the entry that is to be written next
        24      4  previous checksum: the header checksum of the last record before the seal of the
                   previous segment; 0 in the first segment
        28      1  length of the cluster id, at most 200
        29      1  length of the node id, at most 200
        30         cluster id, then node id, UTF-8, then zeros
       504      4  filled length: this many bytes were written and synced before the file got its name
       508      4  CRC-32 of the 508 bytes before. It seeds the header checksums of all records in the segment
"""

import struct
from collections.abc import Callable, Iterator
from enum import Enum
from typing import NamedTuple

from raft.core.crc import crc32
from raft.core.entries import HardState, Index
from raft.disk.record import (
    HEADER_BYTES,
    SECTOR_BYTES,
    STUFFED,
    Header,
    RecordType,
    RecordWriter,
    displaced_headers,
    payload_is_intact,
    possible_places,
    read_header,
    read_payload,
    record_bytes,
    stored_payload,
)

SEGMENT_HEADER_BYTES = 512
FORMAT_VERSION = 3
MAX_ID_BYTES = 200  # of a cluster id or node id, in UTF-8
# No more than this is ever written between two syncs, unless a single record is longer.
MAX_UNSYNCED_BYTES = 16 << 20

_MAGIC = b"ASSENT\x1aW"
_FIXED = struct.Struct("<8sIIQIBB")  # magic, version, sequence, first index, previous crc, lengths of the ids
_FILLED = struct.Struct("<I")  # the last field before the checksum
_CRC = struct.Struct("<I")
_FILLED_AT = SEGMENT_HEADER_BYTES - _CRC.size - _FILLED.size
_HARD_STATE = struct.Struct("<QQ?")
_SEAL = struct.Struct("<II")  # of the next segment: sequence, checksum of its header block
SEAL_BYTES = record_bytes(_SEAL.size)
_SUFFIX = ".wal"


class Identity(NamedTuple):
    """The owner of the data. A node never reads another node's data."""

    cluster_id: str
    node_id: str


class SegmentHeader(NamedTuple):
    version: int
    identity: Identity
    sequence: int  # 1 for the first segment of a log, then without a gap
    first_index: Index  # of the entry that is to be written next
    previous_crc: int  # header_crc of the last record of the segment before; 0 in the first segment
    crc: int  # of the header block; the seed for the checksums of all records in the segment
    filled_bytes: int  # zeros that were synced before the file got its name: it is never shorter


class Ending(Enum):
    CLEAN = "clean"
    TORN = "torn"
    CORRUPT = "corrupt"


class Tail(NamedTuple):
    """What follows the last intact record of a segment."""

    ending: Ending
    reason: str = ""


def segment_name(sequence: int) -> str:
    return f"{sequence:010d}{_SUFFIX}"


def sequence_of(name: str) -> int | None:
    """Return the sequence from a segment's file name, None for any other file."""
    stem, dot, _ = name.partition(_SUFFIX)
    return int(stem) if dot and stem.isdecimal() and segment_name(int(stem)) == name else None


def encode_segment_header(
    identity: Identity, *, sequence: int, first_index: Index, previous_crc: int, filled_bytes: int
) -> tuple[bytes, int]:
    """Return the header block of a segment, and its checksum."""
    cluster_id, node_id = identity.cluster_id.encode(), identity.node_id.encode()
    assert max(len(cluster_id), len(node_id)) <= MAX_ID_BYTES, f"an id of {identity} is too long"
    lengths = (len(cluster_id), len(node_id))
    fixed = _FIXED.pack(_MAGIC, FORMAT_VERSION, sequence, first_index, previous_crc, *lengths)
    block = (fixed + cluster_id + node_id).ljust(_FILLED_AT, b"\0") + _FILLED.pack(filled_bytes)
    crc = crc32(block)
    return block + _CRC.pack(crc), crc


def decode_segment_header(data: bytes) -> SegmentHeader | str:
    """Return the header in the first block of a segment, or the reason why there is none.

    If it has another format version, the rest of the segment cannot be read.
    """
    block = data[: SEGMENT_HEADER_BYTES - _CRC.size]
    if len(data) < SEGMENT_HEADER_BYTES:
        return f"the file has only {len(data)} bytes"
    magic, version, sequence, first_index, previous_crc, *lengths = _FIXED.unpack_from(block)
    (crc,) = _CRC.unpack_from(data, len(block))
    if magic != _MAGIC:
        return "it does not begin as a segment does"
    if crc32(block) != crc:
        return "the checksum of the segment header is wrong"
    middle = _FIXED.size + lengths[0]
    cluster_id, node_id = block[_FIXED.size : middle], block[middle : middle + lengths[1]]
    identity = Identity(cluster_id.decode(errors="replace"), node_id.decode(errors="replace"))
    (filled_bytes,) = _FILLED.unpack_from(block, _FILLED_AT)
    return SegmentHeader(version, identity, sequence, first_index, previous_crc, crc, filled_bytes)


def encode_hard_state(state: HardState) -> bytes:
    vote = b"" if state.voted_for is None else state.voted_for.encode()
    return _HARD_STATE.pack(state.term, state.commit_index, state.voted_for is not None) + vote


def decode_hard_state(payload: bytes) -> HardState | None:
    """Return the hard state in a record, None if there is none."""
    if len(payload) < _HARD_STATE.size:
        return None
    term, commit_index, voted = _HARD_STATE.unpack_from(payload)
    try:
        vote = payload[_HARD_STATE.size :].decode()
    except UnicodeDecodeError:
        return None
    return HardState(term, vote if voted else None, commit_index)


def decode_seal(payload: bytes) -> tuple[int, int] | None:
    """Return the sequence and the header's checksum of the segment that follows a sealed one."""
    return _SEAL.unpack(payload) if len(payload) == _SEAL.size else None


class SegmentWriter(RecordWriter):
    """Encodes one segment, in order. Owned by the log that writes the bytes.

    Every segment begins with its head: the header block and the hard state.
    """

    __slots__ = ()

    @classmethod
    def begin(
        cls,
        identity: Identity,
        sequence: int,
        first_index: Index,
        previous_crc: int,
        state: HardState,
        filled_bytes: int,
    ) -> tuple[SegmentWriter, bytes]:
        """Return a writer for a new segment, and the bytes of its head."""
        head, crc = encode_segment_header(
            identity,
            sequence=sequence,
            first_index=first_index,
            previous_crc=previous_crc,
            filled_bytes=filled_bytes,
        )
        at = SEGMENT_HEADER_BYTES
        writer = cls(sequence=sequence, header_crc=crc, end=at, durable=at, last_crc=crc)
        parts = writer.encode(RecordType.HARD_STATE, stored_payload(encode_hard_state(state)))
        writer.durable = writer.end  # A segment gets its name only after its head is synced.
        return writer, head + b"".join(parts)

    def seal(self, sequence: int, header_crc: int) -> bytes:
        """Return the record that ends this segment, once the next segment has its name.

        The next segment links to the record before the seal. An interrupted seal can be written again with
        the same bytes, because it depends only on the two segments.
        """
        assert self.durable == self.end, f"records up to {self.end}, and synced only up to {self.durable}"
        return b"".join(self.encode(RecordType.SEAL, stored_payload(_SEAL.pack(sequence, header_crc))))


# Begins a segment in a file with this many zeros. Returns its writer, and the bytes of its head.
Begin = Callable[[int], tuple[SegmentWriter, bytes]]


def head_bytes(state: HardState) -> int:
    """Return the size of a segment's head."""
    return SEGMENT_HEADER_BYTES + record_bytes(len(stored_payload(encode_hard_state(state))[0]))


class SegmentReader:
    """Reads the records of one segment, and tells how it ends. Owned by one recovery."""

    __slots__ = ("_count", "_data", "_seal_end", "end", "header", "last_crc", "seal")

    def __init__(self, data: bytes, header: SegmentHeader) -> None:
        self._data = data
        self.header = header
        self.end = SEGMENT_HEADER_BYTES  # end of the last intact record before the seal
        self.last_crc = header.crc  # header_crc of the same record
        self.seal: bytes | None = None  # payload of the seal, if there is one
        self._seal_end = 0
        self._count = 0  # intact records before the seal

    def records(self) -> Iterator[tuple[int, int, bytes]]:
        """Yield (offset, type, payload) of each record, up to the first that is not intact."""
        data, seed = self._data, self.header.crc
        while (header := read_header(data, self.end, seed)) is not None:
            if self._misplaced(header) or not payload_is_intact(data, self.end, header):
                return
            at = self.end
            payload = read_payload(data, at, header)
            if header.record_type == RecordType.SEAL:
                self.seal, self._seal_end = payload, header.end
                yield at, header.record_type, payload
                return
            self.end = header.end
            self.last_crc = header.header_crc
            self._count += 1
            yield at, header.record_type, payload

    def writer(self) -> SegmentWriter:
        """Return a writer that continues after the last intact record, which must have been synced.

        It writes over a seal, which can only be replaced by the same seal.
        """
        return SegmentWriter(
            sequence=self.header.sequence,
            header_crc=self.header.crc,
            end=self.end,
            durable=self.end,
            last_crc=self.last_crc,
        )

    def release(self) -> None:
        """Free the segment's bytes. Only the fields and writer() can be used afterwards."""
        self._data = b""

    def crc_before(self, offset: int) -> int | None:
        """Return header_crc of the intact record that ends at `offset`, None if none does."""
        if offset >= self.end:
            return self.last_crc if offset == self.end else None
        header = read_header(self._data, offset, self.header.crc)
        return None if header is None else header.previous_crc

    def is_only_a_head(self) -> bool:
        """Whether nothing was written after the segment's head. Call this after records() has ended."""
        return self._count == 1 and not self.rest()

    def rest(self) -> bytes:
        """Return what follows the last intact record or the seal, without the zeros at the end."""
        return self._data[self._seal_end or self.end :].rstrip(b"\0")

    def tail(self, *, is_last: bool) -> Tail:
        """Return how the segment ends. Call this after records() has ended.

        In a segment that is not the last, only the seal may be unfinished.
        """
        rest, found, filled = self.rest(), len(self._data), self.header.filled_bytes
        if found < filled:
            return Tail(Ending.CORRUPT, f"the file has {found} bytes, and had {filled} when it was begun")
        if self.seal is not None:
            return Tail(Ending.CORRUPT, "something stands behind its seal") if rest else Tail(Ending.CLEAN)
        reason = self._reason_of_the_stop()
        if self.end == SEGMENT_HEADER_BYTES:
            return Tail(Ending.CORRUPT, f"{reason}, yet the head of a segment is synced before it has a name")
        if not rest:
            return Tail(Ending.CLEAN)
        if not is_last and len(rest) > SEAL_BYTES:
            return Tail(Ending.CORRUPT, f"{reason}, and a later segment follows")
        later = self._later_synced_record()
        if later is not None:
            return Tail(
                Ending.CORRUPT, f"{reason}, yet the record at byte {later} was written after its sync"
            )
        for at, place in self._displaced(rest):
            # This record may have been acknowledged, so it is damage.
            return Tail(Ending.CORRUPT, f"{reason}, yet the record of byte {place} stands at byte {at}")
        if self._is_unfinished_write(rest):
            return Tail(Ending.TORN, reason)
        return Tail(Ending.CORRUPT, f"{reason}, and no unfinished write leaves that")

    def _misplaced(self, header: Header) -> bool:
        """Whether an intact record belongs elsewhere, or follows another record."""
        place = (self.end, self.header.sequence, self.last_crc)
        return (header.offset, header.sequence, header.previous_crc) != place or header.flags > STUFFED

    def _reason_of_the_stop(self) -> str:
        header = read_header(self._data, self.end, self.header.crc)
        if header is None:
            started = self._data[self.end : self.end + HEADER_BYTES].strip(b"\0")
            return "a record header is damaged" if started else "zeros stand where a record should"
        if header.offset != self.end or header.sequence != self.header.sequence:
            return f"a record of segment {header.sequence}, byte {header.offset}, stands in a wrong place"
        if header.previous_crc != self.last_crc:
            return "a record does not continue the one before it"
        if header.flags > STUFFED:
            return f"a record has unknown flags {header.flags:#x}"
        return "the checksum of a record is wrong"

    def _later_synced_record(self) -> int | None:
        """Return the place of a later record that was written after the damaged place had been synced.

        Records of the same unfinished turn do not count, because the disk may write later sectors first.
        """
        data, seed, end = self._data, self.header.crc, self.end
        for at in possible_places(data, end + 1, self.header.sequence):
            header = read_header(data, at, seed)
            if header is not None and header.durable > end and payload_is_intact(data, at, header):
                return at
        return None

    def _displaced(self, rest: bytes) -> list[tuple[int, int]]:
        """Return records after the end that stand in a wrong place.

        A misplaced write leaves zeros where it should be, like a write that never happened.
        """
        if len(rest) > MAX_UNSYNCED_BYTES:
            return []  # damage in any case
        data = self._data[: self.end + len(rest) + HEADER_BYTES]
        return displaced_headers(data, self.end, self.header.sequence, self.header.crc)

    def _is_unfinished_write(self, rest: bytes) -> bool:
        """Whether missing sectors, or an early end of the file, explain the bytes after the end."""
        data, end = self._data, self.end
        header = read_header(data, end, self.header.crc)
        if len(rest) > MAX_UNSYNCED_BYTES:
            return False  # more than any turn writes before its sync
        if header is None:
            # Only a whole sector may be missing, or everything from some byte on.
            first_sector = data[end : end + SECTOR_BYTES - end % SECTOR_BYTES]
            return not first_sector.strip(b"\0") or len(rest) < HEADER_BYTES
        if self._misplaced(header):
            return False
        stop = header.end
        if len(rest) < stop - end:
            return True  # the record has no mark at its end, and nothing follows
        first = end - end % SECTOR_BYTES
        return any(
            not data[max(at, end) : min(at + SECTOR_BYTES, stop)].strip(b"\0")
            for at in range(first, stop, SECTOR_BYTES)
        )
