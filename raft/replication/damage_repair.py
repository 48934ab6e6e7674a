"""Replaces files that the storage has found damaged while the node runs.

The state and the newest entries are in memory, so no peer is needed: the log goes on in a new segment, a new
snapshot covers all older ones, and these are deleted with the former snapshot. What can hold that up has an
alarm of its own: a full disk, no leader, or a fence.
"""

import logging

from raft.core import Core
from raft.core.entries import Index
from raft.storage import BaseStorage

log = logging.getLogger("assent.snapshot")


class DamageRepair:
    """Owned by one snapshot manager."""

    def __init__(self, core: Core, storage: BaseStorage) -> None:
        self._core = core
        self._storage = storage
        self._is_found = False
        self._index: Index | None = None  # the damaged files end here; None until the segment is ended
        self.awaits_compaction = False  # the new snapshot is durable

    def note_damage(self) -> None:
        """Somebody else has found some."""
        self._is_found = True

    def tend(self) -> None:
        """Call about once a second."""
        self._is_found = self._is_found or self._storage.find_damage()
        if self._is_found and self._index is None:
            self._index = self._storage.end_segment()
            snapshots = self._core.snapshots
            snapshots.purge_index = max(snapshots.purge_index, self._index or 0)

    def wants_snapshot(self) -> bool:
        """Also at the index of the newest one, which is all that an idle cluster has."""
        if self._index is None or self.awaits_compaction:
            return False
        return max(1, self._index) <= self._core.delivered_index

    def note_taken(self, index: Index) -> None:
        self.awaits_compaction = self._index is not None and index >= self._index

    def note_compacted(self, index: Index) -> None:
        if self.awaits_compaction and self._index is not None and index >= self._index:
            log.warning("event=damage_replaced snapshot_index=%d", self._core.snapshots.index)
            self._is_found, self._index, self.awaits_compaction = False, None, False
