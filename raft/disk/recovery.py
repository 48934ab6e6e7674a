"""Recovery at a start: reads the log back, checks it, and repairs what a crash left unfinished.

A refusal comes first, and changes nothing on the disk. Everything that was read is durable afterwards.
"""

import logging
from collections import deque
from pathlib import Path

from raft.core.entries import Index, Recovered
from raft.disk.durable_end import DurableEnd
from raft.disk.file_system import Descriptor, FailStop, names_in
from raft.disk.log_rebuild import Replay
from raft.disk.preallocation import RESERVE_DRAFT_NAME, SPARE_NAME, Preallocation
from raft.disk.segment import Ending, Identity, SegmentReader, SegmentWriter, segment_name, sequence_of
from raft.disk.snapshot_files import DRAFT_NAME, SnapshotDirectory
from raft.storage import CorruptLog, CorruptSnapshot, DiskFull, StorageFailed

log = logging.getLogger("assent.wal")

BROKEN_SUFFIX = ".broken"


class Recovery:
    """Reads a log at a start, and repairs it. Owned by one load() of the log."""

    def __init__(
        self,
        directory: Path,
        disk: FailStop,
        identity: Identity,
        snapshots: SnapshotDirectory,
        durable_end: DurableEnd,
        preallocation: Preallocation,
    ) -> None:
        self._directory = directory
        self._disk = disk
        self._snapshots = snapshots
        self._durable_end = durable_end
        self._preallocation = preallocation
        self.replay = Replay(identity)
        # Of each segment, in order: its sequence, and the index of the first entry written to it.
        self.segments: deque[tuple[int, Index]] = deque()
        self.descriptor: Descriptor | None = None  # of the last segment; the log closes it

    def run(self, *, drops_bodies: bool = False, skipped_index: Index = 0) -> tuple[Recovered, SegmentReader]:
        """Return what is durable, and the reader of the last segment. Raises CorruptLog, CorruptSnapshot."""
        sequences = segment_sequences(self._disk, self._directory)
        if not sequences:
            raise CorruptLog(self._directory, 0, 1, "the log was begun once, and no segment of it is there")
        path, reader, ending = self._read_segments(sequences, drops_bodies)
        self._durable_end.check(path, reader, self.replay.next_index)
        if skipped_index:
            self._snapshots.skip_from(skipped_index, self.replay.base_index)
        damaged = self._snapshots.load(lambda meta: drops_bodies and self.replay.needs(meta))
        recovered = self._joined(damaged)
        discard_drafts(self._disk, self._directory)  # from here on nothing is refused
        if ending is Ending.TORN:
            self._cut(path, reader)
        if self.replay.last_switch is not None:
            self._finish_switch(*self.replay.last_switch, reader)
        self._preallocation.load()
        self._sync(path)
        return recovered, reader

    def _read_segments(self, sequences: list[int], drops_bodies: bool) -> tuple[Path, SegmentReader, Ending]:
        """Replay all segments. Return the last one's file, reader and ending."""
        files, disk, replay = self._disk.files, self._disk, self.replay
        for sequence, found in enumerate(sequences, sequences[0]):
            path = self._directory / segment_name(sequence)
            if found != sequence:
                raise CorruptLog(path, 0, replay.next_index, "this segment is missing")
            is_last = sequence == sequences[-1]
            if is_last:
                # After a failed sync, the system's cache may show bytes that never reached the disk: forget
                # them. What a killed process left unwritten stays in the cache, and _sync() makes it durable.
                self.descriptor = disk.call(path, files.open, path)
                disk.call(path, files.forget_cached, self.descriptor)
            data = disk.call(path, files.read, path)
            reader, ending = replay.segment(path, sequence, data, is_last=is_last, drops_bodies=drops_bodies)
            if not is_last:  # only one segment is in memory at a time
                del data
                reader.release()
            self.segments.append((sequence, reader.header.first_index))
        return path, reader, ending

    def _joined(self, damaged: list[CorruptSnapshot | StorageFailed]) -> Recovered:
        """Join the log to the newest intact snapshot, if the log has everything that follows it."""
        recovered = self.replay.joined(self._snapshots.newest)
        if isinstance(recovered, Recovered):
            for error in damaged:
                remedy = "nothing is lost, and a new snapshot will replace it. Check the disk"
                reason = str(error).removesuffix(f". {error.remedy}")
                log.warning("event=damaged_snapshot reason=%r remedy=%r", reason, remedy)
            return recovered
        if damaged:
            for error in damaged[1:]:
                log.error("%s", error)
            raise self._disk.accept(damaged[0])
        path = self._directory / segment_name(self.segments[0][0])
        snapshot = self._snapshots.newest
        raise CorruptLog(path, 0, 1 if snapshot is None else snapshot.index + 1, recovered)

    def _cut(self, path: Path, reader: SegmentReader) -> None:
        """Replace an unfinished write at the end of the log with zeros, and keep a copy.

        The write was never acknowledged as durable. The file keeps its length, since its header vouches for
        that. If the power fails now, the next start finds an unfinished write again.
        """
        disk, descriptor = self._disk, self.descriptor
        assert descriptor is not None, "the log is not open"
        rest = reader.rest()
        copy = self._directory / f"{path.name}.{reader.end}{BROKEN_SUFFIX}"
        if copy.name in disk.call(self._directory, disk.files.list_directory, self._directory):
            disk.call(copy, disk.files.unlink, copy)
        kept = self._keep_copy(copy, rest)
        try:
            disk.attempt_write(path, descriptor, bytes(len(rest)), reader.end)
        except DiskFull as full:
            raise disk.give_in(full) from full
        log.warning(
            "unfinished write cut off file=%s offset=%d bytes=%d next_index=%d copy=%s",
            path,
            reader.end,
            len(rest),
            self.replay.next_index,
            copy.name if kept else "none",
        )

    def _keep_copy(self, path: Path, content: bytes) -> bool:
        """Keep what is cut off in a file, for an operator. A full disk does not stop the start."""
        disk = self._disk
        descriptor = None
        try:
            descriptor = disk.attempt(path, disk.files.create, path)
            disk.attempt_write(path, descriptor, content, 0)
            disk.attempt(path, disk.files.fdatasync, descriptor)
        except DiskFull as full:
            self._preallocation.note(full)
            if descriptor is not None:
                disk.close(descriptor)
                disk.call(path, disk.files.unlink, path)
            return False
        disk.close(descriptor)
        return True

    def _finish_switch(self, path: Path, before: SegmentReader, last: SegmentReader) -> None:
        """Seal the last segment but one, even if it has its seal: that seal may not be durable yet."""
        descriptor = self._disk.call(path, self._disk.files.open, path)
        seal_segment(self._disk, path, descriptor, before.writer(), last.header.sequence, last.header.crc)

    def _sync(self, path: Path) -> None:
        """Make durable what was read: a killed process may have left it in the cache."""
        disk, descriptor = self._disk, self.descriptor
        assert descriptor is not None, "the log is not open"
        disk.call(path, disk.files.fdatasync, descriptor)
        disk.call(self._directory, disk.files.fsync_directory, self._directory)


def seal_segment(
    disk: FailStop, path: Path, descriptor: Descriptor, writer: SegmentWriter, sequence: int, header_crc: int
) -> None:
    """End a segment durably, and close its file. `sequence` and `header_crc` are those of the next one."""
    at = writer.end
    disk.write(path, descriptor, writer.seal(sequence, header_crc), at)
    disk.call(path, disk.files.fdatasync, descriptor)
    disk.close(descriptor)


def segment_sequences(disk: FailStop, directory: Path) -> list[int]:
    """Return the sequences of all segments in the directory, in order."""
    names = names_in(disk, directory)
    return sorted(sequence for name in names if (sequence := sequence_of(name)) is not None)


def discard_drafts(disk: FailStop, directory: Path) -> None:
    """Delete unfinished files that the last process left."""
    names = names_in(disk, directory)
    for draft in (SPARE_NAME, RESERVE_DRAFT_NAME, DRAFT_NAME):
        if draft in names:
            disk.call(directory / draft, disk.files.unlink, directory / draft)
