"""Tells what the source of `--restore-from` is, from names and heads of files. It restores nothing.

Knows archives and backups, and nothing of the node that asks. A call blocks for as long as the storage does.
"""

from __future__ import annotations

import re
from pathlib import Path
from typing import Final

from kvstore.archive.encrypted_storage import with_key
from kvstore.archive.errors import DamagedArchive
from kvstore.archive.lineage import Lineage
from kvstore.archive.storage import S3, Storage, archive_at, etcd_database_in
from kvstore.backup.encryption import MAGIC, EncryptionKey, check_key, key_id_in
from kvstore.errors import AssentError
from kvstore.key_files import KeyFileUnusable, read_encryption_key
from kvstore.node.source_watch import NO_BASE_YET, Source
from raft.storage import StorageError

READ_ERRORS: Final = (AssentError, StorageError, KeyFileUnusable, OSError)
# What file systems and tools put into an empty place. A folder in object storage may have a nameless object.
_NO_CONTENT: Final = re.compile(r"|lost\+found|\..*")
_HEAD_BYTES: Final = 512


def read_source(address: str, key_file: Path | None) -> Source:
    """Reports every failure of the storage or the key in its result."""
    try:
        source, key = located(address, key_file)
        if (storage := archive_at(source, is_patient=False)) is None:
            if isinstance(source, Path):  # of a bucket, only the whole file could be had
                _check_head(etcd_database_in(source) or source, key)
            return Source("backup")
        return Source("empty") if is_empty(storage) else _of_lineage(Lineage(with_key(storage, key)))
    except READ_ERRORS as error:
        return Source("unreadable", str(error))


def located(address: str, key_file: Path | None) -> tuple[Path | str, EncryptionKey | None]:
    """Returns the source as archive_at() takes it, and its key. Raises one of READ_ERRORS."""
    source = address if address.startswith(S3) else Path(address).absolute()
    key = EncryptionKey(read_encryption_key(str(key_file))) if key_file else None
    if isinstance(source, Path) and not (source.is_dir() or source.is_file()):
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


def _of_lineage(lineage: Lineage) -> Source:
    if not lineage.clusters:
        check_has_base(lineage)
    last = lineage.based[-1] if lineage.based else None
    newest = last.record.owner if last and last.record else None
    why = lineage.why_uncertain() or ("" if last else NO_BASE_YET)
    replaced, base_ms = (last.replaced, last.catalog.bases[-1].mark.time_ms) if last else ((), 0)
    return Source("archive", why, tuple(lineage.clusters), newest, replaced, base_ms)


def _check_head(file: Path, key: EncryptionKey | None) -> None:
    """A packed file hides its key, and passes."""
    with file.open("rb") as opened:
        head = opened.read(_HEAD_BYTES)
    if not head:
        raise AssentError("the file is empty. Name a backup")
    if key_id_in(head) or (head.startswith(b"ASSENT") and not MAGIC.startswith(head[: len(MAGIC)])):
        check_key(file, key_id_in(head), key.id if key else "")
