"""Backups as people keep and pass them: encrypted, packed, in a data directory of etcd, or through a pipe.

The reader of snapshots needs a plain file, so such a backup is copied to a temporary one first. A file that
is something else gets a message that says what it is, and is not called damaged.
"""

import errno
import os
import sys
import tempfile
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import IO, Final

from kvstore.archive.packing import HEAD_BYTES, CannotUnpack, blocks_in, unpacker_for
from kvstore.archive.storage import etcd_database_in, fill, scratch_file
from kvstore.backup.backup_file import BackupRefused
from kvstore.backup.encryption import MAGIC, EncryptionKey, Undecryptable, check_key, decrypted, key_id_in
from kvstore.backup.etcd_file import begins_as_etcd
from raft.disk.file_system import failure_of
from raft.storage import CorruptSnapshot, UnknownFormat
lazy from kvstore.archive.bucket import Bucket

STANDARD_INPUT: Final = Path("-")
_MAX_LAYERS: Final = 5  # a file can be made to unpack to itself
_UNPACK: Final = "unpack it, or pipe it into this command with - as FILE: `%s FILE | assent snapshot … -`"
# Other things that are taken for a backup: how they begin, and what to say.
_OTHERS: Final = (
    (b"\x28\xb5\x2f\xfd", "is packed with zstd: " + _UNPACK % "zstd -dc"),
    (b"\x04\x22\x4d\x18", "is packed with lz4: " + _UNPACK % "lz4 -dc"),
    (b"\x1f\x9d", "is packed with compress: " + _UNPACK % "gzip -dc"),
    (b"7z\xbc\xaf", "is a 7z archive: unpack it, and name the backup that is in it"),
    (b'[{"etcdEvent"', "is a delta snapshot of Gardener, with only some changes: name a full one"),
    (b"SQLite format 3", "is a database of SQLite, as k3s has without etcd: name a snapshot of etcd"),
    (b"age-encryption.org/", "is encrypted with age: decrypt it first"),
    (b"-----BEGIN ", "is encrypted, or a key: name the decrypted backup"),
    (b"Salted__", "is encrypted with openssl: decrypt it first"),
)


class NotABackup(CorruptSnapshot):
    """The file is something else, or cannot be unpacked. `reason` says what it is and what to do."""

    def __str__(self) -> str:
        return f"{self.file} {self.reason}"


@contextmanager
def unpacked(source: Path | str, key: EncryptionKey | None = None) -> Iterator[Path]:
    """Yields a plain file with the backup in `source`. `-` is standard input, and a text an s3:// address.

    A copy lies below TMPDIR, and has no name there. Errors about it name `source`. Raises NotABackup,
    BackupRefused and WrongKey.
    """
    name = Path("standard input") if source == STANDARD_INPUT else Path(source)
    with ExitStack() as stack:
        if isinstance(source, str):
            folder, _, last = source.rpartition("/")
            name, source = Path(last), stack.enter_context(Bucket(folder).fetched(last))
        plain = file = source
        if file != STANDARD_INPUT and (database := etcd_database_in(file)):
            name = plain = file = database
        if file == STANDARD_INPUT or not os.path.isfile(file):
            plain = _copy(stack, name, blocks_in(_stream(stack, file)))
        plain = _without_packing(stack, name, plain)
        head = _head(plain)
        if begins_as_etcd(head):
            check_key(name, "", key.id if key else "")
        for mark, what in _OTHERS:
            if head.startswith(mark):
                raise NotABackup(name, what)
        is_plain = head.startswith(b"ASSENT") and not MAGIC.startswith(head[: len(MAGIC)])
        if is_plain or key_id_in(head):  # all else is damaged, whatever the key
            check_key(name, key_id_in(head), key.id if key else "")
        if key is not None:
            plain = _decrypt(stack, name, plain, key)
        try:
            yield plain
        except CorruptSnapshot as error:
            error.file = name if error.file == plain else error.file
            raise
        except UnknownFormat as error:
            error.path = name if error.path == plain else error.path
            raise


def _head(file: Path) -> bytes:
    try:
        with file.open("rb") as opened:
            opened.seek(0)  # on macOS a scratch file is opened where it was left
            return opened.read(HEAD_BYTES)
    except OSError:
        return b""  # the reader of the snapshot meets the same error, and says what to do


def _stream(stack: ExitStack, file: Path) -> IO[bytes]:
    try:
        stream = sys.stdin.buffer if file == STANDARD_INPUT else stack.enter_context(file.open("rb"))
    except OSError as error:
        raise failure_of(error, "open", file) from error
    if stream.isatty():
        raise BackupRefused(file, "is a terminal: name a backup, or pipe one into this command")
    return stream


def _opened(stack: ExitStack, file: Path) -> IO[bytes]:
    try:
        opened = stack.enter_context(file.open("rb"))
    except OSError as error:
        raise failure_of(error, "open", file) from error
    opened.seek(0)
    return opened


def _decrypt(stack: ExitStack, name: Path, file: Path, key: EncryptionKey) -> Path:
    copy = stack.enter_context(scratch_file())
    try:
        fill(copy, decrypted(_opened(stack, file), key))
    except Undecryptable as error:
        raise NotABackup(name, f"is damaged: {error}. Use another backup") from None
    return copy


def _without_packing(stack: ExitStack, name: Path, file: Path) -> Path:
    """Takes off one layer after the other. At most two copies take room at a time."""
    former = stack.enter_context(ExitStack())
    for _ in range(_MAX_LAYERS):
        head = _head(file)
        if begins_as_etcd(head) or (unpack := unpacker_for(head)) is None:
            return file
        with ExitStack() as reading:
            own = stack.enter_context(ExitStack())
            file = _copy(own, name, unpack(_opened(reading, file)))
        former.close()
        former = own
    raise NotABackup(name, "is packed again and again: unpack it, and name the backup that is in it")


def _copy(stack: ExitStack, name: Path, blocks: Iterable[bytes]) -> Path:
    copy = stack.enter_context(scratch_file())
    try:
        with copy.open("wb") as file:
            file.writelines(blocks)
    except CannotUnpack as error:
        raise NotABackup(name, str(error)) from None
    except Exception as error:  # each packer has errors of its own
        if isinstance(error, OSError) and error.errno in (errno.ENOSPC, errno.EDQUOT):
            folder = tempfile.gettempdir()
            raise BackupRefused(name, f"does not fit into {folder}: set TMPDIR to a larger disk") from error
        raise NotABackup(name, f"cannot be read to its end ({error}): use another copy") from error
    return copy
