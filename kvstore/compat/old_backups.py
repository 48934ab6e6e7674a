"""Serves snapshots to clients of earlier releases, in a format that they read.

Stands between the requests for snapshots and replication, and changes the answers. Replication still knows
which snapshots are open. A snapshot is read once before it counts as open, a few slices for each OPEN of its
client, so no work goes on for a client that has left.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable
from dataclasses import dataclass, replace
from functools import partial
from typing import Any, Final

from kvstore.compat.downgrade import Downgrade, Downgraded, Relabel
from kvstore.protocol.snapshot_requests import READS_FORMAT_7, READS_FORMAT_8, SLICE_BYTES
from kvstore.state_machine.snapshot_format import CorruptState
from raft.snapshot_actor_messages import (
    OpenSnapshot,
    ReadSnapshot,
    SnapshotData,
    SnapshotGone,
    SnapshotOpened,
    SnapshotPending,
)

log = logging.getLogger("assent.gateway")

MAX_STREAMS: Final = 4  # more than replication keeps open; the others are those of clients that left
SLICES_PER_OPEN: Final = 8


@dataclass(slots=True)
class _Stream:
    opened: SnapshotOpened  # the original
    state: Downgrade | Relabel | Downgraded
    is_read: bool = False


def _converter(nonce: bytes, opened: SnapshotOpened) -> Downgrade | Relabel:
    if not nonce.startswith(READS_FORMAT_7):
        return Downgrade(opened.size_bytes, opened.checksum)
    return Relabel(opened.size_bytes, opened.checksum, 4 if nonce.startswith(READS_FORMAT_8) else 3)


class OldBackups:
    """Owned by SnapshotRequests. `send` goes to replication, and `answer` takes what the client is to get."""

    def __init__(self, send: Callable[[object], None], answer: Callable[[Any], None]) -> None:
        self._send = send
        self._answer = answer
        self._streams: dict[bytes, _Stream] = {}  # by nonce, the least recently used first
        self._then: dict[int, Callable[[Any], None]] = {}  # by ticket: takes a good answer of replication

    def open(self, message: OpenSnapshot) -> None:
        self._then[message.ticket] = partial(self._on_opened, message.stream)
        self._send(message)

    def read(self, ticket: int, nonce: bytes, offset: int) -> None:
        stream = self._use(nonce)
        if stream is None or not isinstance(stream.state, Downgraded):
            self._answer(SnapshotGone(ticket))  # which also ends reading early
            return
        result = stream.state
        # Not before the first read: a client opens a snapshot to compact the log, too.
        if result.head and not nonce.startswith(READS_FORMAT_7) and not stream.is_read:
            log.warning(
                "event=backup_for_old_client index=%d it lacks times, authors, kept paths, limits and "
                "quotas: upgrade the program that saves it",
                stream.opened.index,
            )
        stream.is_read = True
        self._then[ticket] = lambda read: self._answer(
            SnapshotData(ticket, offset, result.part(offset, SLICE_BYTES, read.data))
        )
        self._send(ReadSnapshot(ticket, nonce, result.source_of(min(offset, result.size_bytes))))

    def close(self, nonce: bytes) -> None:
        self._streams.pop(nonce, None)

    def take(self, message: Any) -> None:
        """Takes any answer of replication, and passes on those that need no change."""
        then = self._then.pop(message.ticket, None)
        is_good = isinstance(message, SnapshotOpened | SnapshotData)
        (then if then is not None and is_good else self._answer)(message)

    def forget(self, tickets: Iterable[int]) -> None:
        """Replication has refused these."""
        for ticket in tickets:
            self._then.pop(ticket, None)

    def _use(self, nonce: bytes) -> _Stream | None:
        if nonce in self._streams:
            self._streams[nonce] = self._streams.pop(nonce)
        return self._streams.get(nonce)

    def _on_opened(self, nonce: bytes, opened: SnapshotOpened) -> None:
        stream = self._use(nonce)
        if stream is None or stream.opened.index != opened.index:
            stream = self._streams[nonce] = _Stream(opened, _converter(nonce, opened))
            if len(self._streams) > MAX_STREAMS:
                del self._streams[next(iter(self._streams))]
        self._go_on(opened.ticket, nonce, stream, SLICES_PER_OPEN)

    def _go_on(self, ticket: int, nonce: bytes, stream: _Stream, slices: int) -> None:
        state = stream.state
        if isinstance(state, Downgraded):
            self._answer(
                replace(stream.opened, ticket=ticket, size_bytes=state.size_bytes, checksum=state.checksum)
            )
        elif not slices:
            self._answer(SnapshotPending(ticket, state.read_bytes))
        else:
            self._then[ticket] = partial(self._on_slice, nonce, stream, slices - 1)
            self._send(ReadSnapshot(ticket, nonce, state.read_bytes))

    def _on_slice(self, nonce: bytes, stream: _Stream, slices: int, read: SnapshotData) -> None:
        state, index = stream.state, stream.opened.index
        if (
            not isinstance(state, Downgraded) and read.offset == state.read_bytes
        ):  # else another OPEN was first
            try:
                stream.state = state.feed(read.data) or state
            except CorruptState as error:
                log.error("event=unusable_snapshot index=%d reason=%r", index, str(error))
                self.close(nonce)
                self._answer(SnapshotGone(read.ticket))
                return
        self._go_on(read.ticket, nonce, stream, slices)
