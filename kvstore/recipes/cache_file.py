"""The file in which a cache keeps its last state.

It begins with the line `assent-cache VERSION CHECKSUM`. The checksum is the SHA-256 of all that follows the
line, in hexadecimal digits. In version 1, a MessagePack array follows:

- the prefix of the cached keys in the whole store,
- the revision of the state,
- the time at which the state was known to be up to date, in seconds since 1970,
- an array with `[name, value, create_revision, mod_revision, version, lease]` for each key.

The file is replaced as a whole, so programs may share it. It is never replaced by an older state.
Only its owner can read it.
"""

import hashlib
import math
import os
import re
import threading
import time
from collections.abc import Callable
from contextlib import ExitStack, suppress
from itertools import count
from typing import Final, NamedTuple

import msgpack

from kvstore.client.fork import register
from kvstore.client.logger import client_log
from kvstore.client.results import KeyValue
from kvstore.errors import NotApplied
from kvstore.system.durable_files import durable_file, make_durable_directory
from kvstore.system.this_system import folder_lock

FORMAT_VERSION: Final = 1
SAVE_SECONDS: Final = 1.0  # the least time between two writes, while the cache follows changes
REFRESH_SECONDS: Final = 60.0  # how often a state that does not change is written for its time
_SAME_SECONDS: Final = 0.01  # forked workers compute the same time with this error at most
_LOCK_SECONDS: Final = 1.0  # how long a save waits for that of another process
_FIRST_LINE: Final = re.compile(rb"assent-cache (\d{1,9}) (.*)\n")

type FileName = str | os.PathLike[str]


class CacheFileUnusable(NotApplied):
    """The cluster does not answer, and the cache's `file` cannot stand in for it, for this `reason`."""

    __slots__ = ("file", "reason")

    def __init__(self, file: str, reason: str) -> None:
        super().__init__(
            f"the cluster does not answer, and {file} {reason}. The cache can start once the cluster answers"
        )
        self.file = file
        self.reason = reason


class _FileIsNewer(Exception):
    pass


class State(NamedTuple):
    """The contents of a cache. `fresh_at` is a time of this process's monotonic clock."""

    items: dict[bytes, KeyValue]
    revision: int
    fresh_at: float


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
        self._changed_at = -math.inf  # when the cache last got a change from the cluster
        self._is_held = (
            False  # the cluster has lost all keys, so the file keeps them until there is a new one
        )
        self._former: tuple[str, State] | None = None  # a lost state with its file, until that is written
        self._loaded_date = math.nan, 0.0  # the `fresh_at` of the loaded state, and its exact date
        self._lost_revision = 0  # of that state, until the file is replaced
        self._own_line = b""  # the first line of the file that this object has written last
        register(self)

    def _on_fork(self) -> None:
        self._writing = threading.Lock()

    def _on_exit(self) -> None:
        pass

    def load(self) -> State | CacheFileUnusable | None:
        """Returns the state in the file, or why it cannot be used. None: there is no file."""
        try:
            with open(self.path, "rb") as file:
                state, fresh_time = self._decode(file.readline(100), file.read())
            self._loaded_date = state.fresh_at, fresh_time
            return state
        except FileNotFoundError:
            return None
        except OSError as error:
            reason = f"cannot be read ({error.strerror})"
        except ValueError as error:
            reason = str(error)
        self._is_unusable = True
        client_log().warning("event=cache_file_unusable file=%r reason=%r", self.path, reason)
        return CacheFileUnusable(self.path, reason)

    def _decode(self, first_line: bytes, body: bytes) -> tuple[State, float]:
        """Also returns the date at which the state was fresh."""
        head = _FIRST_LINE.fullmatch(first_line)
        if head is None:
            raise ValueError("is damaged, or is not the file of a cache")
        if int(head[1]) != FORMAT_VERSION:
            raise ValueError(f"has format {int(head[1])}, which this release of Assent does not know")
        if head[2] != _checksum(body):
            raise ValueError("is damaged")
        try:
            prefix, revision, fresh_time, rows = msgpack.unpackb(body)
            items = {name: KeyValue(self._prefix + name, *rest) for name, *rest in rows}
            age_seconds = time.time() - fresh_time
        except ValueError, TypeError:
            raise ValueError("is damaged") from None
        if prefix != self._whole_prefix:
            raise ValueError(f"has the keys of {prefix!r}, not those of {self._whole_prefix!r}")
        # A clock that was set back cannot tell the age.
        fresh_at = time.monotonic() - age_seconds if age_seconds >= 0 else -math.inf
        return State(items, revision, fresh_at), fresh_time

    def keep(self, former: State, reason: str) -> None:
        """Keeps a state that the cluster has lost under another name, for good."""
        self._former, self._lost_revision = (self._name_for(former), former), former.revision
        text = "event=cache_file_kept file=%r reason=%r copy=%r"
        client_log().warning(text, self.path, reason, self._former[0])
        with self._writing, suppress(OSError):  # the next save tries again, and says why it cannot
            self._write_former()

    def note_read(self, *, is_all_lost: bool, has_keys: bool) -> None:
        """Takes the result of reading all keys."""
        self._is_held = not has_keys and (is_all_lost or self._is_held)

    def _name_for(self, former: State) -> str:
        """Another worker may have kept this state already. An earlier loss may have had the same revision."""
        name = first = f"{self.path}.former-{former.revision}"
        for number in count(2):
            try:
                with suppress(ValueError), open(name, "rb") as file:
                    if self._decode(file.readline(100), file.read())[0].items == former.items:
                        break
            except OSError:
                break
            name = f"{first}.{number}"
        return name

    def _write_former(self) -> None:
        if self._former is not None and not os.path.exists(self._former[0]):
            make_durable_directory(os.path.dirname(self.path), 0o700)
            with durable_file(self._former[0]) as file:
                file.writelines(self._encode(self._former[1]))
        self._former = None

    def note_change(self) -> None:
        self._is_changed, self._is_held, self._changed_at = True, False, time.monotonic()

    def lags(self, fresh_at: float) -> bool:
        return self._is_changed or fresh_at > self._saved_fresh_at

    def due_at(self, fresh_at: float) -> float:
        """Returns when the file should be written next, by the monotonic clock."""
        is_outdated = self._is_changed or fresh_at - self._saved_fresh_at >= REFRESH_SECONDS
        return self._tried_at + SAVE_SECONDS if is_outdated and not self._is_held else math.inf

    def save(self, state: Callable[[], State], *, is_newest: bool = True) -> None:
        """Writes the state. A failure is logged, because the cache works without its file.

        Without `is_newest`, the cluster had later changes when the state was fresh, such as invalid settings.
        """
        with self._writing:  # so that no older state replaces a newer one
            if self._is_held:
                return
            self._is_changed = False
            newest = state()
            try:
                self._write_former()
                self._replace(newest, is_newest)
            except _FileIsNewer:
                self._is_changed = True  # the next check of the cluster makes this state the newer one
            except OSError as error:
                if not self._is_failing:
                    client_log().warning("event=cache_file_not_written file=%r error=%r", self.path, error)
                self._is_changed = self._is_failing = True
            else:
                self._saved_fresh_at, self._is_failing = newest.fresh_at, False
            self._tried_at = time.monotonic()

    def _date_of(self, state: State) -> float:
        loaded_at, loaded_time = self._loaded_date
        return (
            loaded_time if state.fresh_at == loaded_at else time.time() - (time.monotonic() - state.fresh_at)
        )

    def _encode(self, state: State) -> tuple[bytes, bytes]:
        rows = [(name, *item[1:]) for name, item in state.items.items()]
        body = msgpack.packb((self._whole_prefix, state.revision, self._date_of(state), rows))
        return b"assent-cache %d %s\n" % (FORMAT_VERSION, _checksum(body)), body

    def _replace(self, state: State, is_newest: bool) -> None:
        self._check_older(state, is_newest)  # first without the lock, to spare the disk
        make_durable_directory(folder := os.path.dirname(self.path), 0o700)
        first_line, body = self._encode(state)
        with ExitStack() as until_named:

            def before_naming(_: int) -> None:
                until_named.enter_context(folder_lock(folder, _LOCK_SECONDS))
                self._check_older(state, is_newest)
                self._keep_unusable()

            with durable_file(self.path, before_naming=before_naming) as file:
                file.writelines((first_line, body))
        self._own_line, self._lost_revision = first_line, 0

    def _check_older(self, state: State, is_newest: bool) -> None:
        """Raises _FileIsNewer if another program has saved a later state."""
        with suppress(OSError, ValueError, TypeError, msgpack.OutOfData), open(self.path, "rb") as file:
            if self._is_unusable or file.readline(100) == self._own_line:
                return
            fields = msgpack.Unpacker(file)
            fields.read_array_header()
            prefix, revision, fresh_time = fields.unpack(), fields.unpack(), fields.unpack()
            written_time, now = os.fstat(file.fileno()).st_mtime, time.time()
            if prefix != self._whole_prefix or max(fresh_time, written_time) > now:
                return  # a clock that was set back tells nothing
            if revision == self._lost_revision:
                return
            own_time = self._date_of(state)
            if state.revision < revision:  # that is the later state only if the cluster has lost the file's
                is_older = not is_newest or own_time <= written_time + _SAME_SECONDS
            else:  # a higher revision may be of a history that was lost before the file was written
                changed_time = now - (time.monotonic() - self._changed_at)
                is_older = max(own_time, changed_time) < fresh_time - _SAME_SECONDS
            if is_older:
                raise _FileIsNewer

    def _keep_unusable(self) -> None:
        if self._is_unusable:  # somebody may have named the wrong file
            with suppress(FileNotFoundError):
                os.replace(self.path, self.path + ".unusable")
            self._is_unusable = False


def _checksum(body: bytes) -> bytes:
    return hashlib.sha256(body).hexdigest().encode()
