"""The fence mark as a file in the data directory.

The mark is written as a draft, synced and renamed. The draft is made beforehand, with room for the mark, so
that a full disk does not prevent it. A mark that cannot be read still fences the node.
"""

import re
from contextlib import suppress
from pathlib import Path
from typing import Final

from raft.disk.checksummed_json import decode_fields, encode_fields
from raft.disk.file_system import Descriptor, FailStop, Files
from raft.fence_mark import FenceMark
from raft.storage import DiskFull

FENCE_NAME: Final = "fenced"
FENCE_DRAFT_NAME: Final = "fenced.tmp"
FORMAT_VERSION: Final = 2
ROOM_BYTES: Final = 4096  # a block; a mark takes a few hundred bytes of it
UNREADABLE: Final = "the mark cannot be read"
_FIELDS: Final = frozenset({"format", "index", "own", "theirs", "reason", "has_forgotten"})


class FileFence:
    """The fence of a node with a data directory, which must be locked meanwhile."""

    def __init__(self, directory: Path, files: Files) -> None:
        self._directory = directory
        self._files = files
        self._disk = FailStop(files)
        self.mark = self._read()

    def _read(self) -> FenceMark | None:
        names = self._disk.call(self._directory, self._files.list_directory, self._directory)
        if FENCE_NAME not in names:
            return None
        path = self._directory / FENCE_NAME
        return _parse(self._disk.call(path, self._files.read, path))

    def keep_room(self) -> None:
        """Make the draft. On a full disk there is none, and a mark needs free room."""
        disk, draft = self._disk, self._directory / FENCE_DRAFT_NAME
        if self._has_draft() and len(disk.call(draft, disk.files.read, draft)) >= ROOM_BYTES:
            return
        with suppress(DiskFull):
            descriptor = self._open_draft()
            with suppress(DiskFull):
                disk.attempt_write(draft, descriptor, bytes(ROOM_BYTES), 0)
                disk.attempt(draft, disk.files.fdatasync, descriptor)  # or it may have no blocks yet
            disk.close(descriptor)

    def _has_draft(self) -> bool:
        names = self._disk.call(self._directory, self._files.list_directory, self._directory)
        return FENCE_DRAFT_NAME in names

    def _open_draft(self) -> Descriptor:
        disk, draft = self._disk, self._directory / FENCE_DRAFT_NAME
        return disk.attempt(draft, disk.files.open if self._has_draft() else disk.files.create, draft)

    def put_up(self, mark: FenceMark) -> None:
        disk = self._disk
        content = {"format": FORMAT_VERSION, **mark.fields(), "has_forgotten": mark.has_forgotten}
        data = encode_fields(content)
        try:
            self._replace(data)
        except DiskFull as full:
            if self.mark is None:
                raise disk.give_in(full) from full
            self._overwrite(data)
        self.mark = mark

    def _replace(self, data: bytes) -> None:
        disk, files, draft = self._disk, self._files, self._directory / FENCE_DRAFT_NAME
        descriptor = self._open_draft()
        try:
            disk.attempt_write(draft, descriptor, data, 0)
            disk.attempt(draft, files.truncate, descriptor, len(data))
            disk.attempt(draft, files.fdatasync, descriptor)
        finally:
            disk.close(descriptor)
        disk.attempt(draft, files.rename, draft, self._directory / FENCE_NAME)
        disk.call(self._directory, files.fsync_directory, self._directory)

    def _overwrite(self, data: bytes) -> None:
        """Write over the existing mark, which has its block on the disk already.

        Only a mark with `has_forgotten` replaces another. If the power fails meanwhile, the mark cannot be
        read, which counts as `has_forgotten`, too.
        """
        disk, files, path = self._disk, self._files, self._directory / FENCE_NAME
        descriptor = disk.call(path, files.open, path)
        disk.write(path, descriptor, data, 0)
        disk.call(path, files.truncate, descriptor, len(data))
        disk.call(path, files.fdatasync, descriptor)
        disk.close(descriptor)


def _parse(data: bytes) -> FenceMark:
    """Return the stored mark, or one that says it is unreadable: the file's existence fences the node."""
    unreadable = FenceMark(0, 0, 0, UNREADABLE, True)  # for all that anybody knows
    content = decode_fields(data)
    if content is None:
        return unreadable
    index, own, theirs, reason = (content.get(name) for name in ("index", "own", "theirs", "reason"))
    has_forgotten = content.get("has_forgotten")
    if not (type(index) is int and 0 <= index < 1 << 63 and _is_hash(own) and _is_hash(theirs)):
        return unreadable
    if content.keys() - _FIELDS or not isinstance(has_forgotten, bool):
        return unreadable
    return FenceMark(index, int(str(own), 16), int(str(theirs), 16), str(reason), has_forgotten)


def _is_hash(value: object) -> bool:
    return isinstance(value, str) and re.fullmatch("[0-9a-f]{16}", value) is not None
