"""The slow work on an archive: takes base backups, merges small log files, and deletes what is surplus.

It runs beside the archiver, which therefore never waits for it. It deletes only what the catalog shows to be
needless, and no later file makes such a file needed again. So several keepers may work on one archive.
It compares the files that overlap before it deletes or merges any, because they alone may show a fork.
"""

import time
from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import Final

from kvstore.archive.catalog import FORKED_NAME, PREFIXES, Base, Catalog, LogFile, Mark, time_of
from kvstore.archive.errors import ArchiveUnavailable, DamagedArchive, FileMissing, WrongArchive
from kvstore.archive.fork import dispute, why_disputed
from kvstore.archive.heartbeat import HEARTBEAT_NAME
from kvstore.archive.log_file import Content, decode_log_file, encode_log_file
from kvstore.archive.overlaps import Overlaps, first_difference, hashes_of
from kvstore.archive.owner import Owner, of_another, read_owner, read_record, write_owner, write_record
from kvstore.archive.policy import POLICY_NAME, Policy, read_policy, write_policy
from kvstore.archive.rotation import merges, surplus
from kvstore.archive.storage import Storage, no_scratch, not_kept, read_catalog, scratch_file
from kvstore.backup.backup_file import reading
from kvstore.backup.loading import restore_on_trial
from kvstore.client import Client
from kvstore.errors import AssentError
from raft.storage import CorruptSnapshot, UnknownFormat

TIDY_SECONDS: Final = 60
CLOCKS_DIFFER_MS: Final = 5000  # up to here, the history's time and the archiver's clock count as the same
_TRY_AGAIN: Final = "It is not stored; the next try takes a new one."


def store_log_file(storage: Storage, log_file: LogFile, content: Content) -> None:
    """Writes a log file, and reads it back. Another archiver's log file of this name must agree."""
    with suppress(DamagedArchive, FileMissing):
        _check_stored(storage, log_file, content)
        return
    storage.write(log_file.name, encode_log_file(log_file, content))
    try:
        _check_stored(storage, log_file, content)
    except (DamagedArchive, FileMissing) as error:
        storage.delete(log_file.name)
        raise not_kept(storage, log_file.name, error) from None


def _check_stored(storage: Storage, log_file: LogFile, content: Content) -> None:
    stored = decode_log_file(log_file, storage.read(log_file.name))
    if stored.blocks != content.blocks:  # the same entries may be cut into other blocks
        position = first_difference(hashes_of(log_file, stored), hashes_of(log_file, content))
        if position is not None:
            raise dispute(
                storage,
                f"the archive has two pasts, as when an archiver runs on a copy of the disks: an archiver's "
                f"nodes and {log_file.name} differ from log index {log_file.first_index + position} on",
            )


class Keeper:
    """Owned by one thread. Its methods raise the errors of a backup, ArchiveUnavailable and WrongArchive."""

    def __init__(
        self,
        client: Client,
        storage: Storage,
        policy: Policy,
        *,
        warn: Callable[[str], None],
        unix_time: Callable[[], float] = time.time,
    ) -> None:
        self._client, self._storage, self._policy = client, storage, policy
        self._warn, self._unix_time = warn, unix_time
        self._spare: set[LogFile] = set()  # at the last tidying
        self._damaged: set[LogFile] = set()  # found while merging
        self._unchecked: Base | None = None  # it may be stored, and has not been read back
        self._overlaps = Overlaps(storage)
        self._has_noted_policy = False
        self.newest_base: Base | None = None  # in the last catalog

    def catalog(self, owner: Owner) -> Catalog:
        """Also makes sure that no other cluster's archiver has begun here, and that there is one past."""
        stored = read_owner(self._storage)
        if stored is None:
            write_owner(self._storage, owner)  # somebody has emptied the storage
        elif not stored.admits(owner) and not owner.admits(stored):
            raise of_another(self._storage, stored, owner)
        if self._unchecked is not None:
            with suppress(FileMissing):  # its upload has failed
                self._check(self._unchecked)
            self._unchecked = None
        catalog = read_catalog(self._storage)
        empty = [base.name for base in catalog.bases if not catalog.sizes[base.name]]
        for name in empty:  # release 0.3 stored such objects on macOS
            self._warn(f"{name} in {self._storage.address} is empty, so it is deleted")
            self._storage.delete(name)
        catalog = read_catalog(self._storage) if empty else catalog
        self.newest_base = max(catalog.bases, default=None)
        self._check_overlaps(catalog)
        return catalog

    def note_replaced(self, replaced: Iterable[tuple[str, int]]) -> None:
        """Lets the archive's first cluster name its predecessors, as the folder of each later one does."""
        if (record := read_record(self._storage)) and not record.number:
            ids = tuple(each for each, _ in replaced if each != record.owner.cluster_id)
            if ids != record.replaced:
                write_record(self._storage, record._replace(replaced=ids))

    def _check_overlaps(self, catalog: Catalog) -> None:
        """Compares what a restore of the newest moment would, and what is about to be deleted as spare."""
        if why := why_disputed(self._storage, catalog):
            raise WrongArchive(why)
        index = catalog.index_before(catalog.bases[-1]) if catalog.bases else 0
        index = min([index, *(each.first_index - 1 for each in catalog.spare)])
        self._overlaps.forget_all_but(catalog)
        if fork := self._overlaps.fork(catalog, index):
            raise dispute(self._storage, str(fork))

    def is_emptied(self) -> bool:
        """Reads one small file, so it may be asked often. Other failures are for the next round to tell."""
        with suppress(ArchiveUnavailable):
            return read_owner(self._storage) is None
        return False

    def has_met_fork(self) -> bool:
        """Whether any archiver has refused nodes. It is as cheap as is_emptied()."""
        with suppress(ArchiveUnavailable, DamagedArchive, FileMissing):
            self._storage.read(FORKED_NAME)
            return True
        return False

    def tell_of_loss(self) -> None:
        self._warn(
            f"files have vanished from {self._storage.address}: check that its disk is mounted, and that "
            "nothing else deletes there. The archive goes on from a new base backup"
        )

    def is_base_due(self, catalog: Catalog, needed_index: int, doubted_index: int) -> bool:
        if not catalog.bases or catalog.restorable_index < max(catalog.last_index, needed_index):
            return True
        newest = catalog.bases[-1]
        if any(log_file.last_index > newest.log_index for log_file in self._damaged):
            return True
        if newest.log_index <= doubted_index < catalog.last_index:
            return True
        age_seconds = self._unix_time() - newest.mark.time_ms / 1000
        # Also after a base from the future: a clock was wrong.
        return catalog.last_index > newest.log_index and abs(age_seconds) >= self._policy.every

    def take_base(self, owner: Owner, least_index: int, save_log: Callable[[int], None]) -> Base:
        """Stores a backup of the present, once it has been restored on trial, and reads it back.

        `save_log` returns once the log is saved up to an index. Only that log tells of which past a base is.
        """
        began_ms = int(1000 * self._unix_time())
        try:
            with scratch_file() as copy:
                with copy.open("wb") as file:
                    seconds = self._client.lowlevel.timeout_seconds
                    saved = self._client.cluster.save_snapshot(file, timeout_seconds=seconds)
                status = restore_on_trial(copy, remedy=_TRY_AGAIN)
                origin, time_ms = status["origin"], status["history_time_ms"]
                assert isinstance(origin, int) and isinstance(time_ms, int)
                if not owner.admits(found := Owner(saved.cluster_id, origin)):
                    raise of_another(self._storage, owner, found)
                if saved.log_index < least_index:  # the archiver finds out why
                    raise AssentError(f"{saved.node} is behind the archive. Its backup is not stored")
                save_log(saved.log_index)
                base = self._unchecked = Base(
                    saved.log_index, Mark(saved.revision, self._time(began_ms, time_ms))
                )
                self._storage.upload(base.name, copy)
        except OSError as error:
            raise no_scratch(error) from error
        try:
            self._check(base)
        except FileMissing as error:
            raise not_kept(self._storage, base.name, error) from None
        return base

    def _time(self, began_ms: int, history_ms: int) -> int:
        """The time in the name of a base. Rotation goes by it, so a history far ahead does not count."""
        if history_ms <= 1000 * self._unix_time() + CLOCKS_DIFFER_MS:
            return max(began_ms, history_ms)
        self._warn(
            f"the cluster's history is at {time_of(history_ms).astimezone():%Y-%m-%d %H:%M:%S %z}, ahead of "
            "this machine's clock. Check the clocks with `assent doctor`, and restore by revision meanwhile"
        )
        return began_ms

    def _check(self, base: Base) -> None:
        """Deletes a base that does not come back whole: its name would let rotation delete good ones."""
        try:
            with self._storage.fetched(base.name) as file, reading(file):
                self._unchecked = None
        except (CorruptSnapshot, UnknownFormat, DamagedArchive) as error:
            self._storage.delete(base.name)
            self._unchecked = None
            raise not_kept(self._storage, base.name, getattr(error, "reason", error)) from None

    def prune(self, catalog: Catalog) -> Catalog:
        """Deletes what is surplus, which needs no room. Returns what is left."""
        sizes = dict(catalog.sizes)
        for name in surplus(catalog, self._policy, int(1000 * self._unix_time())):
            self._storage.delete(name)
            del sizes[name]
        return catalog if len(sizes) == len(catalog.sizes) else Catalog(sizes)

    def tidy(self, catalog: Catalog) -> None:
        """Merges small log files, and deletes those that are merged. Once a round."""
        # A spare log file stays for one more round, for a reader that has listed it and not the merged one.
        spare, self._spare = self._spare.intersection(catalog.spare), set(catalog.spare)
        for log_file in sorted(spare):
            self._storage.delete(log_file.name)
        self._storage.sweep((*PREFIXES, HEARTBEAT_NAME))
        self._note_policy(catalog)
        self._damaged.intersection_update(catalog.log_files)
        left_out = {each.name for each in (*catalog.spare, *self._damaged)}
        for run in merges(
            Catalog({name: size for name, size in catalog.sizes.items() if name not in left_out})
        ):
            self._merge(run)

    def _note_policy(self, catalog: Catalog) -> None:
        is_there = POLICY_NAME in catalog.sizes
        if (is_there and not self._has_noted_policy) or (not is_there and self._policy != Policy()):
            with suppress(DamagedArchive):
                self._has_noted_policy = read_policy(self._storage) == self._policy
            if not self._has_noted_policy:
                write_policy(self._storage, self._policy)

    def _merge(self, run: list[LogFile]) -> None:
        contents = []
        for log_file in run:
            try:
                contents.append(decode_log_file(log_file, self._storage.read(log_file.name)))
            except FileMissing:
                return  # another keeper was quicker
            except DamagedArchive as error:
                self._damaged.add(log_file)
                self._warn(f"{error}. Its changes cannot be restored until the next base backup")
                return
        merged = LogFile(run[0].first_index, run[-1].last_index, max(log_file.mark for log_file in run))
        blocks = [block for content in contents for block in content.blocks]
        content = Content(contents[0].cluster_id, max(each.rules for each in contents), blocks)
        store_log_file(self._storage, merged, content)
        self._overlaps.note_merged(merged, run)
