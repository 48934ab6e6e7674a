"""Encodes the most frequent responses directly as protobuf, without creating message objects.

The bytes are the same as `protobuf.encode()` produces for these messages.
"""

from __future__ import annotations

from collections.abc import Iterable
from itertools import starmap
from typing import Final

from kvstore.client import Event, KeyValue, WatchBatch
from kvstore.etcd.proto.codec import encode, varint
from kvstore.etcd.proto.messages import ResponseHeader

RECENT_BATCHES: Final = 16
PART_BYTES: Final = 256 << 10  # a long list is encoded in parts of about this size
MAX_SHARED_BYTES: Final = 64 << 10  # nodes publish no more at once; larger batches arrive once per watch

# Each tag is the number of a field and its wire type.
_HEADER: Final = b"\x0a"
_REVISION: Final = b"\x18"
SECOND: Final = b"\x12"  # a record in the second field of a message: `prev_kv` of a put, `kvs` of a range


class HeaderWriter:
    """Encodes headers that differ only in their revision."""

    def __init__(self, cluster_id: int, member_id: int, raft_term: int) -> None:
        self._before = encode(ResponseHeader(cluster_id=cluster_id, member_id=member_id)) + _REVISION
        self._after = encode(ResponseHeader(raft_term=raft_term))
        self._size = len(self._before) + len(self._after)
        self._last = (-1, b"")  # many answers in a row have the same revision

    def header(self, revision: int) -> bytes:
        """Returns the header, encoded as the first field of a response."""
        last_revision, header = self._last
        if revision != last_revision:
            number = varint(revision)
            header = _HEADER + varint(self._size + len(number)) + self._before + number + self._after
            self._last = revision, header
        return header


def records(tag: bytes, items: Iterable[KeyValue]) -> bytes:
    """Encodes each record as a field with this tag."""
    parts: list[bytes] = []
    for record in starmap(_record, items):
        parts += (tag + varint(len(record)), record)
    return b"".join(parts)


def record_parts(items: Iterable[KeyValue]) -> list[bytes]:
    """Encodes each record as the second field, as records() does, but in parts of about PART_BYTES."""
    parts: list[bytes] = []
    part: list[bytes] = []
    size = 0
    for record in starmap(_record, items):
        length = len(record)
        part += (SECOND + varint(length), record)
        size += length
        if size >= PART_BYTES:
            parts.append(b"".join(part))
            part.clear()
            size = 0
    return [*parts, b"".join(part)] if part else parts


def _record(
    key: bytes, value: bytes, create_revision: int, mod_revision: int, version: int, lease: int
) -> bytes:
    created, changed = varint(create_revision), varint(mod_revision)
    record = b"\x0a%b%b\x10%b\x18%b\x20%b" % (varint(len(key)), key, created, changed, varint(version))
    if value:
        record += b"\x2a%b%b" % (varint(len(value)), value)
    if lease:
        record += b"\x30" + varint(lease)
    return record


def response_of_one(header: bytes, item: KeyValue) -> bytes:
    """Encodes a RangeResponse whose whole result is this one record."""
    record = _record(*item)
    return b"%b\x12%b%b\x20\x01" % (header, varint(len(record)), record)


def range_response(header: bytes, kvs: list[bytes], *, more: bool, count: int) -> list[bytes]:
    """Encodes a RangeResponse in parts. `kvs` holds its encoded records."""
    return [header, *kvs, (b"\x18\x01" if more else b"") + (b"\x20" + varint(count) if count else b"")]


class EventWriter:
    """Encodes a batch once for all watches that share its stream. These watches receive the same batch
    object in turn."""

    def __init__(self) -> None:
        # The batches are kept too, so that their id() cannot be reused while they are cached.
        self._recent: dict[int, tuple[WatchBatch, list[bytes]]] = {}

    def events(self, batch: WatchBatch) -> list[bytes]:
        """Encodes each event as a field of a WatchResponse."""
        known = self._recent.get(id(batch))
        if known is not None:
            return known[1]
        events = list(map(_event, batch.events))
        if sum(map(len, events)) <= MAX_SHARED_BYTES:
            if len(self._recent) == RECENT_BATCHES:
                del self._recent[next(iter(self._recent))]
            self._recent[id(batch)] = batch, events
        return events


def _event(event: Event) -> bytes:
    if event.is_delete:
        record = b"\x0a%b%b\x18%b" % (varint(len(event.key)), event.key, varint(event.mod_revision))
        encoded = b"\x08\x01\x12%b%b" % (varint(len(record)), record)
    else:
        record = _record(*event[1:7])
        encoded = b"\x12%b%b" % (varint(len(record)), record)
    if event.previous is not None:
        record = _record(*event.previous)
        encoded += b"\x1a%b%b" % (varint(len(record)), record)
    return b"\x5a%b%b" % (varint(len(encoded)), encoded)


def events_response(header: bytes, watch_id: int, events: Iterable[bytes], *, is_cut: bool) -> bytes:
    """A WatchResponse. `is_cut`: more events of the same revision follow in the next one."""
    number = b"\x10" + varint(watch_id) if watch_id else b""
    return b"".join((header, number, b"\x38\x01" if is_cut else b"", *events))
