"""Tells what the source of `--restore-from` is, from names and heads of files. It restores nothing.

Knows archives and backups, and nothing of the node that asks. A call blocks for as long as the storage does.
"""

import re
from contextlib import suppress
from io import BytesIO
from pathlib import Path
from typing import Final

from kvstore.archive.catalog import Catalog
from kvstore.archive.encrypted_storage import with_key
from kvstore.archive.errors import ArchiveUnavailable, DamagedArchive, FileMissing
from kvstore.archive.heartbeat import read_beat
from kvstore.archive.lineage import Lineage, Part, read_newest
from kvstore.archive.storage import S3, Storage, archive_at, etcd_database_in
from kvstore.backup.bbolt import DamagedTree
from kvstore.backup.encryption import (
    FIRST_BYTES,
    MAGIC,
    EncryptionKey,
    Undecryptable,
    check_key,
    decrypted,
    key_id_in,
)
from kvstore.backup.etcd_file import begins_as_etcd, last_revision
from kvstore.base.codes import ETCD
from kvstore.errors import AssentError
from kvstore.node.source_watch import NO_BASE_YET, HistoryPoint, RestorePoint, RestoreSource
from kvstore.system.durable_files import is_missing
from kvstore.system.key_files import KeyFileUnusable, read_encryption_key
from raft.disk.snapshot_files import header_in
from raft.storage import StorageError
lazy from kvstore.archive.bucket import Bucket

READ_ERRORS: Final = (AssentError, StorageError, KeyFileUnusable, OSError)
# What file systems and tools put into an empty place. A folder in object storage may have a nameless object.
_NO_CONTENT: Final = re.compile(r"|lost\+found|\..*")


def read_source(address: str, key_file: Path | None, *, tries_files: bool = False) -> RestoreSource:
    """Reports every failure of the storage or the key in its result. `tries_files` fills `denied` and
    `beat`."""
    try:
        source, key = located(address, key_file)
        if (storage := archive_at(source, is_patient=False)) is None:
            return _of_backup(source, key)
        if is_empty(storage):
            return RestoreSource("empty")
        return _of_lineage(Lineage(with_key(storage, key)), tries_files)
    except READ_ERRORS as error:
        return RestoreSource("unreadable", str(error))


def noted_successors(address: str, key_file: Path | None) -> dict[str, str]:
    """Returns the cluster that a bucket notes as its newest, by each predecessor. Returns none on a failure.

    This takes three small files, while read_source() makes over twenty calls.
    """
    if not address.startswith(S3):
        return {}

    try:
        root = with_key(Bucket(address, is_patient=False), located(address, key_file)[1])
        newest = Part(root, read_newest(root) or "", lambda _: None)
        return dict.fromkeys(newest.replaced, newest.cluster_id)
    except READ_ERRORS:
        return {}


def located(address: str, key_file: Path | None) -> tuple[Path | str, EncryptionKey | None]:
    """Returns the source as archive_at() takes it, and its key. Raises one of READ_ERRORS."""
    source = address if address.startswith(S3) else Path(address).absolute()
    key = EncryptionKey(read_encryption_key(str(key_file))) if key_file else None
    if isinstance(source, Path) and (is_missing(source) or not (source.is_dir() or source.is_file())):
        raise AssentError("there is no such directory or file. Check its name, and that its disk is mounted")
    return source, key


def is_empty(storage: Storage) -> bool:
    return all(map(_NO_CONTENT.fullmatch, [*storage.sizes(), *storage.folders()]))


def check_has_base(lineage: Lineage) -> None:
    if not lineage.based and not lineage.why_uncertain():
        raise DamagedArchive(
            "it is not empty, and has no base backup of an archive. Name an archive, or one backup file. If "
            "an archiver ended before its first base backup, delete its files to begin with an empty cluster"
        )


def _of_lineage(lineage: Lineage, tries_files: bool) -> RestoreSource:
    if not lineage.clusters:
        check_has_base(lineage)
    why = lineage.why_uncertain()
    if not lineage.based:
        return RestoreSource("archive", why or NO_BASE_YET, tuple(lineage.clusters))
    last = lineage.based[-1]
    newest, base_ms = last.record.owner if last.record else None, last.catalog.bases[-1].mark.time_ms
    end = RestorePoint(last.cluster_id, last.catalog.restorable_index) if last.cluster_id else None
    denied = _why_denied(last) if tries_files else ""
    source = RestoreSource(
        "archive", why, tuple(lineage.clusters), newest, last.replaced, base_ms, end, denied
    )
    with suppress(ArchiveUnavailable):  # no restore needs this file
        source = source._replace(beat=read_beat(last) if tries_files else None)
    return source._replace(reach=_reach(last.catalog), has_met_fork=last.catalog.has_met_fork)


def _reach(catalog: Catalog) -> HistoryPoint:
    """The time in the name of a base is that of the archiver's clock, so only log files tell one."""
    time_ms = catalog.log_files[-1].mark.time_ms if catalog.log_files else 0
    return HistoryPoint(catalog.known_index, catalog.spans[-1].end.revision, time_ms)


def _why_denied(part: Part) -> str:
    """Whoever may list files may still lack the right to read them, or the key of the bucket."""
    base = part.catalog.bases[-1]
    following, newest = part.catalog.chain(base.log_index)[:1], part.catalog.log_files[-1:]
    for name in sorted({base.name, *(each.name for each in following + newest)}):
        try:
            if part.catalog.sizes[name]:
                part.storage.head(name, 1)
        except FileMissing:
            pass  # the archiver has merged or replaced it since the listing
        except READ_ERRORS as error:
            return str(error)
    return ""


def _of_backup(source: Path | str, key: EncryptionKey | None) -> RestoreSource:
    """A packed file hides its key and its end, and passes."""
    if isinstance(source, Path):
        source = etcd_database_in(source) or source
        with source.open("rb") as opened:
            head = opened.read(FIRST_BYTES)
    else:
        folder, _, name = source.rpartition("/")
        head = Bucket(folder, is_patient=False).head(name, FIRST_BYTES)
    if not head:
        raise AssentError("the file is empty. Name a backup")
    if key_id_in(head) or (head.startswith(b"ASSENT") and not MAGIC.startswith(head[: len(MAGIC)])):
        check_key(source, key_id_in(head), key.id if key else "")
    with suppress(DamagedTree, Undecryptable):  # to find damage is the task of a restore
        if begins_as_etcd(head) and isinstance(source, Path):
            return RestoreSource("backup", end=RestorePoint(ETCD, last_revision(source)))
        plain = next(decrypted(BytesIO(head), key)) if key and key_id_in(head) else head
        if header := header_in(plain):
            return RestoreSource("backup", end=RestorePoint(header.cluster_id, header.meta.index))
    return RestoreSource("backup")
