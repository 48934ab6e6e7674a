"""Can the store restore this snapshot? If not, the error names the file and says what to do.

An intact file may have content that the store cannot restore. So every snapshot is restored through here: at
a start, on a follower that received one, and in memory, for commands that only look at it.
"""

from contextlib import closing
from pathlib import Path

from kvstore.state_machine.snapshot_format import FORMAT_VERSION, CorruptState, UnknownState
from kvstore.state_machine.state_machine import StoreMachine
from raft.core.crc import crc32
from raft.core.entries import Index, SnapshotMeta
from raft.disk.file_system import FailStop, Files
from raft.disk.snapshot_files import SnapshotReader
from raft.state_machine import Restorer, restore_all
from raft.storage import (
    A_LATER_VERSION,
    READ_WITH_A_LATER_VERSION,
    REPLACE_THE_MEMBER,
    CorruptSnapshot,
    StorageError,
    UnknownFormat,
)

_SLICE_BYTES = 256 << 10


class UnusableSnapshot(CorruptSnapshot):
    """The file is intact, but the store cannot restore its content."""

    def __str__(self) -> str:
        what = f"the snapshot {self.file} is whole, and the store cannot restore it"
        return f"{what}: log index {self.index}: {self.reason}. {self.remedy}"


class UnknownContent(UnknownFormat):
    """The content of a snapshot has a format version that this program cannot read."""

    __slots__ = ("index",)

    def __init__(self, file: Path, index: Index, found: int, remedy: str) -> None:
        super().__init__(file, found, FORMAT_VERSION, remedy)
        self.index = index

    @property
    def what(self) -> str:
        return f"the content of {self.path} (log index {self.index})"


class CheckedRestore:
    """Restores one snapshot file into a store. An error names the file, and says what to do.

    Implements Restorable and Restorer of `raft.state_machine`.
    """

    def __init__(
        self,
        machine: StoreMachine,
        file: Path,
        index: Index,
        *,
        remedy: str = REPLACE_THE_MEMBER,
        later_remedy: str = A_LATER_VERSION,
    ) -> None:
        """`index` is the last log index in the snapshot, according to its file."""
        self._machine = machine
        self._file = file
        self._index = index
        self._remedy = remedy
        self._later_remedy = later_remedy

    def restorer(self) -> Restorer:
        self._restorer = self._machine.restorer()
        return self

    def feed(self, data: bytes) -> None:
        """Raises UnusableSnapshot and UnknownContent."""
        try:
            self._restorer.feed(data)
        except CorruptState as error:
            raise self._refusal(error) from error

    def finish(self) -> None:
        """Raises UnusableSnapshot, also if the content ends at a different index than the file says.

        With such a snapshot, commands would be applied twice or never.
        """
        try:
            self._restorer.finish()
            if self._machine.applied_index != self._index:
                raise CorruptState(f"it ends at index {self._machine.applied_index}")
        except CorruptState as error:
            raise self._refusal(error) from error

    def _refusal(self, error: CorruptState) -> StorageError:
        if isinstance(error, UnknownState):
            return UnknownContent(self._file, self._index, error.version, self._later_remedy)
        return UnusableSnapshot(self._file, str(error), index=self._index, remedy=self._remedy)


def restored_in_memory(
    reader: SnapshotReader,
    file: Path,
    *,
    remedy: str = REPLACE_THE_MEMBER,
    later_remedy: str = READ_WITH_A_LATER_VERSION,
) -> StoreMachine:
    """Return a new store with the content of the snapshot. Raises UnusableSnapshot and UnknownContent."""
    machine, meta = StoreMachine.offline(), reader.meta
    starts = range(0, meta.size_bytes, _SLICE_BYTES)
    restore = CheckedRestore(machine, file, meta.index, remedy=remedy, later_remedy=later_remedy)
    restore_all(restore, (reader.read(start, _SLICE_BYTES) for start in starts))
    return machine


def measured(meta: SnapshotMeta, machine: StoreMachine) -> SnapshotMeta:
    """Return `meta` with the size and checksum of the machine's snapshot, which a file needs beforehand."""
    size_bytes = checksum = 0
    for data in machine.snapshot():
        size_bytes += len(data)
        checksum = crc32(data, checksum)
    return meta._replace(size_bytes=size_bytes, checksum=checksum)


def why_unusable(file: Path, files: Files, cluster_id: str) -> StorageError | None:
    """Restore an intact snapshot of a node in memory. Return the refusal, None if there is none."""
    with closing(SnapshotReader(file, FailStop(files), cluster_id)) as reader:
        try:
            restored_in_memory(reader, file, later_remedy=A_LATER_VERSION)
        except (UnusableSnapshot, UnknownContent) as error:
            return error
    return None
