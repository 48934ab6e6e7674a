"""Rebuilds hard state and entries from the records of a log's segments, and joins them to a snapshot.

Reads no file itself. Refuses whatever does not fit, and names the place.
"""

import struct
from pathlib import Path

from raft.core.entries import (
    CorruptEntries,
    Entry,
    HardState,
    Index,
    Recovered,
    SnapshotMeta,
    Term,
    decode_entries,
    without_bodies,
)
from raft.disk.entry_places import EntryPlaces
from raft.disk.record import RecordType
from raft.disk.segment import (
    FORMAT_VERSION,
    Ending,
    Identity,
    SegmentHeader,
    SegmentReader,
    decode_hard_state,
    decode_seal,
    decode_segment_header,
    segment_name,
)
from raft.storage import CorruptLog, UnknownFormat, put_entries

_MARK = struct.Struct("<QQ?")
_HELD_BYTES = 1 << 20  # of a segment are read before their bodies are dropped


def succeeds(old: HardState, new: HardState) -> bool:
    """Whether `new` may follow `old`: terms only grow, and each term has one vote (Raft §5.2)."""
    return new.term > old.term or (new.term == old.term and old.voted_for in (None, new.voted_for))


def encode_mark(index: Index, term: Term, *, replaces_log: bool) -> bytes:
    """Encode the record that marks a snapshot durable. With `replaces_log`, all earlier entries are void."""
    return _MARK.pack(index, term, replaces_log)


def decode_mark(payload: bytes) -> tuple[Index, Term, bool] | None:
    """Return index and term of a snapshot, and whether it replaces the log; None if this is not a mark."""
    return _MARK.unpack(payload) if len(payload) == _MARK.size else None


class Replay:
    """The state after the segments that were read so far. Owned by one load()."""

    __slots__ = (
        "_identity",
        "_path",
        "_reader",
        "_unsealed",
        "base_index",
        "base_term",
        "bodiless_index",
        "entries",
        "last_switch",
        "places",
        "state",
    )

    def __init__(self, identity: Identity) -> None:
        self._identity = identity
        self._reader: SegmentReader | None = None  # of the segment before
        self._path = Path()  # its file
        self._unsealed: CorruptLog | None = None  # set if it has no seal; an error if the next one has data
        # File and reader of the last segment but one, if the last one has only its head. Only then may the
        # seal be missing, or not durable.
        self.last_switch: tuple[Path, SegmentReader] | None = None
        self.base_index: Index = 0  # of the entry before the first of `entries`
        self.base_term: Term | None = 0  # its term; None while unknown
        self.entries: list[Entry] = []
        self.bodiless_index: Index = 0
        self.places = EntryPlaces()
        self.state = HardState()

    @property
    def next_index(self) -> Index:
        return self.base_index + len(self.entries) + 1

    def segment(
        self, path: Path, sequence: int, data: bytes, *, is_last: bool, drops_bodies: bool = False
    ) -> tuple[SegmentReader, Ending]:
        """Read a segment, which must continue the one before it."""
        reader, drop_at = self._open(path, sequence, data), _HELD_BYTES
        for offset, record_type, payload in reader.records():
            reason = self._take(record_type, payload, reader.header, offset)
            if reason:
                raise CorruptLog(path, offset, self.next_index, reason)
            if drops_bodies and offset >= drop_at:
                drop_at = offset + _HELD_BYTES
                self.drop_bodies()
        if drops_bodies and not is_last:
            self.drop_bodies()
        tail = reader.tail(is_last=is_last)
        if tail.ending is Ending.CORRUPT:
            raise CorruptLog(path, reader.end, self.next_index, tail.reason)
        is_only_a_head = is_last and reader.is_only_a_head()
        if self._unsealed is not None and not is_only_a_head:
            raise self._unsealed
        if is_last:
            self._expect_no_successor(path, sequence, reader)
            if is_only_a_head and self._reader is not None:
                self.last_switch = self._path, self._reader
        elif reader.seal is None:
            reason = f"{tail.reason or 'no seal ends this segment'}, and the next one was written to"
            self._unsealed = CorruptLog(path, reader.end, self.next_index, reason)
        self._path, self._reader = path, reader
        return reader, tail.ending

    def drop_bodies(self) -> None:
        """Free the bodies of the commands that are known to be committed."""
        index = min(self.state.commit_index, self.next_index - 1)
        start, end = max(0, self.bodiless_index - self.base_index), index - self.base_index
        if start < end:
            self.entries[start:end] = without_bodies(self.entries[start:end])
            self.bodiless_index = index

    def _expect_no_successor(self, path: Path, sequence: int, reader: SegmentReader) -> None:
        if reader.seal is not None:
            successor = path.with_name(segment_name(sequence + 1))
            reason = "this segment is missing: the one before it was sealed when it was begun"
            raise CorruptLog(successor, 0, self.next_index, reason)

    def joined(self, snapshot: SnapshotMeta | None) -> Recovered | str:
        """Return log and newest intact snapshot together, or the reason why they do not fit."""
        if snapshot is None:
            if self.base_index:
                return f"the log begins after entry {self.base_index}, and no good snapshot covers that"
            return self._recovered(0, 0, self.entries, None)
        index, term = snapshot.index, snapshot.term
        if term > self.state.term:
            return f"a snapshot is of term {term}, in a log of term {self.state.term}"
        if self.base_index > index:
            return f"the log begins after entry {self.base_index}, and the snapshot ends at {index}"
        if not self.reaches(snapshot):
            # The power failed between an installed snapshot and its mark. The entries in the snapshot are
            # committed, so the different ones in the log are not (Raft figure 13, rule 7).
            return self._recovered(index, term, [], snapshot)
        if self.base_term is not None:
            return self._recovered(self.base_index, self.base_term, self.entries, snapshot)
        if self.base_index == index:
            return self._recovered(index, term, self.entries, snapshot)
        # The term of the entry before the first one is unknown. So the first one takes that role.
        return self._recovered(self.base_index + 1, self.entries[0][0], self.entries[1:], snapshot)

    def reaches(self, snapshot: SnapshotMeta) -> bool:
        """Whether the log has the snapshot's last entry, or begins right after it."""
        position = snapshot.index - self.base_index - 1
        if position == -1:
            return self.base_term in (None, snapshot.term)
        return 0 <= position < len(self.entries) and self.entries[position][0] == snapshot.term

    def needs(self, snapshot: SnapshotMeta) -> bool:
        """Whether the log goes on from this snapshot, and has lost its own beginning."""
        return self.base_index > 0 and self.reaches(snapshot)

    def _recovered(
        self, base_index: Index, base_term: Term, entries: list[Entry], snapshot: SnapshotMeta | None
    ) -> Recovered:
        # If the last turn was lost, the log ends before the commit index, which is only a hint.
        commit_index = min(self.state.commit_index, base_index + len(entries))
        state = self.state._replace(commit_index=commit_index)
        return Recovered(state, base_index + 1, entries, base_term, snapshot, self.bodiless_index)

    def _open(self, path: Path, sequence: int, data: bytes) -> SegmentReader:
        header = decode_segment_header(data)
        if isinstance(header, str):
            raise CorruptLog(path, 0, self.next_index, header)
        if header.version != FORMAT_VERSION:
            raise UnknownFormat(path, header.version, FORMAT_VERSION)
        before = self._reader
        if before is None and sequence > 1:
            # Earlier segments were released. joined() checks that a snapshot covers them.
            self.base_index, self.base_term = header.first_index - 1, 0 if header.first_index == 1 else None
            last_crc = header.previous_crc
        else:
            last_crc = 0 if before is None else before.last_crc
        found = (header.identity, header.sequence, header.previous_crc, header.first_index)
        expected = (self._identity, sequence, last_crc, self.next_index)
        names = ("identity", "sequence", "link to the segment before", "first index")
        for name, is_there, is_due in zip(names, found, expected):
            if is_there != is_due:
                reason = f"the {name} in the segment header is {is_there}, expected {is_due}"
                raise CorruptLog(path, 0, self.next_index, reason)
        if before is not None and before.seal is not None:
            followed_by = decode_seal(before.seal)
            if followed_by != (sequence, header.crc):
                reason = f"the segment before was sealed for {followed_by}, this is {(sequence, header.crc)}"
                raise CorruptLog(path, 0, self.next_index, reason)
        return SegmentReader(data, header)

    def _take(self, record_type: int, payload: bytes, segment: SegmentHeader, offset: int) -> str:
        """Apply one record. Return the reason if it does not fit, otherwise an empty string."""
        if record_type == RecordType.ENTRIES:
            return self._take_entries(payload, segment, offset)
        if record_type == RecordType.HARD_STATE:
            state = decode_hard_state(payload)
            if state is None or not succeeds(self.state, state):
                return f"{state} cannot follow {self.state}"
            self.state = state
            return ""
        if record_type == RecordType.SNAPSHOT_MARK:
            return self._take_mark(payload)
        if record_type == RecordType.SEAL:
            return "" if decode_seal(payload) else f"a seal has {len(payload)} bytes"
        return f"a record has type {record_type}, which this program does not know"

    def _take_entries(self, payload: bytes, segment: SegmentHeader, offset: int) -> str:
        try:
            first_index, entries = decode_entries(payload)
        except CorruptEntries as error:
            return f"a record holds no entries: {error.reason}"
        if not entries or first_index > self.next_index:
            return f"{len(entries)} entries from {first_index} on cannot follow entry {self.next_index - 1}"
        if first_index <= self.base_index:
            if self.base_term is not None:
                return f"entries from {first_index} on replace {self.base_index}, which a snapshot covers"
            # These entries replaced uncommitted ones in segments that were released later.
            self.base_index, self.entries = first_index - 1, []
        kept = first_index - self.base_index - 1
        before = self.entries[kept - 1][0] if kept else self.base_term or 0
        if entries[0][0] < before or entries[-1][0] > self.state.term:
            terms = f"{entries[0][0]}..{entries[-1][0]}"
            return f"entries of terms {terms} follow term {before} in a log of term {self.state.term}"
        put_entries(self.entries, self.base_index + 1, first_index, entries)
        self.places.note(first_index, self.next_index - 1, segment.sequence, segment.crc, offset)
        return ""

    def _take_mark(self, payload: bytes) -> str:
        mark = decode_mark(payload)
        if mark is None:
            return f"a snapshot mark has {len(payload)} bytes"
        index, term, replaces_log = mark
        if replaces_log:
            if index <= self.base_index and self.base_term is not None:
                return f"a snapshot up to {index} replaces a log that begins after {self.base_index}"
            self.base_index, self.base_term, self.entries = index, term, []
        elif index >= self.next_index:
            return f"a snapshot up to {index} was taken of a log up to {self.next_index - 1}"
        return ""
