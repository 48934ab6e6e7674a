"""The file in which a cache keeps its last state.

It begins with the line `assent-cache VERSION CHECKSUM`. The checksum is the SHA-256 of all that follows the
line, in hexadecimal digits. In version 1, a MessagePack array follows:

- the prefix of the cached keys in the whole store,
- the revision of the state,
- the time at which the state was known to be up to date, in seconds since 1970,
- an array with `[name, value, create_revision, mod_revision, version, lease]` for each key.

The file is replaced as a whole, so programs may share it. Only its owner can read it.
"""

from __future__ import annotations

import hashlib
import math
import os
import re
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from typing import Final, NamedTuple, TypeAlias

import msgpack

from kvstore.client.fork import register
from kvstore.client.logger import client_log
from kvstore.client.results import KeyValue
from kvstore.durable_files import durable_file, make_durable_directory
from kvstore.errors import NotApplied

FORMAT_VERSION: Final = 1
SAVE_SECONDS: Final = 1.0  # the least time between two writes, while the cache follows changes
REFRESH_SECONDS: Final = 60.0  # how often a state that does not change is written for its time
_FIRST_LINE: Final = re.compile(rb"assent-cache (\d{1,9}) (.*)\n")

FileName: TypeAlias = str | os.PathLike[str]


class CacheFileUnusable(NotApplied):
    """The cluster does not answer, and the cache's `file` cannot stand in for it, for this `reason`."""

    __slots__ = ("file", "reason")

    def __init__(self, file: str, reason: str) -> None:
        super().__init__(
            f"the cluster does not answer, and {file} {reason}. The cache can start once the cluster answers"
        )
        self.file = file
        self.reason = reason


class State(NamedTuple):
    """The contents of a cache. `fresh_at` is a time of this process's monotonic clock."""

    items: dict[bytes, KeyValue]
    revision: int
    fresh_at: float


def why_older(former: State, read: State) -> str:
    """Returns how a state shows that the cluster has lost writes, or nothing. A restore raises the revision
    of the store, but not those of the keys."""
    if read.revision < former.revision:
        return f"the cluster is at revision {read.revision}, and the file at {former.revision}"
    for name, item in read.items.items():
        if name in former.items and item.mod_revision < former.items[name].mod_revision:
            return f"the cluster has an older value of {item.key.decode(errors='replace')}"
    return ""


class CacheFile:
    """Owned by one cache. Any thread may call its methods."""

    def __init__(self, file: FileName, part: bytes, prefix: bytes) -> None:
        """`part` is the path of a client from under(), which the keys of the cache lack."""
        self.path = os.path.realpath(file)
        if os.path.exists(self.path) and not os.path.isfile(self.path):
            raise ValueError(f"file: {self.path} is not a regular file")
        self._prefix, self._whole_prefix = prefix, part + prefix
        self._writing = threading.Lock()
        self._is_changed = False  # the cache has keys or values that the file lacks
        self._saved_fresh_at = -math.inf
        self._tried_at = -math.inf
        self._is_unusable = False  # the file has something else, which must not be lost
        self._is_failing = False
        self._is_held = False  # the file has a state that the cluster has lost, and nothing has changed since
        self._former = ""  # the name that this state gets, too, before the file is replaced
        register(self)

    def _on_fork(self) -> None:
        self._writing = threading.Lock()

    def _on_exit(self) -> None:
        pass

    def load(self) -> State | CacheFileUnusable | None:
        """Returns the state in the file, or why it cannot be used. None: there is no file."""
        try:
            with open(self.path, "rb") as file:
                return self._decode(file.readline(100), file.read())
        except FileNotFoundError:
            return None
        except OSError as error:
            reason = f"cannot be read ({error.strerror})"
        except ValueError as error:
            reason = str(error)
        self._is_unusable = True
        client_log().warning("event=cache_file_unusable file=%r reason=%r", self.path, reason)
        return CacheFileUnusable(self.path, reason)

    def _decode(self, first_line: bytes, body: bytes) -> State:
        head = _FIRST_LINE.fullmatch(first_line)
        if head is None:
            raise ValueError("is damaged, or is not the file of a cache")
        if int(head[1]) != FORMAT_VERSION:
            raise ValueError(f"has format {int(head[1])}, which this version of Assent does not know")
        if head[2] != _checksum(body):
            raise ValueError("is damaged")
        try:
            prefix, revision, fresh_time, rows = msgpack.unpackb(body)
            items = {name: KeyValue(self._prefix + name, *rest) for name, *rest in rows}
            age_seconds = time.time() - fresh_time
        except (ValueError, TypeError):
            raise ValueError("is damaged") from None
        if prefix != self._whole_prefix:
            raise ValueError(f"has the keys of {prefix!r}, not those of {self._whole_prefix!r}")
        # A clock that was set back cannot tell the age.
        return State(items, revision, time.monotonic() - age_seconds if age_seconds >= 0 else -math.inf)

    def keep(self, revision: int, reason: str) -> None:
        """Leaves the file as it is until the keys change, and keeps its state under another name for good."""
        self._is_held, self._former = True, f"{self.path}.former-{revision}"
        text = "event=cache_file_kept file=%r reason=%r copy=%r"
        client_log().warning(text, self.path, reason, self._former)
        with self._writing, suppress(OSError):  # the next save tries again, and says why it cannot
            self._copy_former()

    def _copy_former(self) -> None:
        """Another worker may have been first, and may have replaced the file since."""
        if self._former and not os.path.exists(self._former):
            with suppress(FileNotFoundError), open(self.path, "rb") as file:
                self._replace(self._former, file.read())
        self._former = ""

    def note_change(self) -> None:
        self._is_changed, self._is_held = True, False

    def lags(self, fresh_at: float) -> bool:
        return self._is_changed or fresh_at > self._saved_fresh_at

    def due_at(self, fresh_at: float) -> float:
        """Returns when the file should be written next, by the monotonic clock."""
        is_outdated = self._is_changed or fresh_at - self._saved_fresh_at >= REFRESH_SECONDS
        return self._tried_at + SAVE_SECONDS if is_outdated and not self._is_held else math.inf

    def save(self, state: Callable[[], State]) -> None:
        """Writes the newest state. A failure is logged, because the cache works without its file."""
        with self._writing:  # so that no older state replaces a newer one
            if self._is_held:
                return
            self._is_changed = False
            items, revision, fresh_at = state()
            rows = [(name, *item[1:]) for name, item in items.items()]
            fresh_time = time.time() - (time.monotonic() - fresh_at)
            body = msgpack.packb((self._whole_prefix, revision, fresh_time, rows))
            try:
                self._copy_former()
                self._replace(self.path, b"assent-cache %d %s\n" % (FORMAT_VERSION, _checksum(body)), body)
            except OSError as error:
                if not self._is_failing:
                    client_log().warning("event=cache_file_not_written file=%r error=%r", self.path, error)
                self._is_changed = self._is_failing = True
            else:
                self._saved_fresh_at, self._is_failing = fresh_at, False
            self._tried_at = time.monotonic()

    def _replace(self, path: str, *parts: bytes) -> None:
        make_durable_directory(os.path.dirname(self.path), 0o700)
        with durable_file(path, before_naming=self._keep_unusable) as file:
            file.writelines(parts)

    def _keep_unusable(self, _: int) -> None:
        if self._is_unusable:  # somebody may have named the wrong file
            with suppress(FileNotFoundError):
                os.replace(self.path, self.path + ".unusable")
            self._is_unusable = False


def _checksum(body: bytes) -> bytes:
    return hashlib.sha256(body).hexdigest().encode()
