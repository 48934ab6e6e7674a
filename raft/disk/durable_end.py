"""The file `wal/end`: notes how far the log is durable, so that the loss of the log's end is noticed.

A note is written after the sync of the log, and has no sync of its own. A loss of power may leave an older
note, or none. Every note stays true, because no record is ever removed: entries that replace others are a new
record. So the log may have more than the last note says, and never less.

The file has two pages of 4096 bytes, which are written in turn:

    offset  bytes  field
         0      8  "ASSENT", 0x1A, "E"
         8      4  format version, 1
        12      4  sequence of the segment
        16      4  offset in the segment: everything before it was synced
        20      4  header checksum of the record that ends there
        24      8  last index of the log at that time
        32      4  CRC-32 of the 32 bytes before; zeros follow
"""

import struct
from pathlib import Path
from typing import NamedTuple

from raft.core.crc import crc32
from raft.core.entries import Index
from raft.disk.file_system import Descriptor, FailStop
from raft.disk.segment import SEGMENT_HEADER_BYTES, SegmentReader
from raft.storage import CorruptLog, DiskFull

FORMAT_VERSION = 1
DURABLE_END_NAME = "end"
# Notes go to two pages in turn, so a torn note leaves the one before. Each write covers a whole page, so that
# the kernel does not have to read the page first.
PAGE_BYTES = 4096

_MAGIC = b"ASSENT\x1aE"
_NOTE = struct.Struct("<8sIIIIQ")  # magic, version, and the fields of a Place
_PAGE = struct.Struct(f"<{_NOTE.size}sI{PAGE_BYTES - _NOTE.size - 4}x")  # the note and its checksum


class Place(NamedTuple):
    """Where the log ended at a sync. Later places are greater."""

    sequence: int  # of the segment
    offset: int  # everything before it was synced
    record_crc: int  # header_crc of the record that ends there; it depends on all records before
    last_index: Index  # of the log at that time, for error messages


def encode_page(sequence: int, offset: int, record_crc: int, last_index: Index) -> bytes:
    """Return the page for a Place with these fields."""
    note = _NOTE.pack(_MAGIC, FORMAT_VERSION, sequence, offset, record_crc, last_index)
    return _PAGE.pack(note, crc32(note))


def decode_page(page: bytes) -> Place | None:
    """Return the place in a page, None if the page is torn or has another format version."""
    if len(page) != PAGE_BYTES:
        return None
    note, crc = _PAGE.unpack(page)
    magic, version, *fields = _NOTE.unpack(note)
    is_known = crc32(note) == crc and (magic, version) == (_MAGIC, FORMAT_VERSION)
    return Place(*fields) if is_known else None


class DurableEnd:
    """The file with the notes. Owned by one log, which reads the last note before it writes others."""

    __slots__ = ("_descriptor", "_directory", "_disk", "_found_bytes", "_next", "_noted", "_path")

    def __init__(self, directory: Path, disk: FailStop) -> None:
        self._directory = directory
        self._path = directory / DURABLE_END_NAME
        self._disk = disk
        self._descriptor: Descriptor | None = None
        self._found_bytes: int | None = None  # length of the file; None if there is none
        self._next = 0  # offset of the page for the next note
        self._noted = (0, 0)  # sequence and offset of the last note that this object wrote

    def read(self) -> Place | None:
        """Return the last intact note, None if there is none."""

        def read() -> bytes | None:
            try:
                return self._disk.files.read(self._path)
            except FileNotFoundError:
                return None

        content = self._disk.call(self._path, read)
        if content is None:
            return None
        self._found_bytes = len(content)
        notes = [(decode_page(content[at : at + PAGE_BYTES]), at) for at in (0, PAGE_BYTES)]
        found = [(place, at) for place, at in notes if place is not None]
        if not found:
            return None
        last, at = max(found)
        self._next = PAGE_BYTES - at
        return last

    def check(self, path: Path, reader: SegmentReader, next_index: Index) -> None:
        """Raise CorruptLog if the log lacks something durable. `reader` has read the last segment, `path`."""
        place = self.read()
        if place is None or place.sequence < reader.header.sequence:
            return  # what is before the last segment is checked by the segments' seals, or was released
        is_there = place.sequence == reader.header.sequence
        if is_there and reader.crc_before(place.offset) == place.record_crc:
            return
        if is_there and place.offset <= reader.end:
            reason = f"other records stand here than were durable up to byte {place.offset}"
            first_index = reader.header.first_index  # any record of the segment may be another
            raise CorruptLog(path, SEGMENT_HEADER_BYTES, first_index, f"{reason}, as {self._path} tells")
        durable = f"byte {place.offset} of segment {place.sequence}, log index {place.last_index}"
        reason = f"the log ends here, yet it was durable up to {durable}, as {self._path} tells"
        raise CorruptLog(path, reader.end, next_index, reason)

    def tend(self) -> None:
        """Ask the system to write the last notes to the disk. Call this at a start, and about once a second.

        The first call makes the file. Raises DiskFull if there is no room for it: no notes are written then.
        """
        disk, path, files = self._disk, self._path, self._disk.files
        if self._descriptor is not None:
            disk.call(path, files.start_writeback, self._descriptor, 0, 2 * PAGE_BYTES)
            return
        is_new = self._found_bytes is None
        descriptor = disk.attempt(path, files.create if is_new else files.open, path)
        self._found_bytes = self._found_bytes or 0
        if self._found_bytes < 2 * PAGE_BYTES:
            try:
                disk.attempt_write(path, descriptor, bytes(2 * PAGE_BYTES), 0)
                disk.attempt(path, files.fdatasync, descriptor)
            except DiskFull:
                disk.close(descriptor)
                raise
            disk.call(self._directory, files.fsync_directory, self._directory)
        self._descriptor = descriptor

    def note(self, sequence: int, offset: int, record_crc: int, last_index: Index) -> None:
        """Note that everything before this place is durable, so that its loss is noticed. See Place.

        A repeated note costs nothing.
        """
        if self._descriptor is not None and self._noted != (sequence, offset):
            page, at = encode_page(sequence, offset, record_crc, last_index), self._next
            self._next = PAGE_BYTES - at
            self._noted = (sequence, offset)
            self._disk.write(self._path, self._descriptor, page, at)

    def close(self) -> None:
        descriptor, self._descriptor = self._descriptor, None
        if descriptor is not None:
            self._disk.close(descriptor)
