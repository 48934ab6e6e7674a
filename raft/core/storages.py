"""Who counts for a majority: a voter is a name and a storage id, which stands for one data directory.

A node that returns with another directory has forgotten its votes and its entries. So a directory votes,
campaigns and is counted only under a configuration that has its storage id. For a vote, the candidate's
configuration will do. There are two exceptions:

- Founders elect their first leader by name, and its first entry has their ids (founding.py).
- A directory of an earlier release counts by name, until a leader has recorded its id (reconfiguration.py).

A storage that keeps no id has the id 0, and always counts by name. A node follows a leader and answers a
candidate whatever their ids, or it could not catch up.
"""

from collections.abc import Mapping

from raft.core.entries import NodeId
from raft.core.label import Label
from raft.core.membership import Configuration
from raft.core.ready import Right
lazy from raft.core.core import Core


class Storages:
    """Owned by one core. With `own_id` None, members are only names, and all of this is without effect."""

    __slots__ = ("_core", "_in_addresses", "heard", "is_named_voter", "met", "own_id", "records", "right")

    def __init__(self, core: Core, own_id: int | None, right: Right | None, *, in_addresses: bool) -> None:
        self._core = core
        self._in_addresses = in_addresses
        self.own_id = own_id
        self.records = right is not None  # otherwise the core's owner puts the ids into the configuration
        self.right = right if right is not None and own_id else Right.BY_NAME
        # For members that count by name: the first id that has answered.
        self.met: dict[NodeId, int] = {}
        # For all members whose id the configuration lacks: the last id that has spoken, and its label.
        self.heard: dict[NodeId, tuple[int, Label | None]] = {}
        self.is_named_voter = False  # a member's configuration has this very directory as a voter
        if self.records and own_id and right is Right.BY_NAME and not core.last_index:
            self.change_right(Right.NEW)  # the earlier release has left nothing that could count

    def change_right(self, right: Right) -> None:
        if right is not self.right:
            self.right = self._core.upcoming.right = right
            self._core.upcoming.has_events = True

    # -- other nodes -----------------------------------------------------------------------------------

    def counts(self, node_id: NodeId, storage_id: int | None, label: Label | None) -> bool:
        """Is the sender the member that the configuration means by this name?"""
        if self.own_id is None or storage_id is None:
            return True
        core = self._core
        known = core.configuration.storage_ids.get(node_id)
        if known is not None:
            return known == storage_id
        is_old = not core.configuration.founding and (label is None or label.is_by_name)
        if is_old or core.founding.is_open or not storage_id:
            return self.met.setdefault(node_id, storage_id) == storage_id
        return False

    def is_other(self, node_id: NodeId, storage_id: int | None) -> bool:
        """Does the configuration have another directory under the sender's name?"""
        if self.own_id is None or storage_id is None:
            return False
        return self._core.configuration.storage_ids.get(node_id, storage_id) != storage_id

    def hear(self, node_id: NodeId, storage_id: int | None, label: Label | None) -> bool:
        """A node has spoken whose id the configuration lacks. Returns whether that is news."""
        is_member = node_id in self._core.configuration.members
        if not storage_id or not is_member or self.heard.get(node_id) == (storage_id, label):
            return False
        self.heard[node_id] = storage_id, label
        return True

    def follow(self, before: Configuration, after: Configuration) -> None:
        """Another configuration is in force. At another address, another node may answer."""
        self.heard.clear()
        self.met = {
            node_id: storage_id
            for node_id, storage_id in self.met.items()
            if node_id in after.members and before.addresses.get(node_id) == after.addresses.get(node_id)
        }

    def changed(self, before: Configuration, after: Configuration) -> set[NodeId]:
        """The members that have another directory afterwards."""
        if self.own_id is None:
            return set()
        old, new = before.storage_ids, after.storage_ids
        if self.records and not before.founding:  # any directory may have counted under a name without an id
            by_name = {**self.met, self._core.node_id: self.own_id}
            old = {**{node_id: by_name.get(node_id, 0) for node_id in new.keys() & before.electorate}, **old}
        return {node_id for node_id in old.keys() & after.members if old[node_id] != new.get(node_id)}

    def recorded(self, configuration: Configuration, ids: Mapping[NodeId, int]) -> Configuration:
        return configuration.with_storage_ids(ids, in_addresses=self._in_addresses)

    # -- this node -------------------------------------------------------------------------------------

    def is_own(self, configuration: Configuration) -> bool:
        """May this node vote and campaign while it has this configuration?"""
        core = self._core
        if not self.own_id:
            return self.own_id is None or core.node_id not in configuration.storage_ids
        if core.node_id in configuration.removed:
            # Until its removal is committed, it may be needed as the member that it was (dissertation 4.2.2).
            history = core.configurations
            configuration = history.at(max(history.base_index, history.last_index - 1))
        known = configuration.storage_ids.get(core.node_id)
        if known is not None:
            return known == self.own_id
        if core.node_id not in configuration.members:
            return self.is_named_voter and not configuration.members
        if self.right is Right.BY_NAME:
            return not configuration.founding
        return self.right is Right.NEW and core.founding.is_open

    def is_named_in(self, configuration: Configuration) -> bool:
        """Does the configuration have this very directory?"""
        return bool(self.own_id) and configuration.storage_ids.get(self._core.node_id) == self.own_id

    def is_named_by(self, label: Label | None) -> bool:
        """Does the sender's configuration have this very directory?"""
        return label is not None and label.receiver_id == self.own_id != 0

    def is_denied_by(self, label: Label | None) -> bool:
        """Does the sender's configuration have another directory under this node's name?"""
        return label is not None and label.receiver_id not in (0, self.own_id)
