"""Where backups lie: a directory, or a path in object storage. Knows files, and not what is in them.

A file appears whole and durable, or not at all. Its name decides its content, so two programs may write the
same name at once, and nothing needs a lock or a conditional write.
"""

from __future__ import annotations

import os
import tempfile
import time
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from pathlib import Path
from typing import Final, Protocol

from kvstore.archive.catalog import Catalog
from kvstore.archive.errors import FileMissing, PlaceFailed
from kvstore.backup.backup_file import PARTIAL_SUFFIX, BackupFile
from raft.disk.file_system import OsFiles

S3: Final = "s3://"
ABANDONED_SECONDS: Final = 3600  # an unfinished file that has not grown for this long has no writer
_COPY_BYTES: Final = 1 << 20


class Place(Protocol):
    """Files by name. Threads may share it. Each method raises PlaceFailed."""

    address: str
    write_every_seconds: float  # how often changes are worth a file of their own

    def sizes(self) -> dict[str, int]:
        """Returns the size of each file, by name."""

    def read(self, name: str) -> bytes: ...

    def write(self, name: str, data: bytes) -> None: ...

    def fetched(self, name: str) -> AbstractContextManager[Path]:
        """Yields a local file with this content, which may be large."""

    def upload(self, name: str, backup: Path) -> None:
        """Stores a backup file."""

    def delete(self, name: str) -> None:
        """A file that is gone already is no error."""

    def sweep(self, prefixes: tuple[str, ...]) -> None:
        """Deletes what killed writers have left of files whose names begin with one of `prefixes`."""


def place_at(address: Path | str) -> Place:
    """A text is an address in object storage."""
    if isinstance(address, Path):
        return Directory(address)
    from kvstore.archive.bucket import Bucket

    return Bucket(address)


def read_catalog(place: Place) -> Catalog:
    """A listing that runs while pieces are added may miss one and have the next. A second one tells."""
    first = Catalog(place.sizes())
    if first.restorable_index == first.last_index:
        return first
    sizes = place.sizes()
    newer = {piece.name for piece in Catalog(sizes).pieces if piece.first_index > first.last_index}
    return Catalog({name: size for name, size in sizes.items() if name not in newer})


@contextmanager
def scratch_file() -> Iterator[Path]:
    """Yields the path of a file below TMPDIR that has no name there: a killed process leaves no secrets."""
    with tempfile.TemporaryFile(prefix="assent-backup-") as file:
        yield Path(f"/dev/fd/{file.fileno()}")


class Directory:
    """Implements Place."""

    write_every_seconds = 0.5

    def __init__(self, path: Path) -> None:
        self._path = path
        self.address = str(path)

    def sizes(self) -> dict[str, int]:
        found = {}
        with self._trying("list"), os.scandir(self._path) as entries:
            for entry in entries:
                with suppress(FileNotFoundError):  # it was deleted meanwhile
                    found[entry.name] = entry.stat().st_size
        return found

    def read(self, name: str) -> bytes:
        with self._trying("read", name):
            return (self._path / name).read_bytes()

    def write(self, name: str, data: bytes) -> None:
        with self._trying("write", name):
            descriptor, draft = tempfile.mkstemp(PARTIAL_SUFFIX, f"{name}.", self._path)
            try:
                with open(descriptor, "wb") as file:
                    file.write(data)
                    file.flush()
                    OsFiles().fdatasync(descriptor)
                os.replace(draft, self._path / name)
            except BaseException:
                Path(draft).unlink(missing_ok=True)
                raise
            OsFiles().fsync_directory(self._path)

    @contextmanager
    def fetched(self, name: str) -> Iterator[Path]:
        with self._trying("read", name):
            (self._path / name).open("rb").close()
        yield self._path / name

    def upload(self, name: str, backup: Path) -> None:
        target = BackupFile(self._path / name, overwrite=True)
        try:
            with self._trying("write", name), backup.open("rb") as source:
                source.seek(0)
                while data := source.read(_COPY_BYTES):
                    target.write(data)
            target.commit()
        finally:
            target.abandon()

    def delete(self, name: str) -> None:
        with self._trying("delete", name):
            (self._path / name).unlink(missing_ok=True)

    def sweep(self, prefixes: tuple[str, ...]) -> None:
        for name in self.sizes():
            if name.startswith(prefixes) and name.endswith(PARTIAL_SUFFIX):
                with suppress(OSError):
                    if time.time() - (self._path / name).stat().st_mtime > ABANDONED_SECONDS:
                        self.delete(name)

    @contextmanager
    def _trying(self, verb: str, name: str = "") -> Iterator[None]:
        try:
            yield
        except OSError as error:
            if verb == "read" and isinstance(error, FileNotFoundError):
                raise FileMissing(f"{self._path / name} is missing") from error
            remedy = "Check that its disk is mounted and has room, and that this user has access"
            raise PlaceFailed(f"cannot {verb} {self._path / name}: {error.strerror}. {remedy}") from error
