"""Reads the newest snapshot and the segments of a running log again, to find damage before a start does.

Only reads, a slice at a time, and from the disk, not from the system's cache. It keeps no file open between
two slices, and a read that fails counts as damage: it does not end the node, which still has all in memory.
"""

import logging
from collections.abc import Callable, Generator, Iterator
from contextlib import closing
from pathlib import Path
from typing import Final

from raft.disk.file_system import FailStop, Files
from raft.disk.record import HEADER_BYTES, RecordType, payload_is_intact, read_header
from raft.disk.segment import (
    SEGMENT_HEADER_BYTES,
    Identity,
    SegmentHeader,
    decode_segment_header,
    segment_name,
)
from raft.disk.snapshot_files import SnapshotReader
from raft.storage import CorruptSnapshot, DirectoryChanged, ForeignSnapshot, StorageFailed, TooManyOpenFiles

log = logging.getLogger("assent.wal")

SLICE_BYTES: Final = 256 << 10  # a longer record is read whole
REST_STEPS: Final = 60  # before each pass; a start has just read everything


class _Damaged(Exception):
    def __init__(self, path: Path, offset: int, reason: str) -> None:
        super().__init__(f"{path} at byte {offset}: {reason}")


class Scrub:
    """Owned by one log. Files come and go between two steps, so each step asks what the log has now."""

    def __init__(
        self,
        directory: Path,
        files: Files,
        identity: Identity,
        *,
        snapshot: Callable[[], Path | None],
        sequences: Callable[[], range],
        written_bytes: Callable[[], int],
    ) -> None:
        """`written_bytes` tells where the records end in the file of the last segment."""
        self._directory = directory
        self._files = files
        self._identity = identity
        self._snapshot = snapshot
        self._sequences = sequences
        self._written_bytes = written_bytes
        self._steps = self._passes()

    def step(self) -> bool:
        """Check one more slice. Return whether it is damaged; then the next pass begins after a rest.

        Raises DirectoryChanged for a file of another node: that is no damage, and must not be replaced.
        """
        try:
            next(self._steps)
        except ForeignSnapshot as error:
            raise self._foreign(error.file) from error
        except (_Damaged, CorruptSnapshot, StorageFailed) as error:
            self._steps = self._passes()
            if isinstance(error, TooManyOpenFiles):
                return False
            reason = str(error).removesuffix(f". {getattr(error, 'remedy', '')}")
            remedy = "check the disk, and let this node run: it replaces the file"
            log.warning("event=damage_found reason=%r remedy=%r", reason, remedy)
            return True
        return False

    def _foreign(self, path: Path) -> DirectoryChanged:
        return DirectoryChanged(self._directory, f"has got {path.name} of another cluster or node")

    def _passes(self) -> Iterator[None]:
        while True:
            yield from [None] * REST_STEPS
            yield from self._check_snapshot()
            for sequence in self._sequences():
                yield from self._check_segment(sequence)

    def _check_snapshot(self) -> Iterator[None]:
        path, number, has_more = self._snapshot(), 0, True
        if path is not None:
            self._forget_cached(path)
        while has_more and path is not None and path == self._snapshot():
            with closing(SnapshotReader(path, FailStop(self._files), self._identity.cluster_id)) as reader:
                has_more = reader.check_again(number)
            number += 1
            yield

    def _check_segment(self, sequence: int) -> Iterator[None]:
        if sequence not in self._sequences():
            return
        path = self._directory / segment_name(sequence)
        self._forget_cached(path)
        header = decode_segment_header(self._read(path, 0, SEGMENT_HEADER_BYTES))
        if not isinstance(header, str) and header.identity != self._identity:
            raise self._foreign(path)
        if isinstance(header, str) or header.sequence != sequence:
            raise _Damaged(path, 0, header if isinstance(header, str) else "it is another segment")
        at, is_sealed = yield from self._check_records(path, header)
        while sequence in self._sequences():
            if not is_sealed:
                if sequence != self._sequences()[-1]:
                    return  # the next pass finds the new records
                at = max(at, self._written_bytes())
            data = self._read(path, at, SLICE_BYTES)
            if data != bytes(len(data)):
                raise _Damaged(path, at, "something stands behind the last record")
            at += len(data)
            if len(data) < SLICE_BYTES and at < header.filled_bytes:
                raise _Damaged(path, at, f"the file had {header.filled_bytes} bytes when it was begun")
            yield
            if len(data) < SLICE_BYTES:
                return

    def _check_records(self, path: Path, segment: SegmentHeader) -> Generator[None, None, tuple[int, bool]]:
        """Return where the records end, and whether the last one is the seal."""
        at, last_crc, sequence = SEGMENT_HEADER_BYTES, segment.crc, segment.sequence
        while sequence in self._sequences():
            end = self._written_bytes() if sequence == self._sequences()[-1] else None
            start, data = at, self._read(path, at, SLICE_BYTES)
            while at - start + HEADER_BYTES <= SLICE_BYTES:
                if at == end:
                    return at, False
                header = read_header(data, at - start, segment.crc)
                if header is None or (header.offset, header.previous_crc) != (at, last_crc):
                    raise _Damaged(path, at, "a record is missing, or its header is damaged")
                if header.end - start > SLICE_BYTES:
                    if at > start:
                        break
                    data = self._read(path, at, header.end - at)
                if not payload_is_intact(data, at - start, header):
                    raise _Damaged(path, at, "the checksum of a record is wrong")
                at, last_crc = header.end, header.header_crc
                if header.record_type == RecordType.SEAL:
                    return at, True
            yield
        return at, False

    def _forget_cached(self, path: Path) -> None:
        """Linux caches files in units of up to megabytes, and keeps each that a slice covers only in part."""
        disk = FailStop(self._files)
        descriptor = disk.call(path, self._files.open, path)
        try:
            disk.call(path, self._files.forget_cached, descriptor)
        finally:
            disk.close(descriptor)

    def _read(self, path: Path, offset: int, length_bytes: int) -> bytes:
        disk = FailStop(self._files)
        descriptor = disk.call(path, self._files.open, path)
        try:
            return disk.read_anew(path, descriptor, length_bytes, offset)
        finally:
            disk.close(descriptor)
