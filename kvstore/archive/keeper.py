"""The slow work on an archive: takes base backups, merges small pieces, and deletes what is surplus.

It runs beside the archiver, which therefore never waits for it. It deletes only what the catalog shows to be
needless, and no later file makes such a file needed again. So several keepers may work on one archive.
"""

from __future__ import annotations

import gc
import time
from collections.abc import Callable
from contextlib import suppress
from typing import Final, NamedTuple

from kvstore.archive.catalog import PREFIXES, Base, Catalog, Mark, Piece
from kvstore.archive.errors import DamagedArchive, FileMissing, PlaceFailed
from kvstore.archive.owner import Owner, of_another, read_owner, write_owner
from kvstore.archive.piece import Content, decode_piece, encode_piece
from kvstore.archive.place import Place, read_catalog, scratch_file
from kvstore.archive.rotation import Rotation, merges, surplus
from kvstore.backup.backup_file import reading
from kvstore.backup.restorable_check import restored_in_memory
from kvstore.client import Client

TIDY_SECONDS: Final = 60
_TRY_AGAIN: Final = "It is not stored; the next try takes a new one."


class Policy(NamedTuple):
    every_seconds: int  # between two bases
    rotation: Rotation  # of the bases
    span_seconds: int  # each moment of this time can be restored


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

    def catalog(self, owner: Owner) -> Catalog:
        """Also makes sure that no other cluster's archiver has begun here at the same moment."""
        stored = read_owner(self._place)
        if stored is None:
            write_owner(self._place, owner)  # somebody has emptied the place
        elif not stored.admits(owner) and not owner.admits(stored):
            raise of_another(self._place, stored, owner)
        return read_catalog(self._place)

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

    def is_base_due(self, catalog: Catalog, needed_index: int) -> bool:
        if not catalog.bases or catalog.restorable_index < max(catalog.last_index, needed_index):
            return True
        newest = catalog.bases[-1]
        if any(piece.last_index > newest.log_index for piece in self._damaged):
            return True
        age_seconds = self._unix_time() - newest.mark.time_ms / 1000
        # Also after a base from the future: a clock was wrong.
        return catalog.last_index > newest.log_index and abs(age_seconds) >= self._policy.every_seconds

    def take_base(self, owner: Owner) -> Base:
        """Stores a backup of the present, once it has been restored on trial."""
        began_ms = int(1000 * self._unix_time())
        try:
            with scratch_file() as copy:
                with copy.open("wb") as file:
                    seconds = self._client.lowlevel.timeout_seconds
                    saved = self._client.cluster.save_snapshot(file, timeout_seconds=seconds)
                with reading(copy, _TRY_AGAIN) as reader:
                    status = restored_in_memory(reader, copy, remedy=_TRY_AGAIN).status()
                gc.collect()  # a store has cycles, and this process makes too few objects to collect soon
                origin, time_ms = status["origin"], status["history_time_ms"]
                assert isinstance(origin, int) and isinstance(time_ms, int)
                if not owner.admits(found := Owner(saved.cluster_id, origin)):
                    raise of_another(self._place, owner, found)
                base = Base(saved.log_index, Mark(saved.revision, max(began_ms, time_ms)))
                self._place.upload(base.name, copy)
        except OSError as error:
            remedy = "Set TMPDIR to a disk with room for a backup"
            raise PlaceFailed(
                f"cannot keep a base backup below TMPDIR: {error.strerror}. {remedy}"
            ) from error
        return base

    def tidy(self, catalog: Catalog) -> None:
        policy, now_ms = self._policy, int(1000 * self._unix_time())
        old = surplus(catalog, policy.rotation, 1000 * policy.span_seconds, now_ms)
        # A spare piece stays for one more round, for a reader that has listed it and not the merged one.
        spare, self._spare = self._spare.intersection(catalog.spare), set(catalog.spare)
        for name in dict.fromkeys([*old, *(piece.name for piece in sorted(spare))]):
            self._place.delete(name)
        self._place.sweep(PREFIXES)
        self._damaged.intersection_update(catalog.pieces)
        left_out = {*old, *(each.name for each in (*catalog.spare, *self._damaged))}
        for run in merges(
            Catalog({name: size for name, size in catalog.sizes.items() if name not in left_out})
        ):
            self._merge(run)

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
        data = encode_piece(merged, content)
        self._place.write(merged.name, data)
        if self._place.read(merged.name) != data:  # it is about to be the only copy
            self._place.delete(merged.name)
            raise PlaceFailed(f"{self._place.address} does not keep what is written to it: use another place")
