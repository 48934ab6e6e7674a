"""Makes the directory of a stopped replica the beginning of another cluster, with the same commands.

The log is copied with the new configuration in place of *every* old one. A member that joins later reads the
log from its beginning, and an old configuration would bind it to the old cluster (raft/core/founding.py).

1. The copy is written to `recovering.tmp`, which a replica ignores.
2. It is renamed to `recovering`. From here on no replica starts, and a recovery only goes forward.
3. The old log is renamed to `before-recovery-…`, with the fence if there is one. The copy takes its place.
"""

import os
from collections.abc import Collection, Mapping
from contextlib import closing
from pathlib import Path

from raft.core.configuration_history import recovered_history
from raft.core.entries import EntryBatch, EntryKind, HardState
from raft.core.membership import RECOVERED, Configuration
from raft.core.ready import Right
from raft.disk.data_directory import LOG_NAME, RECOVERING_NAME, DataDirectory, read_identity
from raft.disk.fence_mark_file import FENCE_NAME
from raft.disk.file_system import Files, names_in
from raft.disk.wal import WriteAheadLog
from raft.storage import WrongDirectory

_DRAFT_NAME = f"{RECOVERING_NAME}.tmp"
_SLICE_BYTES = 1 << 20
_TAKE_ANOTHER = "Recover the directory of another replica."


def refound(
    path: Path, members: Mapping[str, str], files: Files, *, as_given: Mapping[str, str] | None = None
) -> None:
    """See raft.replica.recover(). `members` has endpoints of ZeroMQ.

    A replica whose logged address has no scheme uses another transport, and gets the addresses `as_given`.
    """
    cluster_id, node_id = read_identity(path, files)
    if node_id not in members:
        raise ValueError(f"{path} belongs to {node_id}: add that name to the members {sorted(members)}")
    with closing(_Survivor(path, cluster_id, node_id, files)) as survivor:
        survivor.refound(members, as_given or members)


class _Survivor(DataDirectory):
    def _check(self, names: Collection[str]) -> None:
        self._compare()
        path, log = self.path, self.path / LOG_NAME
        if self.founding.members is not None:
            remedy = "Use `assent cluster recover`."
            raise WrongDirectory(path, "content", expected="a replica's", found="a store's", remedy=remedy)
        # Whose data is the right one in a dispute, a person decides, and does so with this call.
        if (mark := self.fence().mark) is not None and not mark.is_disputed:
            raise WrongDirectory(path, "fence", expected="none", found=mark.reason, remedy=_TAKE_ANOTHER)
        if log.is_symlink() or log.is_mount():
            remedy = "It cannot be moved aside. Recover a copy that `cp -RL` has made."
            raise WrongDirectory(
                path, LOG_NAME, expected="a directory", found="a link or mount", remedy=remedy
            )

    def refound(self, members: Mapping[str, str], as_given: Mapping[str, str]) -> None:
        if RECOVERING_NAME in self._names():
            self._exchange()  # and then once more, because the members may differ this time
        self._copy_log(members, as_given)
        self._rename(_DRAFT_NAME, RECOVERING_NAME)
        self._exchange()

    def _first_configuration(self, members: Mapping[str, str]) -> bytes:
        own, storage_id = self.identity.node_id, int(self.founding.storage_id or "0", 16)
        others = members.keys() - {own}
        first = Configuration([own], others, addresses=members, incoming=others)
        first = first.with_storage_ids({own: storage_id} if storage_id else {})
        return first.founded(RECOVERED + os.urandom(4).hex()).encode()

    def _copy_log(self, members: Mapping[str, str], as_given: Mapping[str, str]) -> None:
        draft, files = self.path / _DRAFT_NAME, self._files
        with closing(self.open_log()) as old:
            found = old.load()
            if not found.last_index:
                raise WrongDirectory(self.path, "log", expected="entries", found=None, remedy=_TAKE_ANOTHER)
            former = recovered_history(Configuration(), found).in_force.addresses
            is_zeromq = "://" in former.get(self.identity.node_id, "://")
            configuration = self._first_configuration(members if is_zeromq else as_given)
            for name in names_in(self._disk, draft):
                self._disk.call(draft / name, files.unlink, draft / name)
            WriteAheadLog.create(draft, files, self.identity)
            with closing(WriteAheadLog(draft, files, self.identity)) as new:
                new.load()
                # The lost majority may have committed any entry, so all count as committed.
                new.append(HardState(found.hard_state.term, None, found.last_index), None)
                first_index = 1
                if (snapshot := found.snapshot) is not None:
                    first_index = snapshot.index + 1
                    new.begin_snapshot(snapshot.index, snapshot.term, configuration)
                    for offset in range(0, snapshot.size_bytes, _SLICE_BYTES):
                        size_bytes = min(_SLICE_BYTES, snapshot.size_bytes - offset)
                        new.append_snapshot(old.read_snapshot(snapshot.index, offset, size_bytes))
                    new.commit_snapshot(replaces_log=True)
                entries = [
                    (term, kind, configuration if kind == EntryKind.CONFIGURATION else body)
                    for term, kind, body in found.entries[first_index - found.first_index :]
                ]
                new.append(None, EntryBatch(first_index, entries))

    def _exchange(self) -> None:
        self.keep_right(Right.JOINED)  # or it could be taken for a wiped founder, which an old leader stops
        if FENCE_NAME in self._names():
            self._rename(FENCE_NAME, f"{LOG_NAME}/{FENCE_NAME}")
        if LOG_NAME in self._names():
            self._rename(LOG_NAME, f"before-recovery-{os.urandom(8).hex()}")
        self._rename(RECOVERING_NAME, LOG_NAME)

    def _rename(self, old: str, new: str) -> None:
        self._disk.call(self.path / old, self._files.rename, self.path / old, self.path / new)
        self._disk.call(self.path, self._files.fsync_directory, self.path)
