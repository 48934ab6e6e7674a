"""Copies committed log entries from the nodes into an archive. `keeper.py` adds the bases.

It applies no entry, and holds one piece at most. Its only state is how far the archive is, which it reads
from the names of the files. So it may be killed at any moment.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Final

from kvstore.archive.catalog import Gap, Mark, Piece
from kvstore.archive.errors import PlaceFailed, WrongArchive
from kvstore.archive.feed import Feed, Saved
from kvstore.archive.owner import NEW_ARCHIVE, Owner, of_another, read_owner, write_owner
from kvstore.archive.piece import Content, block_of, encode_piece
from kvstore.archive.place import Place, read_catalog
from kvstore.client import ClusterMismatch, NodeStatus
from kvstore.errors import AssentError, PermissionDenied, Unreachable

PIECE_BYTES: Final = 4 << 20  # and one block more
ATTEMPT_SECONDS: Final = 0.7  # for a node, while there are others to try
TELL_SECONDS: Final = 2.0
# Another try, or another node, would meet these again.
LASTING: Final = (WrongArchive, PermissionDenied, ClusterMismatch)


class Archiver:
    """Owned by one thread. The keeper's thread reads its fields, and sets `needed_index` and
    `based_index`."""

    def __init__(
        self,
        feed: Feed,
        endpoints: Sequence[str],
        place: Place,
        *,
        timeout_seconds: float,
        warn: Callable[[str], None],
        now: Callable[[], float] = time.monotonic,
    ) -> None:
        """Raises PlaceFailed and WrongArchive."""
        self._feed, self._place, self._warn, self._now = feed, place, warn, now
        self._given = list(endpoints)
        self._endpoints = list(endpoints)  # with those of the other members; the last good one is first
        self._timeout_seconds = timeout_seconds
        self._attempt_seconds = timeout_seconds  # the first answer of a distant node takes long
        catalog = read_catalog(place)
        self._stored_owner = read_owner(place)
        if self._stored_owner is None and catalog.last_index:
            raise WrongArchive(
                f"{place.address} has backups, but does not say of which cluster. {NEW_ARCHIVE}"
            )
        self.owner: Owner | None = None  # None until the cluster has been found to be the archive's
        # Behind the last piece or gap: a base may be ahead, and the entries before it are wanted.
        ends = [(piece.last_index, piece.mark) for piece in catalog.pieces[-1:]]
        ends += [(gap.last_index, ends[0][1] if ends else Mark()) for gap in catalog.gaps]
        self.saved_index, self._mark = max(ends or catalog.bases or [(0, Mark())])
        self.needed_index = self.saved_index  # what is saved is of use once this entry can be restored
        self.based_index = catalog.restorable_index
        self._complete_at: float | None = None  # all that was acknowledged before is saved
        self._tell_at = 0.0

    def catch_up(self) -> None:
        """Saves all that was acknowledged before this call. Raises the error of a node, and PlaceFailed."""
        began_at = self._now()
        try:
            self._from_any_node()
        except (PlaceFailed, *LASTING):
            raise
        except AssentError:
            self._attempt_seconds = self._timeout_seconds
            self._drain()
            raise
        self._attempt_seconds = min(ATTEMPT_SECONDS, self._timeout_seconds)
        self._complete_at = began_at
        if self._now() >= self._tell_at:
            self.tell()

    def tell(self) -> None:
        """Tells all members how far the archive is: any of them may be asked next."""
        self._tell_at = self._now() + TELL_SECONDS
        self._feed.tell(self._endpoints, self._saved())

    def _from_any_node(self) -> None:
        errors: list[AssentError] = []
        ahead: NodeStatus | None = None  # a node that has compacted what the archive needs next
        asked: set[str] = set()
        while endpoint := next((each for each in self._endpoints if each not in asked), ""):
            asked.add(endpoint)
            try:
                self._feed.confirm(endpoint, self._attempt_seconds)
                status = self._feed.status(endpoint, self._attempt_seconds)
                if not self.saved_index:
                    self._hold_present(endpoint, status)
                self._check_owner(status)
                self._endpoints = list(dict.fromkeys([endpoint, *self._given, *status.peers.values()]))
                if self.saved_index and self._copy(endpoint, status):
                    return
                ahead = status
                if not self.saved_index:
                    break
                self._hold_present(endpoint, status)
            except (PlaceFailed, *LASTING):
                raise
            except AssentError as error:
                errors.append(error)
        # A node that was only slow may have the entries. Before they are given up, it gets the whole timeout.
        if ahead is None or (errors and self.saved_index and self._attempt_seconds < self._timeout_seconds):
            raise min(errors, key=lambda error: isinstance(error, Unreachable))  # an answer says more
        pieces = read_catalog(self._place).pieces if self.saved_index else []
        if pieces and pieces[-1].last_index > self.saved_index:  # another archiver has saved them
            _, self.saved_index, self._mark = pieces[-1]
            self._from_any_node()
        else:
            self._skip_to(ahead)

    def _drain(self) -> None:
        """Takes what the nodes have without a majority. It may be the last that they ever give."""
        for endpoint in self._endpoints if self.owner and self.saved_index else ():
            with suppress(AssentError):
                status = self._feed.status(endpoint, ATTEMPT_SECONDS)
                if Owner(status.cluster_id, status.origin) == self.owner and not status.fenced:
                    self._copy(endpoint, status)

    def _hold_present(self, endpoint: str, status: NodeStatus) -> None:
        """The archive may have to go on from here. The node hears that before any slow call to the place."""
        self._feed.tell([endpoint], Saved(status.applied_index, 0))

    def _check_owner(self, status: NodeStatus) -> None:
        found, stored = Owner(status.cluster_id, status.origin), self._stored_owner
        if stored and not (stored.admits(found) and status.applied_index >= self.saved_index):
            raise of_another(self._place, stored, found)
        if found != stored:
            write_owner(self._place, found)
        self.owner = self._stored_owner = found

    def _copy(self, endpoint: str, status: NodeStatus) -> bool:
        """Saves the entries that the node had applied at `status`. False: it has compacted the next one."""
        while self.saved_index < status.applied_index:
            blocks: list[bytes] = []
            index, rules, size_bytes = self.saved_index, 0, 0
            try:
                while index < status.applied_index and size_bytes < PIECE_BYTES:
                    fetched = self._feed.fetch(endpoint, index + 1, status.applied_index, self._saved())
                    if fetched is None:
                        return False
                    blocks.append(block_of(fetched.batch))
                    index, rules, size_bytes = fetched.last_index, fetched.rules, size_bytes + len(blocks[-1])
            except AssentError:
                self._write(index, status, rules, blocks)  # the node may be gone for good
                raise
            self._write(index, status, rules, blocks)
        return True

    def _write(self, last_index: int, status: NodeStatus, rules: int, blocks: list[bytes]) -> None:
        if blocks:
            is_whole = last_index == status.applied_index
            mark = Mark(status.revision, status.history_time_ms) if is_whole else self._mark
            piece = Piece(self.saved_index + 1, last_index, mark)
            self._place.write(piece.name, encode_piece(piece, Content(status.cluster_id, rules, blocks)))
            self.saved_index, self._mark = last_index, mark

    def _skip_to(self, status: NodeStatus) -> None:
        """Goes on from the present at once. The next base then lies among entries that are saved."""
        mark = Mark(status.revision, status.history_time_ms)
        if self.saved_index:
            known = [base.mark for base in read_catalog(self._place).bases] + [self._mark]
            self._place.write(Gap(self.saved_index + 1, status.applied_index).name, b"")
            self._warn(
                f"the archive has fallen behind what the nodes keep: the changes between {max(known)} and "
                f"{mark} are missing in it. It goes on from a new base backup"
            )
        self.needed_index = self.saved_index = status.applied_index
        self._mark = mark

    def _saved(self) -> Saved:
        if self._complete_at is None or self.based_index < self.needed_index:
            return Saved(self.saved_index, 0)
        return Saved(self.saved_index, max(1, int(1000 * (self._now() - self._complete_at))))
