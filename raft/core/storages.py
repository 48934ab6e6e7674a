"""Who counts for a majority: a voter is a name and a storage id, which stands for one data directory.

A node that returns with another directory has forgotten its votes and its entries. So an answer counts only
if it comes from the storage id in the configuration of the node that counts. Nothing but the log changes that
configuration. A node follows a leader and answers a candidate whatever their ids, or it could not catch up.
"""

from __future__ import annotations

from raft.core.entries import NodeId
from raft.core.membership import Configuration


class Storages:
    """Owned by one core. With `own_id` None, members are only names, and all of this is without effect."""

    __slots__ = ("_met", "_node_id", "is_named_voter", "is_replacement", "own_id")

    def __init__(self, node_id: NodeId, own_id: int | None) -> None:
        self._node_id = node_id
        self.own_id = own_id
        # For members whose id the configuration lacks: the address, and the first id that has answered.
        self._met: dict[NodeId, tuple[str, int]] = {}
        # These two only keep this node from voting. They protect a candidate that counts by name, because
        # it runs release 0.4 or its configuration has no ids yet.
        self.is_replacement = False  # a member has known another id for this node's name
        self.is_named_voter = False  # a member's configuration has this very directory as a voter

    def counts(self, configuration: Configuration, node_id: NodeId, storage_id: int | None) -> bool:
        """Is the sender the member that the configuration means by this name? Strangers count for nothing
        anyway."""
        if self.own_id is None or storage_id is None:
            return True
        known = configuration.storage_ids.get(node_id)
        if known is not None:
            return known == storage_id
        if node_id not in configuration.members:
            return True
        address = configuration.addresses.get(node_id, "")
        met = self._met.get(node_id)
        if met is None or met[0] != address:
            met = self._met[node_id] = address, storage_id
        return met[1] == storage_id

    def is_own(self, configuration: Configuration) -> bool:
        """May this node vote and campaign while it has this configuration?"""
        if self.own_id is None:
            return True
        known = configuration.storage_ids.get(self._node_id)
        if known is not None:
            return known == self.own_id
        if self.is_named_voter or self._node_id in configuration.removed:
            return True
        # A node that its log does not name yet may be taking a lost member's place, and have forgotten that
        # in a restart. Nobody needs its vote: no leader makes it a voter before its log names it.
        return self._node_id in configuration.members and not self.is_replacement

    def is_named_in(self, configuration: Configuration) -> bool:
        """Does the configuration have this very directory?"""
        return bool(self.own_id) and configuration.storage_ids.get(self._node_id) == self.own_id

    def changed(self, before: Configuration, after: Configuration) -> set[NodeId]:
        """The members that have another directory afterwards."""
        if self.own_id is None:
            return set()
        old, new = before.storage_ids, after.storage_ids
        return {node_id for node_id in old.keys() & after.members if old[node_id] != new.get(node_id)}
