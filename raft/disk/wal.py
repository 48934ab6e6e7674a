"""The write-ahead log: hard state, entries and snapshots of one node, in segments on a disk.

Decides when bytes are written and synced. Nothing is durable before sync() returns, and nothing is written
after a call of the disk has failed. A turn costs one write and one sync. Segments are filled with zeros
beforehand, because a sync after a file has grown also waits for the file system's journal.
"""

import logging
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

from raft.core.entries import Entry, EntryBatch, HardState, Index, Recovered, SnapshotMeta, Term
from raft.disk.deferred_deletion import DeferredDeletion
from raft.disk.durable_end import DurableEnd
from raft.disk.entry_places import EntryPlaces
from raft.disk.file_system import Descriptor, FailStop, Files
from raft.disk.held_directory import Held, hold
from raft.disk.log_rebuild import Replay, encode_mark, succeeds
from raft.disk.preallocation import (
    FILL_SLICE_BYTES,
    RESERVE_BYTES,
    Preallocation,
    Spare,
)
from raft.disk.record import RecordType, record_bytes, stored_payload
from raft.disk.recovery import BROKEN_SUFFIX, Recovery, discard_drafts, seal_segment, segment_sequences
from raft.disk.scrub import Scrub
from raft.disk.segment import (
    MAX_UNSYNCED_BYTES,
    SEAL_BYTES,
    Identity,
    SegmentWriter,
    encode_hard_state,
    head_bytes,
    segment_name,
    sequence_of,
)
from raft.disk.snapshot_files import DRAFT_NAME, SnapshotDirectory
from raft.storage import (
    REPLACE_THE_MEMBER,
    BaseStorage,
    DirectoryChanged,
    DiskFull,
    Space,
    Usage,
    WrongDirectory,
)

log = logging.getLogger("assent.wal")

DEFAULT_SEGMENT_BYTES = 32 << 20
MAX_SEGMENT_BYTES = 1 << 30  # offsets are four bytes wide
MAX_RECORD_BYTES = 8 << 20  # a longer batch becomes several records
_ENTRIES, _HARD_STATE = int(RecordType.ENTRIES), int(RecordType.HARD_STATE)
# The first segment is preallocated with this many zeros. Each segment is up to twice as long as the one
# before.
FIRST_FILL_BYTES = 1 << 20
# Writing a snapshot continues only while the disk has this many times `_slice_bytes` free, since one turn may
# write several slices of the snapshot.
DRAFT_ROOM_SLICES = 8
PAGE_BYTES = 4096
VOTES_BYTES = 64 << 10  # what has_room() keeps for the records that cannot be refused


class WriteAheadLog(BaseStorage):
    """The storage of one node, in a directory of its own. Owned by the replication actor.

    Call load() first, and once. After a StorageFailed only close() works.
    """

    def __init__(
        self,
        directory: Path,
        files: Files,
        identity: Identity,
        *,
        segment_bytes: int = DEFAULT_SEGMENT_BYTES,
        drops_bodies: bool = False,
        check_owner: Callable[[], None] = lambda: None,
    ) -> None:
        """Creates the log object, without reading the directory's data.

        With `drops_bodies`, load() leaves the bodies of older commands on disk for read_entries(), and may
        leave the check of a large snapshot to read_snapshot(). `check_owner` is called at each check of the
        space, and raises DirectoryChanged if the node's data directory was replaced.
        """
        assert 0 < segment_bytes <= MAX_SEGMENT_BYTES, f"segments of {segment_bytes} bytes"
        self._directory = directory
        self._identity = identity
        self._drops_bodies = drops_bodies
        self._segment_bytes = segment_bytes
        self._first_fill_bytes = min(FIRST_FILL_BYTES, segment_bytes)
        self._slice_bytes = min(FILL_SLICE_BYTES, segment_bytes)
        self._check_owner = check_owner
        self._held = _hold_if_there(files, directory)  # the log may have a volume of its own
        files = self._held.files
        self._disk = FailStop(files)
        reserve_bytes = min(RESERVE_BYTES, segment_bytes)
        self._preallocation = Preallocation(
            directory, self._disk, reserve_bytes=reserve_bytes, slice_bytes=self._slice_bytes
        )
        self._writer: SegmentWriter | None = None  # None before load() and after close()
        self._descriptor: Descriptor | None = None  # the open file of the current segment
        self._path = directory
        self._sequence = 0
        # Offsets in this segment:
        self._start = 0  # the segment's end when it was loaded or begun
        self._capacity = 0  # the end of the preallocated zeros
        self._check_room_at = 0  # a record that ends before this fits without a check
        self._fill_at = 0  # once writes reach this, more of the next segment is preallocated
        self._pending: list[bytes] = []  # encoded records from writer.durable to writer.end, not written yet
        self._state = HardState()  # the latest hard state; its term and vote are already in a record
        self._commit_unwritten = False  # the latest commit index is not in a record yet
        self._last_index: Index = 0
        self._base_index: Index = 0  # a snapshot has replaced the entries up to here
        # For each segment, in order: its sequence number, and the index of the first entry written to it.
        self._segments: deque[tuple[int, Index]] = deque()
        self._places = EntryPlaces()
        self._durable_end = DurableEnd(directory, self._disk)
        self._deletion = DeferredDeletion(directory, self._disk)
        self._snapshots = SnapshotDirectory(directory, self._disk, identity.cluster_id, self._deletion)
        self._scrub = Scrub(
            directory,
            files,
            identity,
            snapshot=self._snapshots.newest_path,
            sequences=lambda: range(self._segments[0][0], self._sequence + 1),
            written_bytes=lambda: 0 if self._writer is None else self._writer.durable,
        )

    @classmethod
    def create(cls, directory: Path, files: Files, identity: Identity) -> None:
        """Make an empty log, durably. Can be repeated after a crash. Refuses a directory that has data."""
        disk = FailStop(files)
        disk.call(directory, files.make_directory, directory)
        disk.call(directory.parent, files.fsync_directory, directory.parent)
        sequences = segment_sequences(disk, directory)
        if not sequences:
            discard_drafts(disk, directory)
            begin = partial(SegmentWriter.begin, identity, 1, 1, 0, HardState())
            try:
                _, descriptor, _ = Spare(directory, disk, PAGE_BYTES).name(1, begin, PAGE_BYTES)
            except DiskFull as full:
                raise disk.give_in(full) from full
            disk.close(descriptor)
            return
        disk.call(directory, files.fsync_directory, directory)
        replay = Replay(identity)
        path = directory / segment_name(1)
        if sequences == [1]:
            replay.segment(path, 1, disk.call(path, files.read, path), is_last=True)
        if sequences != [1] or replay.entries or replay.state != HardState():
            raise WrongDirectory(
                directory,
                "log",
                expected="none",
                found=f"{len(sequences)} segments with data",
                remedy=REPLACE_THE_MEMBER,
            )

    def load(self, *, skipped_index: Index = 0) -> Recovered:
        """Return everything that is durable. Repairs an unfinished write, and refuses damage.

        If `skipped_index` is given, the snapshots from that index on are ignored, provided that the log can
        be recovered without them.
        """
        assert self._descriptor is None, "load() comes once, first"
        recovery = Recovery(
            self._directory,
            self._disk,
            self._identity,
            self._snapshots,
            self._durable_end,
            self._preallocation,
        )
        try:
            recovered, reader = recovery.run(drops_bodies=self._drops_bodies, skipped_index=skipped_index)
        finally:
            self._descriptor = recovery.descriptor
        replay, segment_count = recovery.replay, len(recovery.segments)
        self._segments, self._sequence = recovery.segments, reader.header.sequence
        self._places, self._base_index = replay.places, replay.base_index
        self._write_on(reader.writer(), reader.header.filled_bytes)
        if self._capacity - reader.end < self._first_fill_bytes:
            # The segment will be full soon. Preallocate the next one now, so that no turn waits for that.
            self._preallocation.fill(self._first_fill_bytes)
        # The log on disk ends where reading stopped, even if the snapshot mark written below starts a new
        # segment.
        self._state, self._last_index = replay.state, replay.next_index - 1
        self._tend_durable_end()
        self._durable_end.note(self._sequence, reader.end, reader.last_crc, self._last_index)
        snapshot = recovered.snapshot
        if snapshot is not None and not replay.reaches(snapshot):
            self._mark(snapshot.index, snapshot.term, replaces_log=True)
        state = (0 if snapshot is None else snapshot.index, recovered.last_index, segment_count)
        log.info("log recovered snapshot_index=%d last_index=%d segments=%d", *state)
        return recovered

    def append(self, hard_state: HardState | None, batch: EntryBatch | None) -> None:
        """Buffer the hard state, then the entries.

        If only the commit index has changed, it is buffered with the next entries, or at sync().
        """
        self._disk.check()
        if hard_state is not None:
            old = self._state
            if hard_state[:2] != old[:2]:
                assert succeeds(old, hard_state), f"{hard_state} cannot follow {old}"
                self._state = hard_state
                self._add_state()
            elif hard_state != old:
                self._state, self._commit_unwritten = hard_state, True
        if batch is not None and batch.entries:
            assert batch.first_index <= self._last_index + 1, f"{batch} cannot follow {self._last_index}"
            assert batch.entries[-1][0] <= self._state.term, f"{batch} is ahead of term {self._state.term}"
            if self._commit_unwritten:
                self._add_state()
            is_long = batch.size_bytes > MAX_RECORD_BYTES
            for part in batch.in_parts(MAX_RECORD_BYTES) if is_long else (batch,):
                stored = stored_payload(part.encode())
                writer = self._add(_ENTRIES, stored)
                offset = writer.end - record_bytes(len(stored[0]))
                self._places.note(
                    part.first_index, part.last_index, self._sequence, writer.header_crc, offset
                )
                self._last_index = part.last_index

    def sync(self) -> None:
        """Make everything appended durable, with one write and one sync."""
        disk = self._disk
        if not self._pending:
            disk.check()
            # The stored commit index is only a hint, so it is not written if the disk is full.
            if self._commit_unwritten and self._writer and self._has_room_for_a_last_record(self._writer):
                self._add_state()
            if not self._pending:
                return
        writer, descriptor = self._writer, self._descriptor
        assert writer is not None and descriptor is not None, "the log is not open"
        disk.write(self._path, descriptor, b"".join(self._pending), writer.durable)
        disk.call(self._path, disk.files.fdatasync, descriptor)
        self._pending.clear()
        writer.durable = writer.end

    def follow_up(self) -> None:
        """Record how far the log is durable, and preallocate more of the next segment if that is due.

        The next segment is filled with zeros at the rate at which the current one is used, so it is ready in
        time.
        """
        writer = self._flush()  # everything is synced already, so this only records where the log ends
        if writer.end < self._fill_at:
            return
        room = max(1, self._capacity - self._start)
        used = min(writer.end - self._start, room)
        length = min(self._segment_bytes, max(self._first_fill_bytes, 2 * room))
        done = self._preallocation.fill(length * used // room)
        self._fill_at = self._start + done * room // length

    def begin_snapshot(self, index: Index, term: Term, configuration: bytes) -> None:
        self._disk.check()
        with self._discard_draft_if_full():
            self._snapshots.begin(index, term, configuration)

    def append_snapshot(self, data: bytes) -> None:
        with self._discard_draft_if_full():
            self._snapshots.append(data)

    def yield_room(self, is_wanted: bool) -> None:
        self._preallocation.yield_room(is_wanted)
        self._fill_at = 0

    def check_draft_room(self) -> None:
        """Discard the unfinished snapshot and raise DiskFull if it would take the last room of the disk.

        The log has space reserved for it, but other programs may write to this disk. A snapshot that will
        free more room than it takes is allowed to continue.
        """
        if self._preallocation.is_yielding:
            return
        with self._discard_draft_if_full():
            free_bytes = self.free_bytes()
            if free_bytes < DRAFT_ROOM_SLICES * self._slice_bytes:
                raise DiskFull(self._directory / DRAFT_NAME, f"only {free_bytes} bytes are left")

    def commit_snapshot(self, *, replaces_log: bool) -> SnapshotMeta:
        """Sync the log, then the snapshot file, then the snapshot's mark in the log.

        The log comes first because a snapshot must not have a later term than the log.
        """
        self.sync()
        with self._discard_draft_if_full():
            meta = self._snapshots.commit()
        self._mark(meta.index, meta.term, replaces_log=replaces_log)
        return meta

    @contextmanager
    def _discard_draft_if_full(self) -> Iterator[None]:
        """Discard the unfinished snapshot if the disk is full, since the log needs the room more."""
        try:
            yield
        except DiskFull as full:
            self._preallocation.note(full)
            self._snapshots.abandon()
            raise

    def abandon_snapshot(self) -> None:
        self._snapshots.abandon()

    @contextmanager
    def _abandon_if_changed(self) -> Iterator[None]:
        try:
            yield
        except DirectoryChanged:
            self.abandon()  # open files would keep the volume from being unmounted
            raise

    def check_space(self) -> Space:
        with self._abandon_if_changed():
            self._check_owner()
            self._held.check()
        self._tend_durable_end()
        preallocation, segments, newest = self._preallocation, self._segments, self._snapshots.newest
        free_bytes = self.free_bytes()
        wanted_bytes = self._segment_bytes + (0 if newest is None else newest.size_bytes)
        gave_up = preallocation.check(free_bytes)
        free_bytes = max(0, free_bytes - preallocation.owed_bytes())
        is_yielding, spare_bytes = preallocation.is_yielding, preallocation.spare_bytes()
        return Space(free_bytes, wanted_bytes, gave_up, len(segments) - 1, is_yielding, spare_bytes)

    def usage(self) -> Usage | None:
        try:
            usage = self._disk.attempt(self._directory, self._disk.files.usage, self._directory)
        except DiskFull:  # no descriptor is left
            return None
        nameless_bytes = self._deletion.left_bytes()
        return Usage(usage.own_bytes + nameless_bytes, usage.others_bytes - nameless_bytes)

    def free_bytes(self) -> int:
        return self._disk.call(self._directory, self._disk.files.free_bytes, self._directory)

    def has_room(self, size_bytes: int) -> bool:
        assert self._writer is not None, "the log is not open"
        needed_bytes = 2 * size_bytes + VOTES_BYTES  # records are longer than their entries
        if self._writer.end + needed_bytes <= self._capacity or self._preallocation.holds(needed_bytes):
            return True
        free_bytes = self.free_bytes()
        return self._preallocation.has_room(free_bytes - needed_bytes)

    def read_snapshot(self, index: Index, offset: int, size_bytes: int) -> bytes:
        return self._snapshots.read(index, offset, size_bytes)

    def reads_entries(self) -> bool:
        return True

    def read_entries(self, first_index: Index, last_index: Index) -> list[Entry]:
        return self._places.read(self._directory, self._disk.files, first_index, last_index)

    def read_draft(self, offset: int, size_bytes: int) -> bytes | None:
        return self._snapshots.read_draft(offset, size_bytes)

    def end_segment(self) -> Index | None:
        free_bytes = self.free_bytes()
        if not self._preallocation.has_room(free_bytes):
            return None  # a new segment would use up the disk space that is reserved for entries
        self._switch(0)
        # An earlier segment may have begun with entries that a later leader has replaced by fewer.
        return max(first_index for _, first_index in self._segments) - 1

    def damaged_snapshot_index(self) -> Index:
        return self._snapshots.damaged_index

    def find_damage(self) -> bool:
        self._disk.check()
        with self._abandon_if_changed():
            return self._scrub.step()

    def compact(self, index: Index, keep_snapshots: frozenset[Index] = frozenset()) -> bool:
        """Release the segments that have no entry after `index`, oldest first, and the older snapshots.

        Entries up to `index` are committed, so no later record can replace them. Each call does one step,
        with at most one sync: it unlinks a file, or, once all are unlinked, frees some of their space.
        """
        newest, segments = self._snapshots.newest, self._segments
        assert newest is not None and index <= newest.index, f"no snapshot covers {index}"
        if self._deletion.sync_name():
            return True
        if len(segments) > 1 and segments[1][1] <= index + 1:
            sequence, _ = segments.popleft()
            self._places.forget(sequence)
            self._deletion.add(self._directory / segment_name(sequence), self._segment_bytes)
            return True
        if self._snapshots.release(keep_snapshots):
            return True
        self._release_copies()
        return self._deletion.step()

    def starts(self) -> list[Index]:
        """Return the indexes of the snapshots from which this log can be replayed.

        The list includes 0 if the log still has all entries.
        """
        least_index = max(self._base_index, self._segments[0][1] - 1)
        return [index for index in (0, *self._snapshots.indexes()) if index >= least_index]

    def drop_skipped(self) -> None:
        """Delete the snapshots that load() has skipped."""
        self._snapshots.drop_skipped()

    def _release_copies(self) -> None:
        """Delete the copies that recovery saved of unfinished writes, once their segments are gone.

        Otherwise they would fill the disk.
        """
        disk, directory = self._disk, self._directory
        for name in disk.call(directory, disk.files.list_directory, directory):
            if name.endswith(BROKEN_SUFFIX):
                sequence = sequence_of(name.removesuffix(BROKEN_SUFFIX).rpartition(".")[0])
                if sequence is not None and sequence < self._segments[0][0]:
                    disk.call(directory / name, disk.files.unlink, directory / name)

    def _mark(self, index: Index, term: Term, *, replaces_log: bool) -> None:
        self._add(RecordType.SNAPSHOT_MARK, (encode_mark(index, term, replaces_log=replaces_log), 0))
        if replaces_log:
            self._last_index = self._base_index = index
        self._flush()

    def close(self) -> None:
        """Make everything appended durable, and add a last record, which shows that nothing is missing."""
        try:
            if self._writer is not None and not self._disk.failed:
                if self._has_room_for_a_last_record(self._writer):
                    self._add_state()
                self._flush()
        finally:
            descriptor, self._descriptor, self._writer = self._descriptor, None, None
            self._pending.clear()
            if descriptor is not None:
                self._disk.close(descriptor)
            self._durable_end.close()
            self._preallocation.close()
            self._snapshots.close()
            self._deletion.close()
            self._held.release()

    def abandon(self) -> None:
        """Close the files without another write, as after a start that was refused."""
        self._writer = None
        self.close()

    def _has_room_for_a_last_record(self, writer: SegmentWriter) -> bool:
        """Whether the disk has room for an optional hard state record.

        A clean shutdown does not need that record, so it must not fail on a full disk.
        """
        disk, payload = self._disk, encode_hard_state(self._state)
        if writer.end + record_bytes(len(payload)) + SEAL_BYTES <= self._capacity:
            return True
        return self._preallocation.has_room(
            disk.call(self._directory, disk.files.free_bytes, self._directory)
        )

    def _add_state(self) -> None:
        self._add(_HARD_STATE, (encode_hard_state(self._state), 0))  # too short to need byte stuffing
        self._commit_unwritten = False

    def _add(self, record_type: int, stored: tuple[bytes, int]) -> SegmentWriter:
        """Encode one record after the others, in a new segment if this one is full."""
        writer = self._writer
        assert writer is not None, "load() comes before everything else"
        if writer.end + len(stored[0]) > self._check_room_at:
            writer = self._make_room(writer, record_bytes(len(stored[0])))
        self._pending += writer.encode(record_type, stored)
        return writer

    def _make_room(self, writer: SegmentWriter, size_bytes: int) -> SegmentWriter:
        """Make room for a record that may not fit in this segment, or not before the next sync."""
        assert size_bytes <= MAX_UNSYNCED_BYTES, f"a record of {size_bytes} bytes, {MAX_UNSYNCED_BYTES} fit"
        end = writer.end + size_bytes
        if end + SEAL_BYTES > self._capacity:
            return self._switch(size_bytes)
        if end - writer.durable > MAX_UNSYNCED_BYTES:
            self._flush()
        room_end = min(self._capacity - SEAL_BYTES, writer.durable + MAX_UNSYNCED_BYTES)
        self._check_room_at = room_end - record_bytes(0)  # the most that a record adds to its payload
        return writer

    def _flush(self) -> SegmentWriter:
        """Make everything appended durable, record where the log now ends, and return the writer."""
        if self._pending:
            self.sync()
        writer = self._writer
        assert writer is not None, "the log is not open"
        self._durable_end.note(self._sequence, writer.end, writer.last_crc, self._last_index)
        return writer

    def _tend_durable_end(self) -> None:
        try:
            self._durable_end.tend()
        except DiskFull as full:
            self._preallocation.note(full)

    def _switch(self, size_bytes: int) -> SegmentWriter:
        """Begin the next segment, for a record of this size.

        The record must fit in the new segment's preallocated zeros, because recovery cannot notice that a
        file which grew has lost its end. A segment grows only if the disk has no room for more zeros. The old
        segment is synced first, so any bad record in it is damage and not an unfinished write. Its last
        record, the seal, names the new segment, so that the loss of the new segment is noticed.
        """
        self._flush()
        old, descriptor = self._writer, self._descriptor
        assert old is not None and descriptor is not None, "the log is not open"
        self._sequence += 1
        identity, sequence, state = self._identity, self._sequence, self._state
        begin = partial(SegmentWriter.begin, identity, sequence, self._last_index + 1, old.last_crc, state)
        needed_bytes = head_bytes(state) + size_bytes + SEAL_BYTES
        some_bytes = min(self._segment_bytes, 4 * needed_bytes)  # so that large records share a segment
        goal_bytes = max(self._first_fill_bytes, needed_bytes, some_bytes)
        writer, self._descriptor, filled = self._preallocation.name(sequence, begin, goal_bytes, needed_bytes)
        seal_segment(self._disk, self._path, descriptor, old, self._sequence, writer.header_crc)
        self._segments.append((self._sequence, self._last_index + 1))
        self._commit_unwritten = False
        self._write_on(writer, filled)
        return writer

    def _write_on(self, writer: SegmentWriter, capacity: int) -> None:
        self._path = self._directory / segment_name(self._sequence)
        self._writer = writer
        self._start, self._capacity = writer.end, capacity
        self._check_room_at = self._fill_at = 0


def _hold_if_there(files: Files, directory: Path) -> Held:
    try:
        return hold(files, directory)
    except OSError:  # load() meets the error again, and says what it means
        return Held(directory, files, lambda: False, lambda: None)
