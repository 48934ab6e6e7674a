"""The data directory of one node: its lock, and the identity file that says whose it is.

The identity is written last, after an empty log is durable. So a directory with an identity and without a log
has lost its log, and is refused. The identity also has the members that the node was first started with,
and its right to vote. Format 2 has no right: such a directory counts by name, and stays in that format.
"""

import os
import re
from collections.abc import Collection, Mapping
from contextlib import closing, suppress
from pathlib import Path
from typing import NamedTuple

from raft.core.membership import has_bytes
from raft.core.ready import Right
from raft.disk.checksummed_json import decode_fields, write_fields
from raft.disk.fence_mark_file import FENCE_DRAFT_NAME, FENCE_NAME, FileFence
from raft.disk.file_system import Descriptor, FailStop, Files, OsFiles, names_in
from raft.disk.held_directory import Held, hold
from raft.disk.segment import MAX_ID_BYTES, Identity, segment_name, sequence_of
from raft.disk.wal import DEFAULT_SEGMENT_BYTES, WriteAheadLog
from raft.storage import (
    RECOVER_AGAIN,
    REPLACE_THE_MEMBER,
    RESTORE_AGAIN,
    DamagedIdentity,
    DirectoryChanged,
    DirectoryInUse,
    DiskFull,
    StorageError,
    UnknownFormat,
    WrongDirectory,
)

FORMAT_VERSION = 3
BY_NAME_FORMAT = 2
LOCK_NAME = "lock"
IDENTITY_NAME = "identity"
DRAFT_NAME = "identity.tmp"
LOG_NAME = "wal"
RESTORING_NAME = "restoring"  # without an identity: a restore of a snapshot is unfinished
RECOVERING_NAME = "recovering"  # the old state is being exchanged for that of a new cluster
PENDING_IDENTITY_NAME = "ticket"  # of a node that waits for its identity, and has claimed the directory
ASIDE_NAME = "aside"  # a folder with data that a node has given up
NO_DATA_NAMES = frozenset(
    {LOCK_NAME, PENDING_IDENTITY_NAME, f"{PENDING_IDENTITY_NAME}.tmp", ASIDE_NAME, "lost+found"}
)
OWN_NAMES = NO_DATA_NAMES | {DRAFT_NAME, LOG_NAME}  # with those that an interrupted start may leave
LONGEST_PID_DIGITS = 10
_FIELDS = ("format", "cluster_id", "node_id", "right", "storage_id", "members")  # the last two are optional
_REFOUND_AGAIN = "A recovery of it was interrupted: call raft.replica.recover() again."
_STORAGE_ID = re.compile("[0-9a-f]{1,32}")


class Founding(NamedTuple):
    """The node's initial settings; written once, when the directory is made."""

    cluster_id: str
    # A random number by which peers recognise this directory; empty if an earlier release has left none.
    storage_id: str
    # Members and their addresses, which apply until the log has a configuration. Empty for a node that waits
    # to be added, None if none were given.
    members: Mapping[str, str] | None


def read_founding(path: Path, files: Files | None = None) -> Founding | None:
    """Return the directory's initial settings, None if it has no identity. Locks and changes nothing."""
    used: Files = OsFiles() if files is None else files
    disk = FailStop(used)
    try:
        names = used.list_directory(path)
    except FileNotFoundError:
        return None
    _refuse_half_recovered(path, names, used)
    if IDENTITY_NAME not in names:
        return None
    return _read(path, disk).founding


def is_of_library(path: Path, files: Files) -> bool:
    """Does an intact identity show that a Replica has made the directory? A store writes members there."""
    try:
        return _read(path, FailStop(files)).founding.members is None
    except StorageError:
        return False


class _Identity(NamedTuple):
    """The content of an identity file."""

    identity: Identity
    founding: Founding
    right: Right


class DataDirectory:
    """A data directory, held and locked until close(). Owned by the node's process."""

    def __init__(
        self,
        path: Path,
        cluster_id: str,
        node_id: str,
        files: Files | None = None,
        *,
        storage_id: str = "",
        members: Mapping[str, str] | None = None,
    ) -> None:
        """`storage_id` and `members` are for a new directory; an existing one keeps its own.

        Without a `storage_id`, a new directory gets a random one.
        """
        longest = max(len(cluster_id.encode()), len(node_id.encode()))
        assert longest <= MAX_ID_BYTES, f"an id of {longest} bytes is longer than {MAX_ID_BYTES}"
        self.path = path
        self.identity = Identity(cluster_id, node_id)
        self.founding = Founding(cluster_id, storage_id or _random_id(), members)
        self.right = Right.NEW
        self._held = make_and_hold(path, OsFiles() if files is None else files)
        self._files = self._held.files
        self._disk = FailStop(self._files)
        self._lock: Descriptor | None = None
        try:
            self._held.check()
            names = self._names()
            if LOCK_NAME not in names:
                self._check(names)  # before a lock file is made in another program's directory
            self._take_lock()
            names = self._names()
            self._check(names)  # the lock file may be another program's, too
            self._sign_lock()
            self._claim(names)
        except BaseException:
            self.close()
            raise

    def open_log(
        self, *, segment_bytes: int = DEFAULT_SEGMENT_BYTES, drops_bodies: bool = False
    ) -> WriteAheadLog:
        """Return the node's log. Call its load() first, and its close() before that of this directory."""
        return WriteAheadLog(
            self.path / LOG_NAME,
            self._files,
            self.identity,
            segment_bytes=segment_bytes,
            drops_bodies=drops_bodies,
            check_owner=self.check_place,
        )

    def is_without_log(self) -> bool:
        """True if the directory has neither an entry nor a snapshot. To be asked before open_log()."""
        if [*filter(sequence_of, names_in(self._disk, self.path / LOG_NAME))] != [segment_name(1)]:
            return False  # a long log is not read twice
        with closing(self.open_log(drops_bodies=True)) as log:
            return not log.load().last_index

    def check_place(self) -> None:
        """Raise DirectoryChanged unless the path still leads here, and to no other node's identity."""
        self._held.check()
        try:
            found = _read(self.path, FailStop(self._files))
        except StorageError:
            return  # a lack of descriptors must not end the node, and the next start judges damage
        if (found.identity, found.founding.storage_id) != (self.identity, self.founding.storage_id):
            raise DirectoryChanged(self.path, "has got the identity of other data")

    def fence(self) -> FileFence:
        """Return the fence, which tells whether the node may use its state. Its applier owns it."""
        return FileFence(self.path, self._files)

    @property
    def files(self) -> Files:
        """The file system, on which `path` leads to this very directory."""
        return self._files

    def forget_members(self) -> None:
        """Remember durably that this node waits to be added to the cluster, and did not begin with it."""
        self.founding = self.founding._replace(members={})
        self._write_identity(draft_is_there=DRAFT_NAME in self._names())

    def keep_right(self, right: Right) -> None:
        """Remember durably what this directory may do under a configuration that lacks its storage id."""
        self.right = right
        self._write_identity(draft_is_there=DRAFT_NAME in self._names())

    def close(self) -> None:
        """Unlock the directory. May be called again."""
        descriptor, self._lock = self._lock, None
        try:
            if descriptor is not None:
                self._disk.close(descriptor)
        finally:
            self._held.release()

    def _take_lock(self) -> None:
        path, disk, files = self.path / LOCK_NAME, self._disk, self._files

        def lock() -> Descriptor | None:
            try:
                return files.lock(path)
            except BlockingIOError:
                return None

        self._lock = disk.call(path, lock)
        if self._lock is None:
            raise DirectoryInUse(self.path, _number(disk.call(path, files.read, path)))

    def _sign_lock(self) -> None:
        sign_lock(self.path / LOCK_NAME, self._disk, self._lock)

    def _names(self) -> list[str]:
        return self._disk.call(self.path, self._files.list_directory, self.path)

    def _check(self, names: Collection[str]) -> None:
        """Refuse the directory of another node or program, and change nothing."""
        _refuse_half_recovered(self.path, names, self._files)
        if IDENTITY_NAME in names:
            self._compare()
            return
        if not {RESTORING_NAME, FENCE_NAME, FENCE_DRAFT_NAME}.isdisjoint(names):
            raise _why_without_identity(self.path, names)
        refuse_strangers(self.path, names)

    def _claim(self, names: Collection[str]) -> None:
        """Make a new directory this node's."""
        if IDENTITY_NAME not in names:
            WriteAheadLog.create(self.path / LOG_NAME, self._files, self.identity)
            self._write_identity(draft_is_there=DRAFT_NAME in names)
            return
        # An interrupted start may have renamed the identity without a sync. A loss of power would remove it,
        # and leave a log without an identity.
        self._disk.call(self.path, self._files.fsync_directory, self.path)

    def _compare(self) -> None:
        found = _read(self.path, self._disk)
        for field in ("cluster_id", "node_id"):
            is_there, expected = getattr(found.identity, field), getattr(self.identity, field)
            if is_there != expected:
                name = field.replace("_", " ")
                raise WrongDirectory(self.path, name, expected=expected, found=is_there)
        self.founding, self.right = found.founding, found.right

    def _write_identity(self, *, draft_is_there: bool) -> None:
        disk, draft = self._disk, self.path / DRAFT_NAME
        if draft_is_there:
            disk.call(draft, disk.files.unlink, draft)
        content: dict[str, object] = {"format": BY_NAME_FORMAT, **self.identity._asdict()}
        if self.right is not Right.BY_NAME:
            content |= {"format": FORMAT_VERSION, "right": self.right.value}
        if self.founding.storage_id:
            content["storage_id"] = self.founding.storage_id
        if self.founding.members is not None:
            content["members"] = dict(self.founding.members)
        write_fields(disk, self.path, IDENTITY_NAME, content)


def _random_id() -> str:
    return f"{int.from_bytes(os.urandom(8)) >> 1 or 1:016x}"


def make_and_hold(path: Path, files: Files) -> Held:
    """Hold the directory, which is made durably if it is missing."""
    disk = FailStop(files)
    disk.call(path, files.make_directory, path)
    disk.call(path.parent, files.fsync_directory, path.parent)
    return disk.call(path, hold, files, path)


def refuse_strangers(path: Path, names: Collection[str]) -> None:
    """Raises WrongDirectory if a directory without an identity has files that may be another program's."""
    strangers = sorted(name for name in names if name not in OWN_NAMES and not name.startswith("."))
    if strangers and PENDING_IDENTITY_NAME not in names:
        raise WrongDirectory(path, "content", expected="an empty directory", found=strangers[0])


def _refuse_half_recovered(path: Path, names: Collection[str], files: Files) -> None:
    if RECOVERING_NAME in names:
        remedy = _REFOUND_AGAIN if is_of_library(path, files) else RECOVER_AGAIN
        raise WrongDirectory(
            path, "content", expected="a finished recovery", found=RECOVERING_NAME, remedy=remedy
        )


def _why_without_identity(path: Path, names: Collection[str]) -> WrongDirectory:
    """Return the refusal of a node's directory that has no identity."""
    if RESTORING_NAME in names:
        return WrongDirectory(
            path, "content", expected="a finished restore", found=RESTORING_NAME, remedy=RESTORE_AGAIN
        )
    return WrongDirectory(
        path, "identity", expected="a file of that name", found=None, remedy=REPLACE_THE_MEMBER
    )


def read_identity(path: Path, files: Files) -> Identity:
    """Return whose directory it is, without a lock. Raises WrongDirectory if that is unknown."""
    disk = FailStop(files)
    names = disk.call(path, files.list_directory, path)
    if IDENTITY_NAME not in names:
        raise _why_without_identity(path, names)
    return _read(path, disk).identity


def _read(directory: Path, disk: FailStop) -> _Identity:
    """Raises UnknownFormat if the identity file of a directory has another version, else DamagedIdentity."""
    path = directory / IDENTITY_NAME
    data = disk.call(path, disk.files.read, path)
    if data.startswith(b'{"format": 1, ') and b'"checksum"' not in data:
        raise UnknownFormat(path, 1, FORMAT_VERSION)  # version 1 had no checksum
    content = decode_fields(data)
    if content is None:
        raise DamagedIdentity(path, "it is not what was written, as its checksum tells")
    found = content.get("format")
    if isinstance(found, int) and found > FORMAT_VERSION:
        raise UnknownFormat(path, found, FORMAT_VERSION)
    expected = FORMAT_VERSION if "right" in content else BY_NAME_FORMAT
    if found != expected or list(content) != [name for name in _FIELDS if name in content]:
        raise DamagedIdentity(path, f"its fields are {', '.join(content)}")
    return _identity(path, content)


def _identity(path: Path, content: Mapping[str, object]) -> _Identity:
    """Check each field: it must have what a node writes."""

    def text(field: str, value: object) -> str:
        if isinstance(value, str) and has_bytes(value):
            return value
        raise DamagedIdentity(path, f"{field} has {value!r}")

    cluster_id, node_id = (text(name, content.get(name)) for name in ("cluster_id", "node_id"))
    if max(len(cluster_id.encode()), len(node_id.encode())) > MAX_ID_BYTES:
        raise DamagedIdentity(path, f"an id is longer than {MAX_ID_BYTES} bytes")
    storage_id = text("storage_id", content.get("storage_id", ""))
    if "storage_id" in content and not _STORAGE_ID.fullmatch(storage_id):
        raise DamagedIdentity(path, f"storage_id is {storage_id!r}")
    written, members = content.get("members"), None
    if isinstance(written, dict):
        members = {text("members", name): text("members", where) for name, where in written.items()}
    elif "members" in content:
        raise DamagedIdentity(path, f"members is {written!r}")
    if content.get("right", Right.NEW.value) not in (Right.NEW.value, Right.JOINED.value):
        raise DamagedIdentity(path, f"right is {content['right']!r}")
    right = Right(content.get("right", Right.BY_NAME))
    return _Identity(Identity(cluster_id, node_id), Founding(cluster_id, storage_id, members), right)


def sign_lock(path: Path, disk: FailStop, descriptor: Descriptor | None) -> None:
    """Put this process's id into the lock file, where error messages and operators look it up."""
    assert descriptor is not None, f"{path} is not held"
    disk.call(path, disk.files.truncate, descriptor, 0)
    with suppress(DiskFull):  # the node works without it
        disk.attempt_write(path, descriptor, f"{os.getpid()}\n".encode(), 0)


def read_owner(path: Path, files: Files) -> int | None:
    """Return the process id in the lock file."""
    return _number(FailStop(files).call(path, files.read, path))


def _number(data: bytes) -> int | None:
    """Parse the lock file, which may have any content: only a message depends on it."""
    text = data.strip()
    return int(text) if text.isdigit() and len(text) <= LONGEST_PID_DIGITS else None
