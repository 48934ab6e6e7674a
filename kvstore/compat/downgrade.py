"""Turns the content of a snapshot into one that an earlier release reads, for the backups of its clients.

May know: the format of a snapshot and the parts of the state; nothing of files or Raft. Users, leases,
versions and sessions have the same bytes in all versions of the format. So the result is a new header and one
span of the original.

Releases 0.3 to 0.5 miss only the checksums of commands, because 0.3 passes over the additions. For 0.2,
limits, quotas, stamps, kept paths and the mark of a restore are left out, too. That header has a fingerprint
of just what is kept, so the original is read once beforehand. No record is held.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import islice, pairwise
from typing import Any, NamedTuple

import msgpack

from kvstore.protocol import KeyValue
from kvstore.protocol.fields import KEY, VERSION
from kvstore.state_machine.leases import ImpossibleLease, Leases
from kvstore.state_machine.sessions import Sessions
from kvstore.state_machine.snapshot_format import (
    NEVER_RESTORED,
    CorruptState,
    StateHeader,
    StateReader,
    encode_header,
    header_of,
)
from kvstore.state_machine.state import fingerprint_of
from kvstore.state_machine.users import Users
from kvstore.store.checksums import records_sum, store_fingerprint
from raft.core.crc import crc32, crc32_behind


class Downgraded(NamedTuple):
    """A content that consists of `head`, and then of the original from `start` on."""

    head: bytes
    start: int
    size_bytes: int
    checksum: int  # CRC-32 of the whole

    def source_of(self, offset: int) -> int:
        """Returns where to read the original for the part that begins at `offset`."""
        return self.start + max(offset - len(self.head), 0)

    def part(self, offset: int, size_bytes: int, read: bytes) -> bytes:
        """`read` is the original from source_of(offset) on: `size_bytes` of it, or all that is left."""
        return (self.head[offset:] + read)[: max(min(size_bytes, self.size_bytes - offset), 0)]


class Relabel:
    """Makes a snapshot of cluster version 3 or 4 from one of this size and checksum. Reads only its head."""

    def __init__(self, size_bytes: int, checksum: int, cluster_version: int = 3) -> None:
        self.read_bytes = 0
        self._original = Downgraded(b"", 0, size_bytes, checksum)
        self._cluster_version = cluster_version
        self._unpacker = msgpack.Unpacker()
        self._head = b""
        self._items_left = 0  # that the new head replaces
        self._checksum = 0  # of their bytes so far

    def feed(self, data: bytes) -> Downgraded | None:
        """Takes the next bytes. Returns the result, or None if it needs more. Raises CorruptState."""
        original, before = self._original, self.read_bytes
        if not before:
            header = header_of(data)
            if header.rules <= self._cluster_version:
                return original
            self._head = encode_header(header._replace(rules=self._cluster_version))
            self._items_left = 1 + header.checksum_items
        self.read_bytes += len(data)
        try:
            self._unpacker.feed(data)
            self._items_left -= sum(1 for _ in islice(self._unpacker, self._items_left))
        except (ValueError, TypeError, msgpack.UnpackException) as error:
            raise CorruptState(f"a snapshot has an item that is none: {error!r}") from error
        if self._items_left:
            if not data:
                raise CorruptState("a snapshot ends too early: checksums are missing")
            self._checksum = crc32(data, self._checksum)
            return None
        start = self._unpacker.tell()
        rest_bytes = original.size_bytes - start
        # A CRC is linear, so the difference between the two heads can be carried to the end.
        difference = crc32(self._head) ^ crc32(data[: start - before], self._checksum)
        checksum = crc32_behind(difference, original.checksum, rest_bytes)
        return Downgraded(self._head, start, len(self._head) + rest_bytes, checksum)


class Downgrade:
    """Makes version 3 or 4 of one snapshot of this size and checksum. Reads it until it knows the result."""

    def __init__(self, size_bytes: int, checksum: int) -> None:
        self.read_bytes = 0
        self._original = Downgraded(b"", 0, size_bytes, checksum)
        self._kept = kept = _Kept()  # of its own, so that the reader does not refer back to this object
        self._reader = StateReader(
            kept.begin, kept.users.load, kept.leases.load, kept.add, kept.sessions.load, kept.pass_over
        )
        self._unsummed = bytearray()  # the last bytes that were read: they may belong to the span
        self._checksum = 0  # of the span so far

    def feed(self, data: bytes) -> Downgraded | None:
        """Takes the next bytes. Returns the result, or None if it needs more. Raises CorruptState."""
        reader, kept = self._reader, self._kept
        try:
            reader.feed(data)
        except ImpossibleLease as error:
            raise CorruptState(str(error)) from error
        self.read_bytes += len(data)
        self._unsummed += data
        if kept.header is not None and kept.header.format_version <= NEVER_RESTORED:
            return self._original
        first = self.read_bytes - len(self._unsummed)
        if reader.common_end > first:
            span = self._unsummed[max(reader.common_start - first, 0) : reader.common_end - first]
            self._checksum = crc32(span, self._checksum)
            del self._unsummed[: reader.common_end - first]
        if not kept.has_ended:
            if data and self.read_bytes < self._original.size_bytes:
                return None
            reader.finish()
        head, span_bytes = encode_header(kept.finish()), reader.common_end - reader.common_start
        checksum = crc32_behind(crc32(head), self._checksum, span_bytes)
        return Downgraded(head, reader.common_start, len(head) + span_bytes, checksum)


class _Kept:
    """What the fingerprint of version 0.2 depends on."""

    def __init__(self) -> None:
        self.header: StateHeader | None = None
        self.users, self.leases, self.sessions = Users(), Leases(), Sessions()
        self.has_ended = False
        self._checksum = 0  # of the current records before the key of `_last`
        self._last: list[KeyValue] = []  # the last version so far; a newer one of its key may follow

    def begin(self, header: StateHeader) -> None:
        self.header = header
        self.users.revision, self.users.must_log_in = header.users_revision, bool(header.must_log_in)
        self.leases.time_ms = header.time_ms

    def add(self, versions: Sequence[KeyValue]) -> None:
        pairs = pairwise([*self._last, *versions])
        self._checksum += records_sum(
            [one for one, after in pairs if one[VERSION] and one[KEY] != after[KEY]]
        )
        self._last = [versions[-1]]

    def pass_over(self, item: Any) -> bool:
        """Takes an item of the history, which comes last."""
        self.has_ended = True
        return True

    def finish(self) -> StateHeader:
        header = self.header
        assert header is not None, "the reader has come to the end"
        checksum = self._checksum + records_sum([one for one in self._last if one[VERSION]])
        store = store_fingerprint(header.revision, header.compact_revision, header.key_count, checksum)
        fingerprint = fingerprint_of(header.applied_index, store, self.sessions, self.leases, self.users)
        return header._replace(
            fingerprint=fingerprint, awaits_raise=0, id_offset=0, rules=0, began_revision=0
        )
