"""Copies committed log entries from the nodes into an archive. `keeper.py` adds the base backups (bases).

The archiver applies no entry, and holds at most one log file in memory. Its only state is the archive's last
index, which it reads from the files. So it may be killed at any moment.
"""

import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Final

from kvstore.archive.catalog import FORKED_NAME, Catalog, Gap, LogFile, Mark
from kvstore.archive.errors import ArchiveUnavailable, WrongArchive
from kvstore.archive.feed import Feed, Fetched, Saved
from kvstore.archive.fork import Tail, dispute, forked, read_tail, why_disputed
from kvstore.archive.keeper import store_log_file
from kvstore.archive.log_file import Content, block_of
from kvstore.archive.owner import NEW_ARCHIVE, OtherCluster, Owner, of_another, read_owner, write_owner
from kvstore.archive.storage import Storage, read_catalog
from kvstore.backup.encryption import WrongKey
from kvstore.client import ClusterMismatch, NodeStatus
from kvstore.errors import AssentError, NoLeader, PermissionDenied, Unreachable

LOG_FILE_BYTES: Final = 4 << 20  # a log file ends with the block that crosses this size
# Entries saved from before the index where the archive begins or resumes, to compare logs by.
FIRST_ENTRIES: Final = 4
ATTEMPT_SECONDS: Final = 0.7  # the timeout for one node, while there are others to try
TELL_SECONDS: Final = 2.0
# How long a successful comparison of the logs is trusted. Nodes cannot be rolled back and overtake the
# archive again in less time.
SURE_SECONDS: Final = 30.0
# Errors that a retry, or another node, would not cure.
LASTING: Final = (WrongArchive, WrongKey, PermissionDenied, ClusterMismatch)


class _Draft:
    """The entries after `index` that will form the next log file.

    `tail` has the digests of the archive's last entries, including these.
    """

    def __init__(self, index: int, tail: Tail) -> None:
        self.first_index, self.last_index, self.tail = index + 1, index, tail
        self.blocks: list[bytes] = []
        self.rules = self.size_bytes = 0

    def add(self, fetched: Fetched) -> None:
        self.blocks.append(block_of(fetched.batch.encode()))
        self.size_bytes += len(self.blocks[-1])
        self.last_index, self.rules = fetched.batch.last_index, fetched.rules
        self.tail = self.tail.then(fetched.batch)


class Archiver:
    """Follows the cluster's log, and writes it to the archive.

    Owned by one thread. Other threads read its fields, and the thread that adds base backups (`keeper.py`)
    sets `needed_index`, `based_index`, `listed_index` and `has_met_fork`.
    """

    def __init__(
        self,
        feed: Feed,
        endpoints: Sequence[str],
        storage: Storage,
        *,
        timeout_seconds: float,
        warn: Callable[[str], None],
        now: Callable[[], float] = time.monotonic,
    ) -> None:
        """Reads the archive's state from `storage`. Raises ArchiveUnavailable and WrongArchive."""
        self._feed, self._storage, self._warn, self._now = feed, storage, warn, now
        self._given = list(endpoints)
        # The given endpoints, and later those of the other members too. The last one that worked comes first.
        self._endpoints = list(endpoints)
        self._timeout_seconds = timeout_seconds
        self._attempt_seconds = timeout_seconds  # a distant node's first answer takes long
        catalog = read_catalog(storage)
        self._stored_owner = read_owner(storage)
        if self._stored_owner is None and catalog.last_index:
            raise WrongArchive(
                f"{storage.address} has backups, but does not say of which cluster. {NEW_ARCHIVE}"
            )
        self.owner: Owner | None = None  # the archive's cluster; None until the nodes prove to belong to it
        self.status: NodeStatus | None = None  # the latest status from that cluster
        # Continue after the last log file or gap. A base backup may be further ahead, but the entries before
        # it are still wanted.
        ends = [(log_file.last_index, log_file.mark) for log_file in catalog.log_files[-1:]]
        ends += [(gap.last_index, ends[0][1] if ends else Mark()) for gap in catalog.gaps]
        self.saved_index, self._mark = max(ends or catalog.bases or [(0, Mark())])
        # The saved entries are useful only once this index can be restored, which needs a base backup.
        self.needed_index = self.saved_index
        self.based_index = catalog.restorable_index
        self._complete_at: float | None = None  # all writes acknowledged before this time are saved
        self._tell_at = 0.0
        self._tail, self.has_met_fork = read_tail(storage, catalog), catalog.has_met_fork
        self._last_base = max(catalog.bases, default=None)
        self._sure_until = 0.0  # until this time, the nodes' log is trusted to continue the archive
        self._why_disputed = why_disputed(storage, catalog)
        self.listed_index = 0  # the last index that any archiver had saved when the files were last listed
        # The log up to this index could not be compared with the nodes', so a newer base backup is needed.
        # The same holds for a base backup that is ahead of the saved log.
        self.doubted_index = catalog.last_index if catalog.last_index > self.saved_index else 0

    def catch_up(self) -> None:
        """Saves all writes that were acknowledged before this call.

        Raises a node's error, or ArchiveUnavailable.
        """
        began_at = self._now()
        try:
            self._from_any_node()
        except (ArchiveUnavailable, *LASTING):
            raise
        except AssentError:
            self._attempt_seconds = self._timeout_seconds
            try:
                self._drain()
            finally:
                self._sure_until = 0.0
            raise
        self._attempt_seconds = min(ATTEMPT_SECONDS, self._timeout_seconds)
        self._complete_at = began_at
        if self._now() >= self._tell_at:
            self.tell()

    def tell(self) -> None:
        """Tells all members how far the archive has got, since any of them may be asked for entries next."""
        self._tell_at = self._now() + TELL_SECONDS
        self._feed.tell(self._endpoints, self._saved())

    def _from_any_node(self) -> None:
        errors: list[AssentError] = []
        ahead: NodeStatus | None = None  # a node that has compacted what the archive needs next
        ahead_endpoint = ""
        asked: set[str] = set()
        while endpoint := next((each for each in self._endpoints if each not in asked), ""):
            asked.add(endpoint)
            try:
                listed_index = self.listed_index  # read before the status, which must then cover it
                self._feed.confirm(endpoint, self._attempt_seconds)
                status = self._feed.status(endpoint, self._attempt_seconds)
                named = status.way_to(status.node, endpoint)
                if endpoint not in (named, status.ways()[status.node]):
                    # The endpoint is not the node's own, and a load balancer may switch nodes at any time.
                    # Use the node's own endpoint.
                    self._endpoints = list(dict.fromkeys([named, *self._endpoints]))
                    continue
                if not self.saved_index:
                    self._hold_present(endpoint, status)
                self._check_owner(status)
                self._check_log(endpoint, status)
                self._check_listed(endpoint, status, listed_index)
                others = [way for name, way in status.ways(endpoint).items() if name != status.node]
                self._endpoints = list(dict.fromkeys([endpoint, *self._given, *others]))
                if self.saved_index and self._copy(endpoint, status):
                    return
                ahead, ahead_endpoint = status, endpoint
                if not self.saved_index:
                    break
                self._hold_present(endpoint, status)
            except (ArchiveUnavailable, *LASTING):
                raise
            except AssentError as error:
                errors.append(error)
        # A node that was only slow may still have the entries. So retry with the full timeout before
        # accepting a gap.
        if ahead is None or (errors and self.saved_index and self._attempt_seconds < self._timeout_seconds):
            # Prefer the error of a node that answered.
            raise min(errors, key=lambda error: isinstance(error, Unreachable))
        catalog = read_catalog(self._storage) if self.saved_index else Catalog({})
        # Another archiver has saved more, so continue from its last file.
        if catalog.log_files and catalog.log_files[-1].last_index > self.saved_index:
            self._tail, self._sure_until = read_tail(self._storage, catalog), 0.0
            _, self.saved_index, self._mark = catalog.log_files[-1]
            self._from_any_node()
        else:
            self._skip_to(ahead_endpoint, ahead)

    def _drain(self) -> None:
        """Saves what the nodes have applied although they have no majority, since they may never recover."""
        for endpoint in self._endpoints if self.owner and self.saved_index else ():
            with suppress(AssentError):
                status = self._feed.status(endpoint, ATTEMPT_SECONDS)
                if Owner(status.cluster_id, status.origin) == self.owner and not status.fenced:
                    is_ahead = status.applied_index > self.saved_index
                    if is_ahead and self._compare(endpoint, self._tail.first_index) is not False:
                        self._copy(endpoint, status)

    def _hold_present(self, endpoint: str, status: NodeStatus) -> None:
        """Asks the node to keep its log from its applied index on, where the archive may have to resume.

        This is sent before any slow call to the storage, during which the node could compact its log.
        """
        self._feed.tell([endpoint], Saved(status.applied_index, 0))

    def _check_owner(self, status: NodeStatus) -> None:
        found, stored = Owner(status.cluster_id, status.origin), self._stored_owner
        if stored and not stored.admits(found):
            raise OtherCluster(str(of_another(self._storage, stored, found)), found, status.replaced)
        if found != stored:
            write_owner(self._storage, found)
        self._stored_owner = found

    def _check_log(self, endpoint: str, status: NodeStatus) -> None:
        """Raises if the nodes' log has diverged from the archive's.

        The archive records the refusal in a file, because the nodes will soon compact the entries that prove
        it.
        """
        if self._why_disputed:
            raise WrongArchive(self._why_disputed)
        has_met_fork = self.has_met_fork  # read before the comparison, so that a flag set meanwhile stays
        if why := self._why_forked(endpoint, status):
            with suppress(ArchiveUnavailable):
                self._storage.write(FORKED_NAME, b"")
            raise forked(self._storage, why)
        if has_met_fork:  # these nodes have proved to continue the archive
            with suppress(ArchiveUnavailable):
                self._storage.delete(FORKED_NAME)
            self.has_met_fork = False
        self._sure_until = self._now() + SURE_SECONDS
        self.status, self.owner = status, self._stored_owner

    def _check_listed(self, endpoint: str, status: NodeStatus, listed_index: int) -> None:
        """Raises if another archiver has saved entries beyond these nodes' log.

        That happens if the other archiver runs on a copy of the cluster that is ahead, whose files do not
        overlap with this archiver's yet.
        """
        if status.applied_index < listed_index:
            self._feed.confirm(endpoint, self._attempt_seconds)  # the node may have restarted
            if self._feed.status(endpoint, self._attempt_seconds).applied_index >= listed_index:
                raise NoLeader(f"{status.node} was behind the others")
            raise dispute(
                self._storage,
                "the archive has two pasts, as when an archiver runs on a copy of the disks: an archiver had "
                f"saved {self._mark}, and its nodes lack what another one has added from log index "
                f"{self.saved_index + 1} on",
            )

    def _why_forked(self, endpoint: str, status: NodeStatus) -> str:
        base = self._last_base
        index = max(self.saved_index, base.log_index if base else 0)
        revision = max(self._mark.revision, base.mark.revision if base else 0)
        if status.applied_index < index or status.revision < revision:
            # Ask again, since the node may have restarted after it confirmed that it is up to date.
            self._feed.confirm(endpoint, self._attempt_seconds)
            now = self._feed.status(endpoint, self._attempt_seconds)
            if now.applied_index < index or now.revision < revision:
                return (
                    f"they are at log index {now.applied_index} and revision {now.revision}, and the archive "
                    f"has reached {index} and {revision}"
                )
            raise NoLeader(f"{status.node} was behind the others")
        is_sure = self._now() < self._sure_until
        if not self.saved_index or (is_sure and status.applied_index == self.saved_index):
            return ""
        is_same = None if is_sure else self._compare(endpoint, self._tail.first_index)
        if is_same is None and not is_sure and self.has_met_fork:
            return (
                f"the file {FORKED_NAME} there says that an archiver has refused nodes before, and the "
                "entries can no longer be compared. If those were other nodes, and only these have written "
                "the archive, delete that file. Otherwise these are the refused ones"
            )
        if is_same is None:
            is_same = self._compare(endpoint, self.saved_index)
        if is_same is None and not is_sure:
            self.doubted_index = self.saved_index
        return f"their entries up to log index {self.saved_index} differ" if is_same is False else ""

    def _compare(self, endpoint: str, first_index: int) -> bool | None:
        """Whether the node's entries from `first_index` on equal the saved ones.

        None if a side lacks them.
        """
        if not self._tail.first_index <= first_index <= self._tail.last_index == self.saved_index:
            return None
        while first_index <= self.saved_index:
            fetched = self._feed.fetch(endpoint, first_index, self.saved_index, self._saved())
            if fetched is None:
                return None
            if not self._tail.has(fetched.batch):
                return False
            first_index = fetched.batch.last_index + 1
        return True

    def _copy(self, endpoint: str, status: NodeStatus) -> bool:
        """Saves the entries that the node had applied at `status`.

        Returns False if the node has already compacted the next entry that is needed.
        """
        while self.saved_index < status.applied_index:
            draft = _Draft(self.saved_index, self._tail)
            try:
                while draft.last_index < status.applied_index and draft.size_bytes < LOG_FILE_BYTES:
                    first_index = draft.last_index + 1
                    fetched = self._feed.fetch(endpoint, first_index, status.applied_index, self._saved())
                    if fetched is None:
                        return False
                    draft.add(fetched)
            except AssentError:
                self._write(draft, status)  # save what was fetched, since the node may be gone for good
                raise
            self._write(draft, status)
        return True

    def _write(self, draft: _Draft, status: NodeStatus) -> None:
        if draft.blocks:
            is_whole = draft.last_index == status.applied_index
            mark = Mark(status.revision, status.history_time_ms) if is_whole else self._mark
            log_file = LogFile(draft.first_index, draft.last_index, mark)
            store_log_file(self._storage, log_file, Content(status.cluster_id, draft.rules, draft.blocks))
            self.saved_index, self._mark, self._tail = draft.last_index, mark, draft.tail

    def _skip_to(self, endpoint: str, status: NodeStatus) -> None:
        """Skips to the node's applied index, and records any gap.

        The next base backup then lies within the saved log.
        """
        mark = Mark(status.revision, status.history_time_ms)
        if self.saved_index:
            known = [base.mark for base in read_catalog(self._storage).bases] + [self._mark]
            self._storage.write(Gap(self.saved_index + 1, status.applied_index).name, b"")
            self._warn(
                f"the archive has fallen behind what the nodes keep: the changes between {max(known)} and "
                f"{mark} are missing in it. It goes on from a new base backup"
            )
        self.needed_index = self.saved_index = status.applied_index
        self._mark = mark
        # No restore needs these last few entries. They give the next start something to compare with the
        # nodes' log, even if no other entry has been saved by then.
        draft = _Draft(max(0, self.saved_index - FIRST_ENTRIES), Tail())
        while draft.last_index < self.saved_index:
            fetched = self._feed.fetch(endpoint, draft.last_index + 1, self.saved_index, self._saved())
            if fetched is None:
                return
            draft.add(fetched)
        self._write(draft, status)

    def _saved(self) -> Saved:
        if self._complete_at is None or self.based_index < self.needed_index:
            return Saved(self.saved_index, 0)
        return Saved(self.saved_index, max(1, int(1000 * (self._now() - self._complete_at))))
