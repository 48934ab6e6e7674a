"""Snapshots that clients read, such as for a backup.

A client opens a *stream*, on any node. It then reads a snapshot that has everything that was acknowledged
before: the newest one, or one that is taken for it. That one can be read while it is still being written.
The node keeps the snapshot while the client reads it. Streams, waiting reads, bytes per second and snapshots
taken on request are all bounded. May know the core, the storage and the messages; time is passed in.

A stream that *purges* is for an operator who wants deleted values off the disk. The log goes on in a new
segment, the snapshot covers all older ones, and the stream opens only when these are deleted.
"""

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from math import inf
from typing import NamedTuple

from raft.actor_messages import Reason, Refused
from raft.core import Core
from raft.core.entries import Index, SnapshotMeta
from raft.replication.log_export import LogExports
from raft.replication.stored_bodies import StoredBodies
from raft.snapshot_actor_messages import (
    CloseSnapshot,
    OpenSnapshot,
    ReadEntries,
    ReadSnapshot,
    SnapshotClosed,
    SnapshotData,
    SnapshotGone,
    SnapshotOpened,
    SnapshotPending,
)
from raft.storage import BaseStorage

MAX_STREAMS = 2  # and one more, for an owner that has none
MAX_WAITING_READS = 64  # of all streams; a distant client asks for up to 32 slices at a time
STREAM_SLICE_BYTES = 256 << 10
# The pause between two slices. It leaves four fifths of the loop to the commands.
SLICE_PAUSE_SECONDS = 0.002
# While the log stands still, this many slices go in a turn. The pause is then over when they have been sent.
SLICES_WHILE_NO_WRITE = 4
PAUSE_WHILE_NO_WRITE_SECONDS = 0.000_5
# A client that waits for a snapshot is told that it is still being taken after this long, or as soon as this
# much more of it can be read.
PENDING_ANSWER_SECONDS = 0.5
PENDING_ANSWER_BYTES = 8 << 20
# The pause between two snapshots that are taken on request, whichever client asks.
REQUEST_PAUSE_SECONDS = 2.0
IDLE_SECONDS = 30.0  # a stream that is not read for this long is closed


class Draft(NamedTuple):
    """The snapshot that is being taken."""

    log_index: Index  # 0: there is none
    written_bytes: int


@dataclass(slots=True)
class _Stream:
    """What one client reads; owned by SnapshotExports."""

    heard_at: float  # when the client last asked for something
    least_index: Index = 0  # the snapshot must cover the log up to here; 0: not known yet
    meta: SnapshotMeta | None = None  # of the snapshot that is read; None until there is one
    ticket: int | None = None  # of the OpenSnapshot that waits for it
    answer_at: float = 0.0  # the latest time to answer that request with SnapshotPending
    told_bytes: int = 0  # in the last SnapshotPending
    purges: bool = False  # until the disk has nothing from before `least_index`
    purge_from: Index = 0  # takes the place of `least_index` until the segment is ended
    owner: int = 0
    is_read: bool = True

    def may_read(self, draft: Draft) -> bool:
        return self.meta is None and 0 < self.least_index <= draft.log_index


class SnapshotExports:
    """Owned by one snapshot manager."""

    __slots__ = (
        "_begin_compaction",
        "_core",
        "_draft",
        "_index_at_last_read",
        "_next_read_at",
        "_next_request_at",
        "_reads",
        "_refused",
        "_send_local",
        "_storage",
        "_streams",
        "entries",
    )

    def __init__(
        self,
        core: Core,
        storage: BaseStorage,
        send_local: Callable[[str, object], None],
        draft: Callable[[], Draft],
        begin_compaction: Callable[[], None],
        bodies: StoredBodies,
    ) -> None:
        self._core = core
        self._storage = storage
        self._send_local = send_local
        self._draft = draft
        self._begin_compaction = begin_compaction  # called when a stream ends whose snapshot is outdated
        self._streams: dict[bytes, _Stream] = {}  # by the name that the client gave it
        self._reads: deque[ReadSnapshot | ReadEntries] = deque()
        self.entries = LogExports(core, bodies)
        # Streams that were closed for want of room, and whose clients hear that when they ask again.
        self._refused: deque[bytes] = deque(maxlen=MAX_STREAMS)
        self._next_read_at = 0.0
        self._index_at_last_read: Index = 0  # the end of the log then
        self._next_request_at: float | None = None  # no snapshot is taken on request before; None: it may be

    # -- messages from the gateway ---------------------------------------------------------------------

    def open(self, message: OpenSnapshot, now: float) -> bool:
        """Returns whether the stream is new. Then set_least_index() or refuse_open() must follow."""
        if message.stream in self._refused:
            self._refused.remove(message.stream)
            self._send_local("gateway", SnapshotGone(message.ticket, is_for_want_of_room=True))
            return False
        stream = self._streams.get(message.stream)
        if is_new := stream is None:
            has_one = any(each.owner == message.owner for each in self._streams.values())
            if len(self._streams) >= MAX_STREAMS + (not has_one):
                self._refuse(message.ticket)
                return False
            stream = _Stream(now, purges=message.purges, owner=message.owner, is_read=message.is_read)
            self._streams[message.stream] = stream
        assert stream is not None
        if stream.ticket is not None:
            self._tell_pending(stream)  # the client asked again, so the first question needs its answer
        stream.ticket, stream.heard_at = message.ticket, now
        stream.answer_at = now + PENDING_ANSWER_SECONDS
        self.open_waiting()
        if stream.purges and stream.meta is not None:
            self._begin_compaction()  # again: a peer or another client may have needed what is left
        return is_new

    def read(self, message: ReadSnapshot, now: float) -> None:
        stream = self._streams.get(message.stream)
        if stream is None or not (stream.meta or stream.may_read(self._draft())):
            self._send_local("gateway", SnapshotGone(message.ticket))
        else:
            stream.heard_at = now
            self.queue(message, now)

    def queue(self, message: ReadSnapshot | ReadEntries, now: float) -> None:
        """Reads of the log take their turns among those of snapshots."""
        if len(self._reads) >= MAX_WAITING_READS:
            self._refuse(message.ticket)
        else:
            self._reads.append(message)
            self._read_next(now)

    def close(self, message: CloseSnapshot) -> None:
        """Also answers if the stream is closed already, or never was open."""
        self._drop(message.stream)
        self._send_local("gateway", SnapshotClosed(message.ticket))

    # -- from the manager of snapshots and the pending reads -------------------------------------------

    def set_least_index(self, name: bytes, index: Index) -> None:
        """Everything that was acknowledged before the stream was opened is in the log up to `index`."""
        stream = self._streams.get(name)
        if stream is not None and stream.purges:
            stream.purge_from = index
        elif stream is not None:
            stream.least_index = index
            self.open_waiting()

    def begin_purges(self, *, has_room: bool) -> None:
        """End the segment for each purge whose entries have reached this log.

        `has_room` is for a snapshot. Without that, each attempt would only leave one more segment."""
        if not self._streams:
            return
        for name, stream in list(self._streams.items()):
            if 0 < stream.purge_from <= self._core.delivered_index:
                is_covered = self._core.snapshots.index >= self._core.last_index
                last_index = self._storage.end_segment() if has_room or is_covered else None
                if last_index is None:
                    self._refuse_for_want_of_room(name)
                    continue
                stream.least_index, stream.purge_from = max(stream.purge_from, last_index), 0
                self._core.snapshots.purge_index = max(self._core.snapshots.purge_index, stream.least_index)
                self.open_waiting()
                if stream.meta is not None:
                    self._begin_compaction()

    def note_compacted(self, index: Index) -> None:
        """The disk has neither an entry up to `index`, nor a snapshot from before it."""
        for stream in self._streams.values():
            if stream.meta is not None and stream.least_index <= index:
                stream.purges = False
        self.open_waiting()

    def refuse_open(self, message: OpenSnapshot) -> None:
        """No leader has confirmed the index. The caller answers `message`; this answers a later question."""
        stream = self._streams.pop(message.stream, None)
        if stream is not None and stream.ticket not in (None, message.ticket):
            self._send_local("gateway", Refused([stream.ticket], Reason.NO_LEADER, None))

    def wants_snapshot(self) -> bool:
        """Whether to take a snapshot now for a stream that waits."""
        if not self._streams or self._next_request_at is not None:
            return False
        delivered = self._core.delivered_index
        return any(
            stream.meta is None and 0 < stream.least_index <= delivered for stream in self._streams.values()
        )

    def is_awaited(self) -> bool:
        """Whether a stream waits for a snapshot."""
        return any(stream.meta is None for stream in self._streams.values())

    def open_waiting(self) -> None:
        """Open the newest snapshot for all streams that wait and for which it is new enough."""
        snapshots = self._core.snapshots
        newest = None if snapshots.awaits_installation else snapshots.newest
        for stream in self._streams.values():
            if stream.meta is None and newest is not None and 0 < stream.least_index <= newest.index:
                stream.meta = newest
            if stream.meta is not None and stream.ticket is not None and not stream.purges:
                ticket, stream.ticket = stream.ticket, None
                self._send_local("gateway", SnapshotOpened(ticket, *stream.meta))

    def tell_progress(self) -> None:
        """More of the draft is written. Tells the clients that wait, so that they can read it."""
        draft = self._draft()
        for stream in self._streams.values():
            has_more = draft.written_bytes >= stream.told_bytes + PENDING_ANSWER_BYTES
            if has_more and stream.ticket is not None and stream.may_read(draft):
                self._tell_pending(stream)

    def note_taken_on_request(self, now: float) -> None:
        """No other snapshot is taken on request until REQUEST_PAUSE_SECONDS have passed."""
        self._next_request_at = now + REQUEST_PAUSE_SECONDS

    def refuse_waiting(self) -> None:
        """The disk has no room for another snapshot. The client may ask another node."""
        for name in [name for name, stream in self._streams.items() if stream.meta is None]:
            self._refuse_for_want_of_room(name)

    def _refuse_for_want_of_room(self, name: bytes) -> None:
        ticket = self._streams.pop(name).ticket
        if ticket is None:
            self._refused.append(name)
        else:
            self._send_local("gateway", SnapshotGone(ticket, is_for_want_of_room=True))

    def in_use(self) -> frozenset[Index]:
        """Indexes of the snapshots that are being read."""
        streams = self._streams.values()
        return frozenset(
            stream.meta.index for stream in streams if stream.meta is not None and stream.is_read
        )

    # -- time ------------------------------------------------------------------------------------------

    def due_at(self) -> float:
        """When on_time() is to be called."""
        if not self._streams and not self._reads:
            return inf
        due = [self._next_read_at] if self._reads else []
        if self._next_request_at is not None:
            due.append(self._next_request_at)
        for stream in self._streams.values():
            due.append(stream.heard_at + IDLE_SECONDS if stream.ticket is None else stream.answer_at)
        return min(due)

    def on_time(self, now: float) -> bool:
        """Returns whether snapshots may be taken on request again."""
        self._read_next(now)
        if is_pause_over := self._next_request_at is not None and now >= self._next_request_at:
            self._next_request_at = None
        for name, stream in list(self._streams.items()):
            if stream.ticket is not None:
                if now >= stream.answer_at:
                    self._tell_pending(stream)
            elif now >= stream.heard_at + IDLE_SECONDS:
                self._drop(name)
        return is_pause_over

    def _read_next(self, now: float) -> None:
        """Answer one read, or a few while no write comes, unless the pause after the last is not over."""
        if not self._reads or now < self._next_read_at:
            return
        count, pause_seconds = 1, SLICE_PAUSE_SECONDS
        if self._core.last_index == self._index_at_last_read:
            count, pause_seconds = SLICES_WHILE_NO_WRITE, PAUSE_WHILE_NO_WRITE_SECONDS
        self._index_at_last_read = self._core.last_index
        for _ in range(min(count, len(self._reads))):
            message = self._reads.popleft()
            if isinstance(message, ReadEntries):
                self._next_read_at = now + SLICE_PAUSE_SECONDS
                self._send_local("gateway", self.entries.read(message, now))
                return  # it may be as large as four slices
            data = self._slice_for(message)
            if data is None:
                self._send_local("gateway", SnapshotGone(message.ticket))
            else:
                self._next_read_at = now + pause_seconds
                self._send_local("gateway", SnapshotData(message.ticket, message.offset, data))

    def _slice_for(self, message: ReadSnapshot) -> bytes | None:
        """Returns None if the stream has no snapshot, or the slice is not written yet."""
        stream = self._streams.get(message.stream)
        if stream is not None and stream.may_read(self._draft()):
            return self._storage.read_draft(message.offset, STREAM_SLICE_BYTES)
        if stream is None or stream.meta is None:
            return None
        if message.offset >= stream.meta.size_bytes:
            return b""
        return self._storage.read_snapshot(stream.meta.index, message.offset, STREAM_SLICE_BYTES)

    # -- answers ---------------------------------------------------------------------------------------

    def _refuse(self, ticket: int) -> None:
        self._send_local("gateway", Refused([ticket], Reason.OVERLOADED, None))

    def _tell_pending(self, stream: _Stream) -> None:
        ticket, stream.ticket = stream.ticket, None
        assert ticket is not None, "no question waits for an answer"
        stream.told_bytes = self._draft().written_bytes
        self._send_local("gateway", SnapshotPending(ticket, stream.told_bytes))

    def _drop(self, name: bytes) -> None:
        """Close a stream. A snapshot that was kept only for it is removed."""
        stream = self._streams.pop(name, None)
        if stream is None:
            return
        if stream.ticket is not None:
            self._send_local("gateway", SnapshotGone(stream.ticket))
        meta, snapshots = stream.meta, self._core.snapshots
        if meta is not None and meta.index < snapshots.index and not snapshots.awaits_installation:
            self._begin_compaction()
