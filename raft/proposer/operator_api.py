"""An operator's requests to a replica: change members or leader, take a snapshot, report the status.

Makes the messages. Knows neither threads nor the loop that the messages go to.
"""

from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping
from itertools import count
from typing import Any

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
    """The operator's part of a Replica. The first four methods wait and raise, and need start().

    The others return at once with an Errand, for whose answer `wait_for` waits. `on_end` is called once, on
    the loop's thread.
    """

    def add_voter(self, node_id: NodeId, address: str, *, timeout_seconds: float = 60.0) -> Configuration:
        """Add a replica that was started with `joins=True`. Returns the members once it has its vote."""
        return self._make(Verb.ADD_VOTER, node_id, address, timeout_seconds)

    def remove(self, node_id: NodeId, *, timeout_seconds: float = 60.0) -> Configuration:
        """Remove a member for good, and return the remaining ones. Its name cannot be used again."""
        return self._make(Verb.REMOVE, node_id, None, timeout_seconds)

    def renew(
        self, node_id: NodeId, address: str | None = None, *, timeout_seconds: float = 60.0
    ) -> Configuration:
        """Give a member that runs on an empty directory all data and its vote again. Returns the members."""
        return self._make(Verb.RENEW, node_id, address, timeout_seconds)

    def read_status(self, *, timeout_seconds: float = 10.0) -> dict[str, Any]:
        """Return the answer of `status`. It needs no majority, and a fenced replica gives it, too."""
        fields: dict[str, Any] = self.wait_for(self.status(timeout_seconds=timeout_seconds))
        return fields

    def _make(self, verb: Verb, node_id: NodeId, address: str | None, seconds: float) -> Configuration:
        self._latch()  # raises before the change is sent, if nobody could wait for it
        addresses = None if address is None else {node_id: address}
        errand = self.change(verb, node_id, addresses=addresses, timeout_seconds=seconds)
        members: Configuration = self.wait_for(errand)
        return members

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
        addresses = {node: self._endpoint_of(address) for node, address in (addresses or {}).items()}
        check_names(nodes, addresses)
        peers = {**self.members.addresses, **addresses}.values()
        try:
            addresses = {node: without_wildcard(endpoint, peers) for node, endpoint in addresses.items()}
        except EndpointUnusable as error:
            raise ConfigurationRefused(ConfigurationReason.BAD_REQUEST, str(error)) from None
        question = ChangeConfiguration(0, verb, list(nodes), addresses, bool(force))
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
    def wait_for(self, errand: Errand) -> Any: ...

    @abstractmethod
    def _endpoint_of(self, address: str) -> str: ...

    @abstractmethod
    def _latch(self) -> object: ...

    @abstractmethod
    def _send_on(self, question: Question, timeout_seconds: float, on_end: OnEnd | None) -> Errand: ...
