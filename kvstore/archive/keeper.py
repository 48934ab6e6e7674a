"""The slow work on an archive: takes base backups, merges small pieces, and deletes what is surplus.

It runs beside the archiver, which therefore never waits for it. It deletes only what the catalog shows to be
needless, and no later file makes such a file needed again. So several keepers may work on one archive.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from kvstore.archive.catalog import PREFIXES, Base, Catalog, Mark, Piece, time_of
from kvstore.archive.errors import DamagedArchive, FileMissing, PlaceFailed
from kvstore.archive.owner import Owner, of_another, read_owner, write_owner
from kvstore.archive.piece import Content, decode_piece, encode_piece
from kvstore.archive.place import Place, no_scratch, not_kept, read_catalog, scratch_file
from kvstore.archive.policy import POLICY_NAME, Policy, read_policy, write_policy
from kvstore.archive.rotation import merges, surplus
from kvstore.backup.backup_file import reading
from kvstore.backup.loading import restore_on_trial
from kvstore.client import Client
from kvstore.errors import AssentError
from raft.storage import CorruptSnapshot, UnknownFormat

TIDY_SECONDS: Final = 60
CLOCKS_DIFFER_MS: Final = 5000  # up to here, the history's time and the archiver's clock count as the same
_TRY_AGAIN: Final = "It is not stored; the next try takes a new one."


def store_piece(place: Place, piece: Piece, content: Content) -> None:
    """Writes a piece, and reads it back. Another archiver's piece of this name is as good."""
    place.write(piece.name, encode_piece(piece, content))
    try:
        decode_piece(piece, place.read(piece.name))
    except (DamagedArchive, FileMissing) as error:
        place.delete(piece.name)
        raise not_kept(place, piece.name, error) from None


class Keeper:
    """Owned by one thread. Its methods raise the errors of a backup, PlaceFailed and WrongArchive."""

    def __init__(
        self,
        client: Client,
        place: Place,
        policy: Policy,
        *,
        warn: Callable[[str], None],
        unix_time: Callable[[], float] = time.time,
    ) -> None:
        self._client, self._place, self._policy = client, place, policy
        self._warn, self._unix_time = warn, unix_time
        self._spare: set[Piece] = set()  # at the last tidying
        self._damaged: set[Piece] = set()  # found while merging
        self._unchecked: Base | None = None  # it may be stored, and has not been read back
        self._has_noted_policy = False
        self.newest_base: Base | None = None  # in the last catalog

    def catalog(self, owner: Owner) -> Catalog:
        """Also makes sure that no other cluster's archiver has begun here at the same moment."""
        stored = read_owner(self._place)
        if stored is None:
            write_owner(self._place, owner)  # somebody has emptied the place
        elif not stored.admits(owner) and not owner.admits(stored):
            raise of_another(self._place, stored, owner)
        if self._unchecked is not None:
            with suppress(FileMissing):  # its upload has failed
                self._check(self._unchecked)
            self._unchecked = None
        catalog = read_catalog(self._place)
        empty = [base.name for base in catalog.bases if not catalog.sizes[base.name]]
        for name in empty:  # version 0.3 stored such objects on macOS
            self._warn(f"{name} in {self._place.address} is empty, so it is deleted")
            self._place.delete(name)
        catalog = read_catalog(self._place) if empty else catalog
        self.newest_base = max(catalog.bases, default=None)
        return catalog

    def is_emptied(self) -> bool:
        """Reads one small file, so it may be asked often. Other failures are for the next round to tell."""
        with suppress(PlaceFailed):
            return read_owner(self._place) is None
        return False

    def tell_of_loss(self) -> None:
        self._warn(
            f"files have vanished from {self._place.address}: check that its disk is mounted, and that "
            "nothing else deletes there. The archive goes on from a new base backup"
        )

    def is_base_due(self, catalog: Catalog, needed_index: int, doubted_index: int) -> bool:
        if not catalog.bases or catalog.restorable_index < max(catalog.last_index, needed_index):
            return True
        newest = catalog.bases[-1]
        if any(piece.last_index > newest.log_index for piece in self._damaged):
            return True
        if newest.log_index <= doubted_index < catalog.last_index:
            return True
        age_seconds = self._unix_time() - newest.mark.time_ms / 1000
        # Also after a base from the future: a clock was wrong.
        return catalog.last_index > newest.log_index and abs(age_seconds) >= self._policy.every

    def take_base(self, owner: Owner, least_index: int) -> Base:
        """Stores a backup of the present, once it has been restored on trial, and reads it back."""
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
                    raise of_another(self._place, owner, found)
                if saved.log_index < least_index:  # the archiver finds out why
                    raise AssentError(f"{saved.node} is behind the archive. Its backup is not stored")
                base = self._unchecked = Base(
                    saved.log_index, Mark(saved.revision, self._time(began_ms, time_ms))
                )
                self._place.upload(base.name, copy)
        except OSError as error:
            raise no_scratch(error) from error
        try:
            self._check(base)
        except FileMissing as error:
            raise not_kept(self._place, base.name, error) from None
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
            with self._place.fetched(base.name) as file, reading(file):
                self._unchecked = None
        except (CorruptSnapshot, UnknownFormat, DamagedArchive) as error:
            self._place.delete(base.name)
            self._unchecked = None
            raise not_kept(self._place, base.name, getattr(error, "reason", error)) from None

    def prune(self, catalog: Catalog) -> Catalog:
        """Deletes what is surplus, which needs no room. Returns what is left."""
        sizes = dict(catalog.sizes)
        for name in surplus(catalog, self._policy, int(1000 * self._unix_time())):
            self._place.delete(name)
            del sizes[name]
        return catalog if len(sizes) == len(catalog.sizes) else Catalog(sizes)

    def tidy(self, catalog: Catalog) -> None:
        """Merges small pieces, and deletes those that are merged. Once a round."""
        # A spare piece stays for one more round, for a reader that has listed it and not the merged one.
        spare, self._spare = self._spare.intersection(catalog.spare), set(catalog.spare)
        for piece in sorted(spare):
            self._place.delete(piece.name)
        self._place.sweep(PREFIXES)
        self._note_policy(catalog)
        self._damaged.intersection_update(catalog.pieces)
        left_out = {each.name for each in (*catalog.spare, *self._damaged)}
        for run in merges(
            Catalog({name: size for name, size in catalog.sizes.items() if name not in left_out})
        ):
            self._merge(run)

    def _note_policy(self, catalog: Catalog) -> None:
        is_there = POLICY_NAME in catalog.sizes
        if (is_there and not self._has_noted_policy) or (not is_there and self._policy != Policy()):
            with suppress(DamagedArchive):
                self._has_noted_policy = read_policy(self._place) == self._policy
            if not self._has_noted_policy:
                write_policy(self._place, self._policy)

    def _merge(self, run: list[Piece]) -> None:
        contents = []
        for piece in run:
            try:
                contents.append(decode_piece(piece, self._place.read(piece.name)))
            except FileMissing:
                return  # another keeper was quicker
            except DamagedArchive as error:
                self._damaged.add(piece)
                self._warn(f"{error}. Its changes cannot be restored until the next base backup")
                return
        merged = Piece(run[0].first_index, run[-1].last_index, max(piece.mark for piece in run))
        blocks = [block for content in contents for block in content.blocks]
        content = Content(contents[0].cluster_id, max(each.rules for each in contents), blocks)
        store_piece(self._place, merged, content)
