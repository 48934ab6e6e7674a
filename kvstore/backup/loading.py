"""Loads a plain backup file into memory, whether Assent or etcd has made it.

Each command that takes a backup comes through here, so all of them take the same files.
"""

import gc
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

from kvstore.backup.backup_file import USE_ANOTHER, reading
from kvstore.backup.etcd_file import is_of_etcd, read_etcd_file
from kvstore.backup.etcd_state import machine_of, warnings_of
from kvstore.backup.restorable_check import restored_in_memory
from kvstore.base.codes import ETCD
from kvstore.state_machine.state_machine import StoreMachine
from raft.core.entries import SnapshotMeta
from raft.disk.snapshot_files import CHUNK_BYTES, SnapshotHeader


class Loaded(NamedTuple):
    machine: StoreMachine
    header: SnapshotHeader  # for a file of etcd, it has neither size nor checksum
    warnings: tuple[str, ...] = ()  # for the operator


def load_backup(file: Path, *, quota_bytes: int = 0) -> Loaded:
    """Checks the whole file. Only the keys of etcd have to fit into `quota_bytes`.

    Raises CorruptSnapshot, UnknownFormat, BackupRefused and StorageFailed.
    """
    with _without_collector():
        if not is_of_etcd(file):
            with reading(file) as reader:
                return Loaded(restored_in_memory(reader, file, remedy=USE_ANOTHER), reader.header)
        content = read_etcd_file(file)
        machine = machine_of(content, file, quota_bytes)
    meta = SnapshotMeta(machine.applied_index, 1, b"", 0, 0)
    return Loaded(machine, SnapshotHeader(ETCD, CHUNK_BYTES, meta), tuple(warnings_of(content)))


def restore_on_trial(file: Path, *, remedy: str) -> dict[str, object]:
    """Restores a new backup in memory, and returns the status of its store. Raises as load_backup() does."""
    with reading(file, remedy) as reader:
        status = restored_in_memory(reader, file, remedy=remedy).status()
    gc.collect()  # a store has cycles, and a process that takes backups makes too few objects to collect soon
    return status


@contextmanager
def _without_collector() -> Iterator[None]:
    """The collector would walk a growing store again and again, and find nothing."""
    was_enabled = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        if was_enabled:
            gc.enable()
