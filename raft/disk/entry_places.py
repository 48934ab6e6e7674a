"""Where the entries of a log are in its segments, so that they can be read again.

Only some records are noted. The entries from one noted record up to the next are in the records that follow
it in its segment, each once. A record that replaces entries is therefore always noted.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterator
from operator import attrgetter
from pathlib import Path
from typing import Final, NamedTuple

from raft.core.entries import CorruptEntries, Entry, Index, decode_entries
from raft.disk.file_system import FailStop, Files
from raft.disk.record import HEADER_BYTES, RecordType, payload_is_intact, read_header, read_payload
from raft.disk.segment import segment_name
from raft.storage import CorruptLog

PLACE_BYTES: Final = 64 << 10  # between two noted records


class Place(NamedTuple):
    first_index: Index
    sequence: int
    seed: int  # the checksum of the segment's header
    offset: int


_first_index_of = attrgetter("first_index")


class EntryPlaces:
    """Owned by one log."""

    __slots__ = ("_next_index", "_places")

    def __init__(self) -> None:
        self._places: list[Place] = []
        self._next_index: Index = 0  # 0 before the first record

    def note(self, first_index: Index, last_index: Index, sequence: int, seed: int, offset: int) -> None:
        """Call for each record of entries, in the order of the log's files."""
        places = self._places
        follows, self._next_index = first_index == self._next_index, last_index + 1
        if not (follows and places and places[-1][1] == sequence and offset < places[-1][3] + PLACE_BYTES):
            del places[bisect_left(places, first_index, key=_first_index_of) :]
            places.append(Place(first_index, sequence, seed, offset))

    def forget(self, sequence: int) -> None:
        """The segments up to this one are gone."""
        del self._places[: bisect_right(self._places, sequence, key=attrgetter("sequence"))]

    def read(self, directory: Path, files: Files, first_index: Index, last_index: Index) -> list[Entry]:
        """Return these entries, which must be synced. Raises CorruptLog and StorageFailed."""
        places, entries = self._places, []
        at = bisect_right(places, first_index, key=_first_index_of) - 1
        if at < 0 or last_index >= self._next_index:
            raise CorruptLog(directory, 0, first_index, "no segment has this entry")
        index = first_index
        while index <= last_index:
            place, at = places[at], at + 1
            end = last_index + 1 if at == len(places) else min(last_index + 1, places[at].first_index)
            # A failure here is not final for the log: what it has written may be intact.
            for found_index, found in _records(directory, FailStop(files), place, index, end):
                entries += found[max(0, index - found_index) : end - found_index]
            index = end
        return entries


def _records(
    directory: Path, disk: FailStop, place: Place, index: Index, end: Index
) -> Iterator[tuple[Index, list[Entry]]]:
    """Yield first index and entries of each record from `place` on, until the entry before `end` has come."""
    path = directory / segment_name(place.sequence)
    descriptor = disk.call(path, disk.files.open, path)
    try:
        # The last record of a place begins within PLACE_BYTES, and may end anywhere.
        data = disk.call(path, disk.files.pread, descriptor, PLACE_BYTES + HEADER_BYTES, place.offset)
        at, next_index = place.offset, place.first_index
        while next_index < end:
            start = at - place.offset
            header = read_header(data, start, place.seed)
            if header is None or header.offset != at:
                raise CorruptLog(path, at, index, "a record is missing, or its header is damaged")
            if header.end - place.offset > len(data):
                data, start = disk.call(path, disk.files.pread, descriptor, header.end - at, at), 0
            if not payload_is_intact(data, start, header):
                raise CorruptLog(path, at, index, "the checksum of a record is wrong")
            if header.record_type == RecordType.ENTRIES:
                try:
                    found_index, found = decode_entries(read_payload(data, start, header))
                except CorruptEntries as error:
                    raise CorruptLog(path, at, index, error.reason) from error
                if found_index != next_index:
                    raise CorruptLog(path, at, index, f"a record begins with entry {found_index}")
                yield found_index, found
                next_index += len(found)
            at = header.end
    finally:
        disk.close(descriptor)
