"""Zero-filled files that become the next segment of a log: the spare, or the reserve if the disk is full.

Decides when they are filled, and what is given up for lack of room. A full disk ends the process only when a
segment is needed and there is neither spare nor reserve.
"""

import logging
from collections.abc import Iterator
from pathlib import Path

from raft.disk.file_system import Descriptor, FailStop
from raft.disk.segment import Begin, SegmentWriter, segment_name
from raft.storage import DiskFull, NoDescriptor

RESERVE_BYTES = 4 << 20
RESERVE_NAME = "reserve"
RESERVE_DRAFT_NAME = "reserve.tmp"


class Reserve:
    """The segment for a full disk. Once used, it is filled again when there is room. Owned by one log."""

    __slots__ = ("_descriptor", "_directory", "_disk", "_filled", "_size_bytes", "_slice_bytes", "is_whole")

    def __init__(self, directory: Path, disk: FailStop, size_bytes: int, slice_bytes: int) -> None:
        self._directory = directory
        self._disk = disk
        self._size_bytes = size_bytes
        self._slice_bytes = slice_bytes
        self._descriptor: Descriptor | None = None  # of the draft
        self._filled = 0  # of the draft
        self.is_whole = False  # the file is there under its name, and durable

    def load(self) -> None:
        """Find the reserve at a start. Delete one that is sparse, or was taken and became no segment."""
        disk, path = self._disk, self._directory / RESERVE_NAME
        if RESERVE_NAME not in disk.call(self._directory, disk.files.list_directory, self._directory):
            return
        content = disk.call(path, disk.files.read, path)
        is_unused = len(content) >= self._slice_bytes and content.count(0) == len(content)
        if is_unused and not disk.call(path, disk.files.is_sparse, path):
            self.is_whole, self._filled = True, len(content)
        else:
            disk.call(path, disk.files.unlink, path)

    def fill(self) -> None:
        """Write one more slice. The last call makes the reserve durable. A DiskFull gives it up."""
        if self.is_whole:
            return
        try:
            self._fill()
        except DiskFull:
            self.discard()
            raise

    def _fill(self) -> None:
        disk, path = self._disk, self._directory / RESERVE_DRAFT_NAME
        if self._descriptor is None:
            self._descriptor = disk.attempt(path, disk.files.create, path)
        descriptor, start = self._descriptor, self._filled
        if start < self._size_bytes:
            for offset, zeros in zeros_between(start, start + 1, self._slice_bytes):
                disk.attempt_write(path, descriptor, zeros, offset)
                self._filled = offset + len(zeros)
            disk.attempt(path, disk.files.start_writeback, descriptor, start, self._slice_bytes)
            return
        disk.attempt(path, disk.files.fdatasync, descriptor)
        disk.attempt(path, disk.files.rename, path, self._directory / RESERVE_NAME)
        self._descriptor = None
        disk.close(descriptor)
        disk.call(self._directory, disk.files.fsync_directory, self._directory)
        self.is_whole = True

    def name(self, sequence: int, begin: Begin) -> tuple[SegmentWriter, Descriptor, int]:
        """Make the reserve a segment of the log, as Spare.name does. This needs no room on the disk."""
        assert self.is_whole, f"segment {sequence} was to be made of nothing"
        disk, path = self._disk, self._directory / RESERVE_NAME
        descriptor, filled = disk.call(path, disk.files.open, path), self._filled
        self.is_whole, self._filled = False, 0
        writer, head = begin(filled)
        disk.write(path, descriptor, head, 0)
        disk.call(path, disk.files.fdatasync, descriptor)
        disk.call(path, disk.files.rename, path, self._directory / segment_name(sequence))
        disk.call(self._directory, disk.files.fsync_directory, self._directory)
        return writer, descriptor, filled

    def discard(self) -> None:
        """Delete an unfinished reserve."""
        if self._descriptor is None:
            return
        disk, path = self._disk, self._directory / RESERVE_DRAFT_NAME
        disk.close(self._descriptor)
        self._descriptor, self._filled = None, 0
        if not disk.failed:
            disk.call(path, disk.files.unlink, path)


FILL_SLICE_BYTES = 256 << 10  # about 0.1 ms of a turn
SPARE_NAME = "next.tmp"

_ZEROS = bytes(FILL_SLICE_BYTES)


class Spare:
    """The next segment, unfinished. Owned by one log.

    It is filled with zeros in steps while the current segment is written to, so that no turn waits for it.
    """

    __slots__ = ("_descriptor", "_directory", "_disk", "_slice_bytes", "filled")

    def __init__(self, directory: Path, disk: FailStop, slice_bytes: int) -> None:
        self._directory = directory
        self._disk = disk
        self._slice_bytes = slice_bytes
        self._descriptor: Descriptor | None = None
        self.filled = 0  # bytes of zeros

    def fill(self, goal_bytes: int) -> bool:
        """Fill the spare up to the goal, without a sync. Return whether anything was missing.

        After a DiskFull the spare stays as it is, since the log needs its room.
        """
        start = self.filled
        if start >= goal_bytes:
            return False
        disk, path = self._disk, self._directory / SPARE_NAME
        if self._descriptor is None:
            self._descriptor = disk.attempt(path, disk.files.create, path)
        for offset, zeros in zeros_between(start, goal_bytes, self._slice_bytes):
            disk.attempt_write(path, self._descriptor, zeros, offset)
            self.filled = offset + len(zeros)
        disk.attempt(path, disk.files.start_writeback, self._descriptor, start, self.filled - start)
        return True

    def name(
        self, sequence: int, begin: Begin, goal_bytes: int, least_bytes: int = 1
    ) -> tuple[SegmentWriter, Descriptor, int]:
        """Make the spare a segment of the log, durably. Return its writer, descriptor and number of zeros.

        Head and zeros are synced before the file gets its name: a named segment without its head, or shorter
        than its head says, is damaged. Raises DiskFull: then the file has not got its name.
        """
        try:
            self.fill(goal_bytes)
        except DiskFull:
            if self.filled < least_bytes:
                raise  # otherwise a short one has to do
        disk, path = self._disk, self._directory / SPARE_NAME
        descriptor, filled = self._descriptor, self.filled
        assert descriptor is not None, f"segment {sequence} was to be made of nothing"
        writer, head = begin(filled)
        disk.attempt_write(path, descriptor, head, 0)
        disk.attempt(path, disk.files.fdatasync, descriptor)
        disk.attempt(path, disk.files.rename, path, self._directory / segment_name(sequence))
        disk.call(self._directory, disk.files.fsync_directory, self._directory)
        self._descriptor, self.filled = None, 0
        return writer, descriptor, filled

    def discard(self) -> None:
        """Delete the spare. The next start begins a new one."""
        if self._descriptor is None:
            return
        disk, path = self._disk, self._directory / SPARE_NAME
        disk.close(self._descriptor)
        self._descriptor, self.filled = None, 0
        if not disk.failed:
            disk.call(path, disk.files.unlink, path)


def zeros_between(start: int, stop: int, slice_bytes: int) -> Iterator[tuple[int, bytes]]:
    """Yield offset and content of whole slices of zeros, from `start` up to `stop` or a little more."""
    zeros = _ZEROS[:slice_bytes]
    for offset in range(start, stop, slice_bytes):
        yield offset, zeros


log = logging.getLogger("assent.wal")

# The most slices filled in one turn. A spare that was given up catches up in steps.
MAX_SLICES = 8


class Preallocation:
    """Fills spare and reserve. Owned by one log. Has no clock: check(), about once a second, ends a pause."""

    __slots__ = (
        "_disk",
        "_gave_up",
        "_is_paused",
        "_is_told",
        "_lent_bytes",
        "_reserve",
        "_reserve_bytes",
        "_slice_bytes",
        "_spare",
        "_yields_room",
        "given_up",
    )

    def __init__(self, directory: Path, disk: FailStop, *, reserve_bytes: int, slice_bytes: int) -> None:
        self._disk = disk
        self._reserve_bytes = reserve_bytes
        self._slice_bytes = slice_bytes
        self._spare = Spare(directory, disk, slice_bytes)
        self._reserve = Reserve(directory, disk, reserve_bytes, slice_bytes)
        self._is_paused = False  # nothing is filled until the next check
        self._gave_up = False  # something was given up since the last check
        self._is_told = False  # the full disk is logged already
        self._yields_room = False  # a snapshot is on its way that frees room; see yield_room()
        self._lent_bytes = 0  # the size of the spare before it yielded its room
        self.given_up = 0  # how often something was given up for lack of room

    def has_room(self, free_bytes: int) -> bool:
        """Whether there is room for a segment that is not indispensable."""
        return not self._is_paused and free_bytes >= 2 * self._reserve_bytes

    def holds(self, needed_bytes: int) -> bool:
        """Whether a segment of this size is ready, and so needs no room."""
        return needed_bytes <= max(self._spare.filled, self._reserve_bytes if self._reserve.is_whole else 0)

    def load(self) -> None:
        self._reserve.load()

    @property
    def is_yielding(self) -> bool:
        """Whether all free room is left to a snapshot. The reserve must be whole for that."""
        return self._yields_room and self._reserve.is_whole

    def yield_room(self, is_wanted: bool) -> None:
        """Leave the room of the spare to a snapshot that will free more, if the reserve is whole.

        Otherwise the spare could take the last room of a full disk, and the snapshot would find none.
        """
        self._yields_room = is_wanted
        if self.is_yielding:
            self._lent_bytes = max(self._lent_bytes, self._spare.filled)
            self._spare.discard()

    def spare_bytes(self) -> int:
        """The room that yield_room() leaves to a snapshot."""
        return max(self._lent_bytes, self._spare.filled)

    def owed_bytes(self) -> int:
        """How much of the free room the spare takes back when the snapshot has ended, even if that failed.

        Without this, a disk that is full would seem to have room until the spare is filled again.
        """
        if self._spare.filled >= self._lent_bytes:
            self._lent_bytes = 0
        return max(0, self._lent_bytes - self._spare.filled)

    def fill(self, goal_bytes: int) -> int:
        """Write at most a few slices: of the spare if it is behind, otherwise of an unfinished reserve.

        Return the largest goal that needs no more work; 0 while filling is paused or there is no reserve.
        """
        if self._is_paused or self.is_yielding:
            return 0
        goal_bytes = min(goal_bytes, self._spare.filled + MAX_SLICES * self._slice_bytes)
        try:
            if not self._spare.fill(goal_bytes) and not self._reserve.is_whole:
                self._reserve.fill()
        except DiskFull as full:
            self.note(full)
        return self._spare.filled if self._reserve.is_whole else 0

    def name(
        self, sequence: int, begin: Begin, goal_bytes: int, needed_bytes: int = 1
    ) -> tuple[SegmentWriter, Descriptor, int]:
        """Make the next segment, durably. Return its writer, descriptor and number of zeros.

        It has at least `needed_bytes` zeros. If the disk is full and the spare has fewer, the reserve is
        used. Without a reserve, any spare has to do.
        """
        least_bytes = needed_bytes if self._reserve.is_whole else 1
        self._lent_bytes = 0  # this segment takes what it needs, and the next spare begins with nothing
        try:
            return self._spare.name(sequence, begin, goal_bytes, least_bytes)
        except DiskFull as full:
            self.note(full)
            self._spare.discard()
            if not self._reserve.is_whole:
                raise self._disk.give_in(full) from full
        log.warning("the reserve becomes segment=%d: there is no room for another", sequence)
        return self._reserve.name(sequence, begin)

    def note(self, full: DiskFull) -> None:
        """Something was given up for lack of room, so fill nothing until the next check()."""
        if isinstance(full, NoDescriptor):
            log.warning("no_descriptor=%s reason=%r given up, to be tried again", full.path, full.cause)
            self._is_paused = True
            return  # the disk has room, and puts go on
        if not self._is_told:
            log.warning("disk_full=%s reason=%r given up, to be tried again", full.path, full.cause)
        self._is_told = self._gave_up = self._is_paused = True
        self.given_up += 1

    def check(self, free_bytes: int) -> bool:
        """Try again to fill, unless the disk is still full.

        Return whether something was given up since the last check, or the disk is still full.
        """
        if self._is_paused and free_bytes < 2 * self._reserve_bytes:
            return True
        gave_up, self._gave_up, self._is_paused = self._gave_up, False, False
        if not self._reserve.is_whole:
            self.fill(0)
        self._is_told = gave_up or self._gave_up
        return self._is_told

    def close(self) -> None:
        self._spare.discard()
        self._reserve.discard()
