"""Cores as both products build them: with a storage id and a right, and with a label on each message."""

from collections.abc import Collection
from zlib import crc32

from raft.core import Core
from raft.core.entries import Index, NodeId, Recovered
from raft.core.label import Label
from raft.core.membership import Configuration
from raft.core.messages import PreVoteResponse
from raft.core.raft_config import RaftConfig
from raft.core.ready import Right


def id_of(name: NodeId) -> int:
    """The storage id of a node's first disk."""
    return crc32(ascii(name).encode()) + 1


def with_ids(configuration: Configuration, known: Collection[NodeId] = ()) -> Configuration:
    """The same, with the ids of the members that have none and are not `known`."""
    lacking = configuration.members.difference(known, configuration.storage_ids)
    return configuration.with_storage_ids({name: id_of(name) for name in lacking})


def label_of(core: Core, receiver: NodeId) -> Label:
    return core.founding.label()._replace(receiver_id=core.configuration.storage_ids.get(receiver, 0))


class ShippedCore(Core):
    """Adds what a test leaves out, and what a product's actors or its operator would tell."""

    knows_newcomers = True  # as in the service. The library's leader records their ids in a further entry

    def __init__(
        self,
        node_id: NodeId,
        configuration: Configuration,
        recovered: Recovered,
        config: RaftConfig | None = None,
        *,
        storage_id: int = 0,
        right: Right = Right.NEW,
    ) -> None:
        own_id = storage_id or id_of(node_id)
        super().__init__(node_id, configuration, recovered, config, storage_id=own_id, right=right)

    def step(
        self, sender: NodeId, message: object, storage_id: int | None = None, label: Label | None = None
    ) -> None:
        """A message that a test has made up is from the member of that name, in this node's cluster.

        If this node has no data, that member has answered its question, and it has reached no other.
        """
        if storage_id is not None:
            super().step(sender, message, storage_id, label)
            return
        header = self.configuration.storage_ids.get(sender, id_of(sender)), label_of(self, self.node_id)
        for each in (message,) if self.blank is None else (PreVoteResponse(0, True), message):
            super().step(sender, each, *header)
            if self.blank is not None:
                self.blank.release(lambda _: False)

    def propose_configuration(
        self, target: Configuration, *, force: bool = False, renewed: Collection[NodeId] = ()
    ) -> Index:
        if self.knows_newcomers:
            target = with_ids(target, self.configuration.members)
        return super().propose_configuration(target, force=force, renewed=renewed)
