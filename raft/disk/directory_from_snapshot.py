"""Makes a data directory from a snapshot, for a node of a new cluster.

The identity is written last. Until then a file called `restoring` marks the directory as unfinished: no node
starts in it, and the restore can be repeated. docs/restore.md tells when to use this.
"""

import os
from collections.abc import Collection, Iterable
from contextlib import suppress
from pathlib import Path

from raft.core.entries import HardState, SnapshotMeta
from raft.disk.data_directory import (
    DRAFT_NAME,
    IDENTITY_NAME,
    LOG_NAME,
    NO_DATA_NAMES,
    PENDING_IDENTITY_NAME,
    RESTORING_NAME,
    DataDirectory,
)
from raft.disk.file_system import FailStop, Files, OsFiles, names_in
from raft.disk.wal import WriteAheadLog
from raft.storage import CorruptSnapshot, StorageError, WrongDirectory

NAME_ANOTHER = "Nothing was changed: name a directory that is empty, or not there yet."


def restore_directory(
    path: Path,
    cluster_id: str,
    node_id: str,
    storage_id: str,
    meta: SnapshotMeta,
    content: Iterable[bytes],
    files: Files | None = None,
) -> None:
    """Make `path`, durably, the directory of a node whose log begins right after the snapshot `meta`.

    The configuration in `meta` has the members of the new cluster. All of them begin with the same snapshot,
    so no member lacks anything committed. Raises WrongDirectory if the directory has other files,
    DirectoryInUse and StorageFailed. If `meta` has the size 0, nobody has measured `content` before.
    """
    _NewDirectory(path, cluster_id, node_id, storage_id, meta, content, files).close()


def check_free(path: Path) -> None:
    """Raise WrongDirectory if restore_directory() would refuse the content of `path`."""
    with suppress(OSError):  # the restore meets that error, too, or makes the directory
        _check_names(path, os.listdir(path), OsFiles())


def _check_names(path: Path, names: Collection[str], files: Files) -> None:
    leftovers = {LOG_NAME, DRAFT_NAME, RESTORING_NAME} if _is_unfinished(names) else set()
    if (
        PENDING_IDENTITY_NAME in names
        and IDENTITY_NAME not in names
        and not names_in(FailStop(files), path / LOG_NAME)
    ):
        leftovers.add(LOG_NAME)  # a node has moved its data aside, and left the folder
    strangers = sorted(set(names) - leftovers - NO_DATA_NAMES)
    if strangers:
        raise WrongDirectory(
            path, "content", expected="an empty directory", found=strangers[0], remedy=NAME_ANOTHER
        )


class _NewDirectory(DataDirectory):
    """A data directory that is made from a snapshot. It must be new, or left by an interrupted restore."""

    def __init__(
        self,
        path: Path,
        cluster_id: str,
        node_id: str,
        storage_id: str,
        meta: SnapshotMeta,
        content: Iterable[bytes],
        files: Files | None,
    ) -> None:
        self._meta = meta
        self._content = content
        # The members are in the log, so the identity has none.
        super().__init__(path, cluster_id, node_id, files, storage_id=storage_id, members={})

    def _check(self, names: Collection[str]) -> None:
        _check_names(self.path, names, self._files)

    def _claim(self, names: Collection[str]) -> None:
        path, disk, files = self.path, self._disk, self._files
        self._begin(names)
        self._fill()
        self._write_identity(draft_is_there=False)
        disk.call(path, files.unlink, path / RESTORING_NAME)
        disk.call(path, files.fsync_directory, path)

    def _begin(self, names: Collection[str]) -> None:
        """Mark the directory durably as unfinished, and delete what an interrupted restore left."""
        path, disk, files = self.path, self._disk, self._files
        marker, log, draft = path / RESTORING_NAME, path / LOG_NAME, path / DRAFT_NAME
        if not _is_unfinished(names):
            disk.close(disk.call(marker, files.create, marker))
        # An interrupted restore may have made the file without a sync.
        disk.call(path, files.fsync_directory, path)
        if LOG_NAME in names:
            for name in disk.call(log, files.list_directory, log):
                disk.call(log / name, files.unlink, log / name)
            disk.call(log, files.fsync_directory, log)
        if DRAFT_NAME in names:
            disk.call(draft, files.unlink, draft)

    def _fill(self) -> None:
        """Write the log of a follower that has just installed the snapshot: in its term, without a vote."""
        meta, log_path = self._meta, self.path / LOG_NAME
        WriteAheadLog.create(log_path, self._files, self.identity)
        log = WriteAheadLog(log_path, self._files, self.identity)
        try:
            log.load()
            log.append(HardState(meta.term, None, meta.index), None)
            log.begin_snapshot(meta.index, meta.term, meta.configuration)
            for data in self._content:
                log.append_snapshot(data)
            written = log.commit_snapshot(replaces_log=True)
            if meta.size_bytes and written != meta:
                raise CorruptSnapshot(log_path, f"{written[3:]} was written of {meta[3:]}")
        except StorageError:
            log.close()
            raise
        # Any other error ends the process, and nothing more is written.
        log.close()


def _is_unfinished(names: Collection[str]) -> bool:
    return RESTORING_NAME in names and IDENTITY_NAME not in names
