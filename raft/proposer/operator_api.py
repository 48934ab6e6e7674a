"""An operator's requests to a replica: change members or leader, take a snapshot, report the status.

Makes the messages. Knows neither threads nor the loop that the messages go to.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping
from itertools import count

from actors import EndpointUnusable
from actors.own_port import without_wildcard
from raft.actor_messages import ChangeConfiguration, QueryStatus, TransferLeadership
from raft.changes import Verb, check_names
from raft.core.entries import NodeId
from raft.core.errors import ConfigurationReason, ConfigurationRefused
from raft.core.membership import Configuration
from raft.proposer.commands_in_flight import Errand, Question
from raft.snapshot_actor_messages import OpenSnapshot

OnEnd = Callable[[Errand], None]
_NUMBERS = count(1)


class OperatorApi(ABC):
    """The operator's part of a Replica. Each method returns at once with an Errand.

    `Replica.wait_for` waits for its answer. `on_end` is called once, on the loop's thread.
    """

    def change(
        self,
        verb: Verb,
        *nodes: NodeId,
        addresses: Mapping[NodeId, str] | None = None,
        force: bool = False,
        timeout_seconds: float = 60.0,
        on_end: OnEnd | None = None,
    ) -> Errand:
        """Change the membership. Without `forwards`, this replica must lead. raft/changes.py has the verbs.

        The answer comes when the last step is committed; new voters have caught up by then. `addresses` are
        peer endpoints. The leader refuses a change if it does not hear a majority of the new voters, unless
        `force` is set. Raises ConfigurationRefused at once for an invalid name or address.
        """
        addresses = dict(addresses or {})
        check_names(nodes, addresses)
        peers = {**self.members.addresses, **addresses}.values()
        try:
            addresses = {node: without_wildcard(endpoint, peers) for node, endpoint in addresses.items()}
        except EndpointUnusable as error:
            raise ConfigurationRefused(ConfigurationReason.BAD_REQUEST, str(error)) from None
        question = ChangeConfiguration(0, verb, list(nodes), addresses, force)
        return self._send_on(question, timeout_seconds, on_end)

    def transfer_leadership(
        self, target: NodeId | None = None, *, timeout_seconds: float = 10.0, on_end: OnEnd | None = None
    ) -> Errand:
        """Hand leadership over to `target`, or to the most up-to-date voter; this replica must lead."""
        check_names(() if target is None else (target,))
        return self._send_on(TransferLeadership(0, target), timeout_seconds, on_end)

    def take_snapshot(self, *, timeout_seconds: float = 60.0, on_end: OnEnd | None = None) -> Errand:
        """Take a snapshot on this replica, and remove the log that it replaces.

        The answer is the snapshot's index. Everything that was applied before this call is in it. The error
        is Overloaded if the disk has no room for it.
        """
        return self._send_on(OpenSnapshot(0, b"replica-%d" % next(_NUMBERS)), timeout_seconds, on_end)

    def status(self, *, timeout_seconds: float = 10.0, on_end: OnEnd | None = None) -> Errand:
        """Report on this replica. The answer is a dict: role, term, leader, indexes, `last_term`, log, newest
        snapshot, disk space, and the state machine's own status()."""
        return self._send_on(QueryStatus(0, {}), timeout_seconds, on_end)

    @property
    @abstractmethod
    def members(self) -> Configuration: ...

    @abstractmethod
    def _send_on(self, question: Question, timeout_seconds: float, on_end: OnEnd | None) -> Errand: ...
