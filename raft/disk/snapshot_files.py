"""Snapshot files: written, read and checked.

A file gets its name only when all of it is durable, so an incomplete file with a name is damaged.

    bytes  field
        8  "ASSENT", 0x1A, "S"
        4  format version, 1
        4  length of each chunk but the last, 262 144
     8, 8  index and term of the last entry that the snapshot stands for
        8  length of the content
        4  CRC-32 of the content
     4, 4  lengths of cluster id and configuration
           cluster id in UTF-8, then the configuration in force at that entry
        4  CRC-32 of everything before
           chunks: length (4), checksum (4), and up to 262 144 bytes of content

The checksum of a chunk is the CRC-32 of its bytes, seeded by the CRC-32 of index (8), term (8), number of the
chunk from 0 (8) and length (4). So an intact chunk in a wrong place counts as damage. Nothing follows the
last chunk.
"""

import logging
import struct
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from typing import NamedTuple

from raft.core.crc import crc32, crc32_behind
from raft.core.entries import LIMIT, MAX_CONFIGURATION_BYTES, Index, SnapshotMeta, Term
from raft.disk.deferred_deletion import DeferredDeletion
from raft.disk.file_system import CACHED_BYTES, Descriptor, FailStop, Files
from raft.storage import (
    A_LATER_VERSION,
    READ_WITH_A_LATER_VERSION,
    REPLACE_THE_MEMBER,
    TAKE_ANOTHER_COPY,
    CorruptSnapshot,
    ForeignSnapshot,
    StorageError,
    StorageFailed,
    UnknownFormat,
)

log = logging.getLogger("assent.snapshot")

FORMAT_VERSION = 1
CHUNK_BYTES = 256 << 10  # of every chunk but the last; about 0.2 ms of a turn
DRAFT_NAME = "snapshot.tmp"
SYNC_CHUNKS = 32  # a disk may be slower than the writer, and no sync is to wait for more than these

_MAGIC = b"ASSENT\x1aS"
# magic, version, chunk bytes, index, term, size, checksum, lengths of cluster id and configuration
_FIXED = struct.Struct("<8sIIQQQIII")
_CRC = struct.Struct("<I")
_CHUNK = struct.Struct("<II")  # length, checksum
_PLACE = struct.Struct("<QQQI")  # index, term, number, length: the seed of a chunk's checksum
_PREFIX = "snapshot-"
_BLOCK_BYTES, _DIGEST_BYTES = 512, 32

_Buffer = bytes | bytearray | memoryview


class SnapshotHeader(NamedTuple):
    """The header of a snapshot file."""

    cluster_id: str
    chunk_bytes: int
    meta: SnapshotMeta
    version: int = FORMAT_VERSION  # as read; the rest of a file with another version cannot be read

    def encode(self) -> bytes:
        meta, cluster_id = self.meta, self.cluster_id.encode()
        fixed = _FIXED.pack(
            _MAGIC,
            FORMAT_VERSION,
            self.chunk_bytes,
            meta.index,
            meta.term,
            meta.size_bytes,
            meta.checksum,
            len(cluster_id),
            len(meta.configuration),
        )
        block = fixed + cluster_id + meta.configuration
        return block + _CRC.pack(crc32(block))


def snapshot_name(index: Index, term: Term) -> str:
    return f"{_PREFIX}{index:020d}-{term:020d}"


def place_of(name: str) -> tuple[Index, Term] | None:
    """Return index and term from a snapshot's file name, None for any other file."""
    index, dash, term = name.removeprefix(_PREFIX).partition("-")
    if not (dash and index.isdecimal() and term.isdecimal()):
        return None
    place = int(index), int(term)
    return place if snapshot_name(*place) == name else None


class SnapshotWriter:
    """Writes one snapshot file, slice by slice. Owned by the log, until commit() or abandon().

    The header comes first in the file, but is written last, because it has size and checksum.
    """

    __slots__ = (
        "_buffer",
        "_chunks",
        "_configuration",
        "_descriptor",
        "_directory",
        "_disk",
        "_end",
        "_header",
        "_path",
        "checksum",
        "index",
        "size_bytes",
        "term",
    )

    def __init__(
        self,
        directory: Path,
        disk: FailStop,
        cluster_id: str,
        index: Index,
        term: Term,
        configuration: bytes,
        chunk_bytes: int,
    ) -> None:
        assert index >= 1 and term >= 1, f"a snapshot at index {index} of term {term}"
        assert len(configuration) <= MAX_CONFIGURATION_BYTES, f"{len(configuration)} bytes of configuration"
        self.index = index
        self.term = term
        self.size_bytes = 0  # of the content so far
        self.checksum = 0  # CRC-32 of the chunks that are written
        self._header = SnapshotHeader(cluster_id, chunk_bytes, SnapshotMeta(index, term, configuration, 0, 0))
        self._disk = disk
        self._directory = directory
        self._path = directory / DRAFT_NAME
        self._buffer = bytearray()  # shorter than a chunk
        self._chunks = 0  # written
        self._end = len(self._header.encode())  # of what is written
        self._descriptor: Descriptor = disk.attempt(self._path, disk.files.create, self._path)

    def append(self, data: bytes) -> None:
        """Add the next bytes. Whole chunks are written, and now and then synced."""
        chunk_bytes = self._header.chunk_bytes
        self.size_bytes += len(data)
        rest = memoryview(data)
        while len(self._buffer) + len(rest) >= chunk_bytes:
            taken, rest = rest[: chunk_bytes - len(self._buffer)], rest[chunk_bytes - len(self._buffer) :]
            self._write_chunk(self._buffer + taken if self._buffer else taken)
            self._buffer.clear()
        self._buffer += rest

    def read(self, offset: int, size_bytes: int) -> bytes | None:
        """Return this part of the content if it is one chunk that is written and intact, otherwise None."""
        disk, chunk_bytes = self._disk, self._header.chunk_bytes
        number, rest = divmod(offset, chunk_bytes)
        if rest or size_bytes != chunk_bytes or number >= self._chunks:
            return None
        stored_bytes = _CHUNK.size + chunk_bytes
        at = self._end - (self._chunks - number) * stored_bytes
        block = disk.call(self._path, disk.files.pread, self._descriptor, stored_bytes, at)
        data = block[_CHUNK.size :]
        is_intact = block.startswith(_CHUNK.pack(chunk_bytes, chunk_crc(self._header.meta, number, data)))
        return data if is_intact else None

    def commit(self) -> SnapshotMeta:
        """Make the file durable under its name."""
        disk, path = self._disk, self._path
        if self._buffer:
            self._write_chunk(self._buffer)
            self._buffer.clear()
        meta = self._header.meta._replace(size_bytes=self.size_bytes, checksum=self.checksum)
        disk.attempt_write(path, self._descriptor, self._header._replace(meta=meta).encode(), 0)
        disk.attempt(path, disk.files.fdatasync, self._descriptor)
        target = self._directory / snapshot_name(self.index, self.term)
        disk.attempt(path, disk.files.rename, path, target)
        disk.call(self._directory, disk.files.fsync_directory, self._directory)
        disk.close(self._descriptor)
        log.info("snapshot index=%d term=%d bytes=%d", self.index, self.term, self.size_bytes)
        return meta

    def abandon(self) -> None:
        """Delete the unfinished file. Works after the disk has failed, too, but leaves the file then."""
        self._disk.close(self._descriptor)
        if not self._disk.failed:
            self._disk.call(self._path, self._disk.files.unlink, self._path)

    def _write_chunk(self, data: _Buffer) -> None:
        disk, meta, number = self._disk, self._header.meta, self._chunks
        chunk = encode_chunk(meta, number, data)
        self.checksum = checksum_with_chunk(self.checksum, meta, number, chunk)
        disk.attempt_write(self._path, self._descriptor, chunk, self._end)
        length = len(chunk)
        disk.write_behind(self._path, self._descriptor, self._end, self._end + length)
        self._chunks += 1
        self._end += length
        if self._chunks % SYNC_CHUNKS == 0:
            disk.attempt(self._path, disk.files.fdatasync, self._descriptor)
        disk.drop_behind(self._path, self._descriptor, self._end - length, self._end)


def chunk_crc(meta: SnapshotMeta, number: int, data: _Buffer) -> int:
    """Return the checksum of a chunk. It depends on snapshot and number, so a misplaced chunk is found."""
    return crc32(data, _place_crc(meta, number, len(data)))


def encode_chunk(meta: SnapshotMeta, number: int, data: _Buffer) -> bytes:
    """Return the chunk as the file has it."""
    return _CHUNK.pack(len(data), chunk_crc(meta, number, data)) + data


def checksum_with_chunk(before: int, meta: SnapshotMeta, number: int, chunk: bytes) -> int:
    """Return the CRC-32 of the content up to the end of an encoded chunk, without another pass over it."""
    size_bytes, crc = _CHUNK.unpack_from(chunk)
    return crc32_behind(before ^ _place_crc(meta, number, size_bytes), crc, size_bytes)


def _place_crc(meta: SnapshotMeta, number: int, length_bytes: int) -> int:
    return crc32(_PLACE.pack(meta.index, meta.term, number, length_bytes))


class SnapshotReader:
    """Reads any part of one snapshot file, and checks every chunk. Owned by the log."""

    __slots__ = (
        "_chunk_bytes",
        "_data_start",
        "_descriptor",
        "_disk",
        "_index",
        "_is_backup",
        "_path",
        "_remedy",
        "header",
        "meta",
    )

    def __init__(self, path: Path, disk: FailStop, cluster_id: str | None) -> None:
        """Without a `cluster_id`, the file may be of any cluster and have any name, as a backup does."""
        self._path = path
        self._disk = disk
        self._is_backup = cluster_id is None
        self._remedy = TAKE_ANOTHER_COPY if self._is_backup else REPLACE_THE_MEMBER
        self._index = (place_of(path.name) or (0, 0))[0]  # the last log index, by its name; 0 if unknown
        self._descriptor: Descriptor = disk.call(path, disk.files.open, path)
        try:
            header = self._read_header(cluster_id)
        except BaseException:
            self.close()
            raise
        self.header = header
        self.meta = header.meta
        self._index = header.meta.index
        self._chunk_bytes = header.chunk_bytes

    def close(self) -> None:
        self._disk.close(self._descriptor)

    def read(self, offset: int, size_bytes: int) -> bytes:
        """Return part of the content; less than `size_bytes` only at its end. Raises CorruptSnapshot."""
        chunk_bytes = self._chunk_bytes
        stop = min(offset + size_bytes, self.meta.size_bytes)
        first = offset // chunk_bytes
        parts = [self._read_chunk(number) for number in range(first, -(-stop // chunk_bytes))]
        data = parts[0] if len(parts) == 1 else b"".join(parts)
        start = offset - first * chunk_bytes
        self._disk.drop_behind(self._path, self._descriptor, offset, stop)
        return data if not start and len(data) == stop - offset else data[start : stop - first * chunk_bytes]

    def verify(self, *, is_read_next: bool = True) -> None:
        """Read the whole file. Raises CorruptSnapshot if any byte is wrong."""
        checksum, end = 0, self._data_start
        for number in range(-(-self.meta.size_bytes // self._chunk_bytes)):
            data = self._read_chunk(number)
            checksum = crc32(data, checksum)
            start, end = end, end + _CHUNK.size + len(data)
            if not is_read_next:
                self._disk.drop_behind(self._path, self._descriptor, start, end)
        if checksum != self.meta.checksum:
            raise self._corrupt("the checksum of the whole is wrong", self._data_start)
        self._check_end(end)

    def check_again(self, number: int) -> bool:
        """Check a chunk as the disk has it now. Return whether another follows. Raises CorruptSnapshot."""
        stored_bytes = _CHUNK.size + self._chunk_bytes
        chunks = -(-self.meta.size_bytes // self._chunk_bytes)
        start = self._data_start + number * stored_bytes
        self._disk.read_anew(self._path, self._descriptor, stored_bytes, start)
        if number < chunks:
            self._read_chunk(number)
        if number + 1 < chunks:
            return True
        self._check_end(self._data_start + chunks * _CHUNK.size + self.meta.size_bytes)
        return False

    def _check_end(self, end: int) -> None:
        behind = self._pread(_BLOCK_BYTES + _DIGEST_BYTES, end)
        if behind and not (self._is_backup and _is_seal(behind, end)):
            raise self._corrupt("something stands behind its end", end)

    def _read_chunk(self, number: int) -> bytes:
        meta, chunk_bytes = self.meta, self._chunk_bytes
        at = self._data_start + number * (_CHUNK.size + chunk_bytes)
        due = min(chunk_bytes, meta.size_bytes - number * chunk_bytes)
        block = self._pread(_CHUNK.size + due, at)
        if len(block) == _CHUNK.size + due:
            length, crc = _CHUNK.unpack_from(block)
            data = block[_CHUNK.size :]
            if length == due and crc == chunk_crc(meta, number, data):
                return data
        raise self._corrupt(f"chunk {number} is damaged", at)

    def _read_header(self, cluster_id: str | None) -> SnapshotHeader:
        header = decode_header(self._pread(_FIXED.size, 0), self._pread)
        if isinstance(header, str):
            raise self._corrupt(header)
        if header.version != FORMAT_VERSION:
            remedy = READ_WITH_A_LATER_VERSION if cluster_id is None else A_LATER_VERSION
            raise UnknownFormat(self._path, header.version, FORMAT_VERSION, remedy)
        if cluster_id is not None:
            if header.cluster_id != cluster_id:
                reason = f"it is of cluster {header.cluster_id}, not {cluster_id}"
                raise ForeignSnapshot(self._path, reason, index=self._index)
            if snapshot_name(header.meta.index, header.meta.term) != self._path.name:
                raise self._corrupt(f"it holds {header.meta.index} of term {header.meta.term}")
        self._data_start = len(header.encode())
        return header

    def _corrupt(self, reason: str, offset: int = 0) -> CorruptSnapshot:
        return CorruptSnapshot(self._path, reason, offset=offset, index=self._index, remedy=self._remedy)

    def _pread(self, length_bytes: int, offset: int) -> bytes:
        return self._disk.call(self._path, self._disk.files.pread, self._descriptor, length_bytes, offset)


def is_foreign(path: Path, files: Files, cluster_id: str) -> bool:
    """Whether the file has the intact header of another cluster's snapshot."""
    try:
        SnapshotReader(path, FailStop(files), cluster_id).close()
    except StorageError as error:
        return isinstance(error, ForeignSnapshot)
    return False


def _is_seal(behind: bytes, end: int) -> bool:
    """True for the trailer of a backup saved by an etcd client: zeros up to a whole block, and a SHA-256. The
    file's own checksums are more precise, so the SHA-256 is not checked."""
    zeros = -end % _BLOCK_BYTES
    return len(behind) == zeros + _DIGEST_BYTES and not any(behind[:zeros])


def header_in(head: bytes) -> SnapshotHeader | None:
    """Return the header in the first bytes of a file, if it is whole and of this version."""
    header = decode_header(head[: _FIXED.size], lambda length, offset: head[offset : offset + length])
    return None if isinstance(header, str) or header.version != FORMAT_VERSION else header


def decode_header(fixed: bytes, pread: Callable[[int, int], bytes]) -> SnapshotHeader | str:
    """Return the header that begins with these bytes, or the reason why there is none."""
    if len(fixed) < _FIXED.size:
        return f"the file has only {len(fixed)} bytes"
    magic, version, chunk_bytes, index, term, size_bytes, checksum, *lengths = _FIXED.unpack(fixed)
    if magic != _MAGIC:
        return "it does not begin as a snapshot does"
    if max(lengths) > MAX_CONFIGURATION_BYTES:
        return f"the header claims {max(lengths)} bytes of names"
    rest = pread(sum(lengths) + _CRC.size, _FIXED.size)
    names, crc = rest[: sum(lengths)], rest[sum(lengths) :]
    if len(crc) != _CRC.size or crc32(fixed + names) != _CRC.unpack(crc)[0]:
        return "the checksum of the header is wrong"
    if not (1 <= index < LIMIT and 1 <= term < LIMIT and chunk_bytes):
        return f"index {index}, term {term} or chunks of {chunk_bytes} bytes are out of range"
    cluster_id = names[: lengths[0]].decode(errors="replace")
    meta = SnapshotMeta(index, term, names[lengths[0] :], size_bytes, checksum)
    return SnapshotHeader(cluster_id, chunk_bytes, meta, version)


class SnapshotDirectory:
    """All snapshot files of a log. Owned by one log, in whose directory they are."""

    __slots__ = (
        "_cluster_id",
        "_deletion",
        "_directory",
        "_disk",
        "_readers",
        "_skipped",
        "_writer",
        "damaged_index",
        "newest",
    )

    def __init__(
        self, directory: Path, disk: FailStop, cluster_id: str, deletion: DeferredDeletion | None = None
    ) -> None:
        self._directory = directory
        self._disk = disk
        self._cluster_id = cluster_id
        self._deletion = deletion if deletion is not None else DeferredDeletion(directory, disk)
        self._readers: dict[Index, SnapshotReader] = {}  # every snapshot that may be read, by index
        self._writer: SnapshotWriter | None = None
        self._skipped: set[str] = set()  # the names of files that load() passes over
        self.newest: SnapshotMeta | None = None  # of those in _readers
        self.damaged_index: Index = 0  # of the newest file that load() left out

    def load(
        self, is_indispensable: Callable[[SnapshotMeta], bool] = lambda meta: False
    ) -> list[CorruptSnapshot | StorageFailed]:
        """Find the newest intact snapshot. Return what is wrong with the newer files.

        An older snapshot can replace an unreadable one, so a failed read must not be final. Each file is
        therefore checked with a FailStop of its own.

        `is_indispensable` is for a caller that reads the snapshot next, and ends if it is damaged. Reading
        checks each chunk, so a large snapshot that nothing could replace is not read twice.
        """
        damaged: list[CorruptSnapshot | StorageFailed] = []
        names = [name for name in self._names() if name not in self._skipped]
        for name in names[::-1]:
            path = self._directory / name
            try:
                with closing(SnapshotReader(path, FailStop(self._disk.files), self._cluster_id)) as reader:
                    is_large = reader.meta.size_bytes > CACHED_BYTES
                    if not (is_large and len(names) == 1 and is_indispensable(reader.meta)):
                        reader.verify()
            except (CorruptSnapshot, StorageFailed) as error:
                damaged.append(error)
                if not isinstance(error, ForeignSnapshot):
                    self.damaged_index = max(self.damaged_index, (place_of(name) or (0,))[0])
                continue
            self.newest = reader.meta
            self._readers[reader.meta.index] = SnapshotReader(path, self._disk, self._cluster_id)
            break
        return damaged

    def newest_path(self) -> Path | None:
        newest = self.newest
        return None if newest is None else self._directory / snapshot_name(newest.index, newest.term)

    def begin(self, index: Index, term: Term, configuration: bytes) -> None:
        """Begin a new snapshot, and discard an unfinished one."""
        self.abandon()
        self._writer = SnapshotWriter(
            self._directory, self._disk, self._cluster_id, index, term, configuration, CHUNK_BYTES
        )

    def append(self, data: bytes) -> None:
        assert self._writer is not None, "no snapshot was begun"
        self._writer.append(data)

    def commit(self) -> SnapshotMeta:
        writer = self._writer
        assert writer is not None, "no snapshot was begun"
        meta = writer.commit()
        self._writer = None
        self._skipped.discard(snapshot_name(meta.index, meta.term))
        old = self._readers.pop(meta.index, None)
        if old is not None:
            old.close()
        path = self._directory / snapshot_name(meta.index, meta.term)
        self._readers[meta.index] = SnapshotReader(path, self._disk, self._cluster_id)
        self.newest = meta
        return meta

    def abandon(self) -> None:
        writer, self._writer = self._writer, None
        if writer is not None:
            writer.abandon()

    def read(self, index: Index, offset: int, size_bytes: int) -> bytes:
        """A part of the snapshot at `index`, which must not have been released."""
        return self._readers[index].read(offset, size_bytes)

    def read_draft(self, offset: int, size_bytes: int) -> bytes | None:
        return None if self._writer is None else self._writer.read(offset, size_bytes)

    def release(self, keep: frozenset[Index]) -> bool:
        """Remove the oldest snapshot that is older than the newest and not in `keep`. False if none is."""
        newest = self.newest
        if newest is None:
            return False
        for name in self._names():
            place = place_of(name)
            assert place is not None, f"{name} is no snapshot"
            if place[0] >= newest.index or place[0] in keep:
                continue
            reader = self._readers.pop(place[0], None)
            if reader is not None:
                reader.close()
            elif is_foreign(self._directory / name, self._disk.files, self._cluster_id):
                continue
            size_bytes = (newest if reader is None else reader.meta).size_bytes
            self._deletion.add(self._directory / name, size_bytes)
            return True
        return False

    def indexes(self) -> list[Index]:
        """Those of all snapshot files, oldest first."""
        return [place[0] for place in map(place_of, self._names()) if place is not None]

    def skip_from(self, index: Index, base_index: Index) -> None:
        """Let load() pass over the snapshots from `index` on, if a log from `base_index` on needs none."""
        indexes = self.indexes()
        if any(base_index <= each < index for each in (0, *indexes)):
            self._skipped = {name for name, each in zip(self._names(), indexes) if each >= index}

    def drop_skipped(self) -> None:
        disk, directory = self._disk, self._directory
        for name in self._skipped.intersection(self._names()):
            disk.call(directory / name, disk.files.unlink, directory / name)
        disk.call(directory, disk.files.fsync_directory, directory)
        self._skipped = set()

    def close(self) -> None:
        self.abandon()
        for reader in self._readers.values():
            reader.close()
        self._readers.clear()

    def _names(self) -> list[str]:
        """The names of all snapshot files, oldest first."""
        names = self._disk.call(self._directory, self._disk.files.list_directory, self._directory)
        return sorted(name for name in names if place_of(name) is not None)
