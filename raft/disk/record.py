"""The records of the write-ahead log, as bytes.

A record has its own checksums, its place, and the checksum of the record before it. It also records how far
the segment was synced when it was written. That distinguishes damage from an unfinished write: everything
that was synced was intact at that time.

A record has a header of 32 bytes, the payload, and 1 to 32 bytes of padding up to a multiple of 32. So no
header crosses the border of a 512-byte sector.

    offset  bytes  field
         0      4  header checksum: CRC-32 of the next 28 bytes, seeded by the checksum of the segment's
                   header block
         4      4  length of the stored payload
         8      4  CRC-32 of stored payload and padding
        12      4  previous checksum: the header checksum of the record before; in the first record that of
                   the header block
        16      4  offset of this record in the segment
        20      4  durable: everything in the segment before this offset was synced when this record was
                   written
        24      4  sequence of the segment
        28      1  type
        29      1  flags: 1 for a stuffed payload, else 0
        30      1  0
        31      1  0xA5
        32         stored payload
             1-32  padding, each byte 0xA5

A payload with a run of 256 zeros or more is stored *stuffed*: a byte 0xA5 follows every 255 bytes. So no
sector of a written record is all zero, nor becomes so through one flipped bit.

    type  record         payload, with the bytes of each field
       1  entries        a run of entries, as it travels between nodes: see raft/core/entries.py
       2  hard state     term (8), commit index (8), 1 if there is a vote, else 0 (1), the node id voted for
                         in UTF-8
       3  snapshot mark  index (8), term (8), 1 if the snapshot replaces the log, else 0 (1): that snapshot
                         is durable
       4  membership     reserved
       5  seal           sequence (4) and header checksum (4) of the next segment; the last record of its
                         segment
"""

import struct
from collections.abc import Iterable
from enum import IntEnum
from typing import NamedTuple

from raft.core.crc import crc32

SECTOR_BYTES = 512  # the disk writes a sector completely or not at all
ALIGNMENT = 32  # as long as a header, so a header is always within one sector
HEADER_BYTES = 32
MARK = 0xA5  # the last byte of every header and every record; a zero there shows an unfinished write
STUFFED = 1  # flag: the payload has a MARK after every 255 bytes

_HEADER = struct.Struct("<IIIIIIIBBBB")
_HEADER_REST = struct.Struct("<IIIIIIBBxB")  # all but the checksum of the header itself
_CRC = struct.Struct("<I")
_PLACE = struct.Struct("<16xI4xI3xB")  # reads a header's own offset, segment sequence and mark
_PADDING = [bytes([MARK]) * length for length in range(ALIGNMENT + 1)]
_STUFFING_BYTES = 255
# A payload with this run of zeros is stuffed. Without the run, each sector of a payload has at least two
# bytes that are not zero. So one flipped bit cannot make a sector look as if it was never written.
_ZERO_RUN = bytes(256)


class RecordType(IntEnum):
    ENTRIES = 1
    HARD_STATE = 2
    SNAPSHOT_MARK = 3
    MEMBERSHIP = 4  # reserved
    SEAL = 5  # the last record of a segment, if there is a next one


class Header(NamedTuple):
    """The fields in the first 32 bytes of a record."""

    header_crc: int  # CRC-32 of the next 28 bytes, seeded by the checksum of the segment's header
    payload_bytes: int  # as stored
    payload_crc: int  # CRC-32 of the stored payload and its padding
    previous_crc: int  # the previous record's header_crc; the segment header's for the first record
    offset: int  # where in the segment this record begins
    durable: int  # everything before this offset was synced when this record was written; at most `offset`
    sequence: int  # the sequence number of the segment
    record_type: int
    flags: int
    reserved: int
    mark: int

    @property
    def end(self) -> int:
        return self.offset + record_bytes(self.payload_bytes)


def record_bytes(payload_bytes: int) -> int:
    """Return the size of a record whose stored payload has this length. There is always some padding."""
    return (payload_bytes + HEADER_BYTES + ALIGNMENT) & -ALIGNMENT


def stored_payload(payload: bytes) -> tuple[bytes, int]:
    """Return the payload as it is stored, and the flags of the record."""
    if _ZERO_RUN not in payload:
        return payload, 0
    pieces = [payload[at : at + _STUFFING_BYTES] for at in range(0, len(payload), _STUFFING_BYTES)]
    return _PADDING[1].join(pieces), STUFFED


class RecordWriter:
    """Encodes the records of one segment, each with the checksum of the one before."""

    __slots__ = ("_sequence", "durable", "end", "header_crc", "last_crc")

    def __init__(self, *, sequence: int, header_crc: int, end: int, durable: int, last_crc: int) -> None:
        self._sequence = sequence
        # The checksum of the segment's header block, which seeds the checksums of its records.
        self.header_crc = header_crc
        self.end = end  # where the next record goes
        self.durable = durable  # everything before this is synced; durable <= end
        self.last_crc = last_crc  # header_crc of the last record

    def encode(self, record_type: int, stored: tuple[bytes, int]) -> tuple[bytes, bytes, bytes, bytes]:
        """Return the parts of the next record. `stored` is a result of stored_payload()."""
        payload, flags = stored
        length, offset = len(payload), self.end
        padding = _PADDING[ALIGNMENT - length % ALIGNMENT]
        rest = _HEADER_REST.pack(
            length,
            crc32(padding, crc32(payload)),
            self.last_crc,
            offset,
            self.durable,
            self._sequence,
            record_type,
            flags,
            MARK,
        )
        self.last_crc = crc = crc32(rest, self.header_crc)
        self.end = offset + HEADER_BYTES + length + len(padding)
        return _CRC.pack(crc), rest, payload, padding


def read_header(data: bytes, at: int, seed: int) -> Header | None:
    """Return the header at offset `at`, or None if it is not intact. `seed` starts its checksum."""
    if at + HEADER_BYTES > len(data) or data[at + HEADER_BYTES - 1] != MARK:
        return None
    header = Header._make(_HEADER.unpack_from(data, at))
    intact = crc32(data[at + 4 : at + HEADER_BYTES], seed) == header.header_crc
    return header if intact else None


def payload_is_intact(data: bytes, at: int, header: Header) -> bool:
    end = at + record_bytes(header.payload_bytes)
    return end <= len(data) and crc32(memoryview(data)[at + HEADER_BYTES : end]) == header.payload_crc


def read_payload(data: bytes, at: int, header: Header) -> bytes:
    """Return the original payload of an intact record."""
    start = at + HEADER_BYTES
    stored = data[start : start + header.payload_bytes]
    if not header.flags & STUFFED:
        return stored
    step = _STUFFING_BYTES + 1
    return b"".join([stored[cut : cut + _STUFFING_BYTES] for cut in range(0, len(stored), step)])


def _claims(data: bytes, start: int) -> Iterable[tuple[int, tuple[int, ...]]]:
    """Return each aligned offset from `start` on, and the place that a header there would name."""
    first = start + -start % ALIGNMENT
    whole = len(data) - len(data) % ALIGNMENT
    if first >= whole:
        return []
    return zip(range(first, whole, ALIGNMENT), _PLACE.iter_unpack(memoryview(data)[first:whole]))


def possible_places(data: bytes, start: int, sequence: int) -> list[int]:
    """Return the offsets from `start` on where the bytes claim to be a record header for that offset."""
    return [at for at, claim in _claims(data, start) if claim == (at, sequence, MARK)]


def displaced_headers(data: bytes, start: int, sequence: int, seed: int) -> list[tuple[int, int]]:
    """Return (offset, right offset) of each intact header from `start` on that is in a wrong place.

    Only records whose right offset is at or after `start` count. They show that a write reached the disk, but
    in the wrong place.
    """
    found = []
    for at, (offset, claimed, mark) in _claims(data, start):
        if mark != MARK or claimed != sequence or offset == at or offset < start:
            continue
        if read_header(data, at, seed) is not None:
            found.append((at, offset))
    return found
