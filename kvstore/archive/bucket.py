"""A path in object storage that speaks S3, through s3fs, which finds credentials as AWS's own tools do.

It relies on this: an object appears whole or not at all, and is then listed and read at once. A listing may
come in pages and in any order. A write whose answer is lost may be repeated, since it has the same content.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from kvstore.archive.errors import FileMissing, PlaceFailed
from kvstore.archive.place import S3, scratch_file

PART_BYTES: Final = 16 << 20  # S3 takes parts from 5 MiB on, and 10 000 of them; s3fs enlarges them as needed
CALL_SECONDS: Final = 15  # the timeouts below do not cover a server that falls silent before it takes a body
READ_SECONDS: Final = 1800  # for a listing or a piece; a silent server shows much sooner
LEAST_BYTES_PER_SECOND: Final = 50_000  # of an upload that counts as alive
# The libraries below each repeat a call, and their tries multiply. The archiver tries again anyway.
_CLIENT: Final = {
    "connect_timeout": 3,
    "read_timeout": 10,
    "retries": {"mode": "standard", "max_attempts": 1},
}
_TRIES: Final = 2


class Bucket:
    """Implements Place."""

    write_every_seconds = 2.0  # each write has a price

    def __init__(self, address: str) -> None:
        self.address = address.rstrip("/")
        self._root = self.address.removeprefix(S3)
        try:
            from s3fs import S3FileSystem
        except ImportError as error:
            raise PlaceFailed(f"{address} needs the package s3fs: pip install 'assentd[s3]'") from error
        self._files = S3FileSystem(
            config_kwargs=_CLIENT, max_concurrency=1, use_listings_cache=False, skip_instance_cache=True
        )
        self._files.retries = _TRIES

    def sizes(self) -> dict[str, int]:
        try:
            with self._trying("list"):
                found = self._files.ls(self._root, detail=True, refresh=True, timeout=READ_SECONDS)
        except FileMissing:
            return {}  # a path exists only while it has objects
        prefix = f"{self._root}/"
        files = (each for each in found if each["type"] == "file" and each["name"].startswith(prefix))
        return {each["name"].removeprefix(prefix): each["size"] for each in files}

    def has(self, name: str) -> bool:
        try:
            with self._trying("look for", name):
                return bool(self._files.info(self._key(name), timeout=CALL_SECONDS)["type"] == "file")
        except FileMissing:
            return False

    def read(self, name: str) -> bytes:
        with self._trying("read", name):
            return bytes(self._files.cat_file(self._key(name), timeout=READ_SECONDS))

    def write(self, name: str, data: bytes) -> None:
        with self._trying("write", name):
            self._files.pipe_file(self._key(name), data, timeout=_seconds_for(len(data)))

    @contextmanager
    def fetched(self, name: str) -> Iterator[Path]:
        with scratch_file() as copy:
            with self._trying("read", name):
                self._files.get_file(self._key(name), str(copy))  # each read has its timeout
            yield copy

    def upload(self, name: str, backup: Path) -> None:
        with self._trying("write", name):
            seconds = _seconds_for(backup.stat().st_size)
            self._files.put_file(str(backup), self._key(name), chunksize=PART_BYTES, timeout=seconds)

    def delete(self, name: str) -> None:
        with self._trying("delete", name):
            self._files.rm_file(self._key(name), timeout=CALL_SECONDS)

    def sweep(self, prefixes: tuple[str, ...]) -> None:
        """The parts of an interrupted upload are no objects. A lifecycle rule of the bucket deletes them."""

    def _key(self, name: str) -> str:
        return f"{self._root}/{name}"

    @contextmanager
    def _trying(self, verb: str, name: str = "") -> Iterator[None]:
        where = f"{self.address}/{name}".rstrip("/")
        try:
            yield
        except Exception as error:  # s3fs, botocore and aiohttp each have their own
            if isinstance(error, FileNotFoundError) and _code_of(error) != "NoSuchBucket":
                raise FileMissing(f"{where} is missing") from error
            reason = str(error).rstrip(".") or "no answer came in time"
            raise PlaceFailed(f"cannot {verb} {where}: {reason}. {_remedy(error)}") from error


def _seconds_for(size_bytes: int) -> float:
    return CALL_SECONDS + size_bytes / LEAST_BYTES_PER_SECOND


def _code_of(error: BaseException) -> str:
    """Returns the server's own name for the error, or nothing."""
    response = getattr(error.__cause__, "response", None)
    return str(response.get("Error", {}).get("Code", "")) if isinstance(response, dict) else ""


def _remedy(error: Exception) -> str:
    if _code_of(error) == "NoSuchBucket":
        return "Make the bucket first"
    if "Credentials" in type(error).__name__:
        return "Set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or AWS_PROFILE"
    if isinstance(error, PermissionError):
        return "Check the credentials, and that they allow this"
    if isinstance(error, OSError) and error.strerror and not error.__cause__ and error.errno:
        return "Check that TMPDIR has room for a backup"
    return "Check the address, AWS_ENDPOINT_URL and the network"
