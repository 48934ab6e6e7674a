"""The replication actor of a Replica, which tells its address to members that may be unable to answer it.

A new, wiped or long absent member lacks the entries with the address of the leader, or of a candidate.
"""

from contextlib import suppress
from typing import Final

from actors import Address, EndpointUnusable, address_of
from raft.actor_messages import Campaign, CheckQuorumDue, QueryStatus
from raft.core import Role
from raft.core.entries import NodeId
from raft.replica_messages import Introduction
from raft.replication.replication_actor import ReplicationActor

MAX_INTRODUCED: Final = 64  # connections to nodes that the log here does not name yet


class IntroducingReplication(ReplicationActor):
    """An address gives no rights: the core judges the sender's other messages as before."""

    _introduced: frozenset[NodeId] = frozenset()

    def _check_quorum_due(self, message: CheckQuorumDue) -> None:
        super()._check_quorum_due(message)
        self._introduce([node for node, peer in self._core.progress.items() if not peer.is_live])

    def _campaign(self, message: Campaign) -> None:
        if self._core.role not in (Role.FOLLOWER, Role.LEADER):  # the last campaign has failed
            self._introduce(sorted(self._core.configuration.electorate - {self.node}))
        super()._campaign(message)

    def _report(self, message: QueryStatus) -> None:
        message.fields["last_term"] = self._core.log.last_term  # it decides first among survivors
        super()._report(message)

    def _introduce(self, nodes: list[NodeId]) -> None:
        core = self._core
        endpoint = core.configuration.addresses.get(self.node)
        if nodes and endpoint and core.last_index:
            message = Introduction(endpoint, core.last_index, core.log.last_term)
            for node in nodes:
                self.send(address_of(node, self.name), message)

    def _step(self, sender: Address, message: object) -> None:
        if type(message) is not Introduction:
            super()._step(sender, message)
            return
        core, known = self._core, self._core.configuration
        introduced = (self._introduced | {sender.node}) - known.members - known.removed
        # An older log than this node's may have an address from which the sender has moved.
        is_current = core.log.is_up_to_date(message.last_index, message.last_term)
        if is_current and sender.node not in known.removed and len(introduced) <= MAX_INTRODUCED:
            self._introduced = introduced
            with suppress(EndpointUnusable):  # the sender repeats its message
                self.connect_peer(sender.node, message.endpoint)
