"""`assent snapshot salvage`: writes what is intact in a damaged data directory to a backup file.

A new cluster can begin with that file. Nothing in the directory is changed.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Final, NamedTuple

from kvstore.backup.backup_file import BackupFile
from kvstore.backup.restorable_check import UnusableSnapshot, measured, why_unusable
from kvstore.state_machine.state_machine import StoreMachine
from kvstore.watch.watch_plane import WatchPlane
from raft.core.entries import SnapshotMeta
from raft.disk.damaged_log_reader import IntactParts, find_intact_parts
from raft.disk.inspection import Inspection, ReadOnlyFiles
from raft.disk.snapshot_files import CHUNK_BYTES, SnapshotHeader, encode_chunk
from raft.state_machine import restore_all
from raft.storage import CorruptLog, CorruptSnapshot, StorageError, StorageFailed, WrongDirectory

ENTRIES_AT_ONCE: Final = 1000


class Salvaged(NamedTuple):
    """What was saved, and what is damaged."""

    cluster_id: str
    node: str  # empty if unknown
    fenced: str | None  # why the node was fenced, and what may be wrong because of that
    log_index: int
    term: int
    revision: int
    keys: int
    damages: list[str]  # empty if a start would succeed


def salvage(directory: Path, file: Path, *, overwrite: bool = False) -> Salvaged:
    """Write everything intact in a data directory, or in a log, to `file`. Its node must not run.

    If `fenced` is set in the result, prefer the directory of another member. Takes as much memory as the
    node. Raises BackupRefused, DirectoryInUse, and UnknownFormat for files of another version. If nothing is
    intact, raises the error found in the log.
    """
    with closing(Inspection(directory, makes_do=True)) as inspection:
        cluster_id, node = inspection.identity.cluster_id, inspection.identity.node_id
        mark = inspection.fence()
        remains = find_intact_parts(
            inspection, lambda found: why_unusable(found.file, ReadOnlyFiles(), cluster_id)
        )
        machine = _rebuilt(remains)
        term, index = remains.end
        _write(file, SnapshotMeta(index, term, remains.configuration, 0, 0), cluster_id, machine, overwrite)
    status = machine.status()
    revision, keys = status["revision"], status["keys"]
    assert isinstance(revision, int) and isinstance(keys, int)
    fenced = None if mark is None else mark.warning()
    damages = [_place(damage) for damage in remains.damages]
    return Salvaged(cluster_id, node, fenced, index, term, revision, keys, damages)


def _place(damage: StorageError) -> str:
    """Return the location and cause of the damage. Omit the remedy, which assumes other members are left."""
    if isinstance(damage, UnusableSnapshot):
        return f"{damage.file}, log index {damage.index}: the store cannot restore it: {damage.reason}"
    if isinstance(damage, CorruptLog | CorruptSnapshot):
        return f"{damage.file} at byte {damage.offset}, log index {damage.index}: {damage.reason}"
    remedy = damage.remedy if isinstance(damage, StorageFailed | WrongDirectory) else ""
    return str(damage).removesuffix(f". {remedy}")


def _rebuilt(remains: IntactParts) -> StoreMachine:
    machine = StoreMachine(WatchPlane(1))
    if remains.snapshot is not None:
        restore_all(machine, remains.content())
    for first_index, bodies in remains.commands(ENTRIES_AT_ONCE):
        machine.apply(first_index, bodies)
    return machine


def _write(file: Path, meta: SnapshotMeta, cluster_id: str, machine: StoreMachine, overwrite: bool) -> None:
    """Write the state. It is encoded twice, because the header has the size and the checksum."""
    meta = measured(meta, machine)
    backup = BackupFile(file, overwrite=overwrite)
    try:
        backup.write(SnapshotHeader(cluster_id, CHUNK_BYTES, meta).encode())
        for number, chunk in enumerate(_chunks(machine.snapshot())):
            backup.write(encode_chunk(meta, number, chunk))
        backup.commit()
    finally:
        backup.abandon()


def _chunks(slices: Iterator[bytes]) -> Iterator[bytes]:
    """Yield the same bytes in chunks of a snapshot file."""
    buffer = bytearray()
    for data in slices:
        buffer += data
        while len(buffer) >= CHUNK_BYTES:
            yield bytes(buffer[:CHUNK_BYTES])
            del buffer[:CHUNK_BYTES]
    if buffer:
        yield bytes(buffer)
