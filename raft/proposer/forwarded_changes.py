"""A forwarding proposer that also passes changes of membership on to the leader, and takes those of others.

A change has no session, so it is never repeated once a leader may have it.
"""

from functools import partial
from typing import Any, Final

from actors import Address, address_of
from raft.actor_messages import ChangeConfiguration, ChangeRefused, Reason, Refused, RoleChanged
from raft.core.errors import ConfigurationReason, ConfigurationRefused
from raft.core.membership import Configuration, CorruptConfiguration
from raft.proposer.commands_in_flight import Abandonment, Errand
from raft.proposer.forwarding_proposer import ForwardingProposer
from raft.replica_messages import ChangeOutcome, ForwardedChange

MAX_ERRANDS: Final = 1024  # with this many under way, the changes of other members are dropped
MAX_TIMEOUT_SECONDS: Final = 86_400


class ChangeForwarder(ForwardingProposer):
    """Each change goes to this node's replication actor first, whose refusal names the leader."""

    def __init__(self, *arguments: Any, **others: Any) -> None:
        super().__init__(*arguments, **others)
        self._leaderless: list[int] = []  # tickets of changes that are tried again
        self._at_leader: set[int] = set()
        self._handlers[ChangeOutcome] = self._on_outcome

    def receive(self, batch: list[tuple[Address, object]]) -> None:
        super().receive(batch)
        for sender, message in batch:
            if type(message) is ForwardedChange:
                self._take_change(sender, message)

    def on_deadline(self) -> None:
        if self._leaderless:
            tickets, self._leaderless = self._leaderless, []
            self._pass_on([self._errands.pop(ticket) for ticket in tickets if ticket in self._errands])
        super().on_deadline()

    def _on_refused(self, message: Refused) -> None:
        errand = self._errands.get(message.tickets[0]) if message.tickets else None
        if errand is None or not isinstance(change := errand.question, ChangeConfiguration):
            super()._on_refused(message)
        elif message.leader_id is None or not self.reaches(message.leader_id):
            self._leaderless.append(change.ticket)
        else:
            self._at_leader.add(change.ticket)
            timeout_ms = int(1000 * max(0, min(errand.deadline - self.now(), MAX_TIMEOUT_SECONDS)))
            fields = change.verb, change.nodes, [*change.addresses], [*change.addresses.values()]
            forwarded = ForwardedChange(self._session_name, change.ticket, timeout_ms, *fields, change.force)
            self.send(address_of(message.leader_id, self.name), forwarded)

    def _on_change_refused(self, message: ChangeRefused) -> None:
        """A change that has waited for an election often reaches the leader before its first commit."""
        if message.reason == ConfigurationReason.NO_COMMIT_IN_TERM and message.ticket in self._errands:
            self._at_leader.discard(message.ticket)
            self._leaderless.append(message.ticket)
        else:
            super()._on_change_refused(message)

    def _on_role_changed(self, message: RoleChanged) -> None:
        super()._on_role_changed(message)
        for ticket in self._at_leader:  # the old leader's answer is on its way, or never comes
            errand = self._errands[ticket]
            errand.deadline = min(errand.deadline, self.now() + self._repeat_seconds)

    def _end_errand(self, errand: Errand) -> None:
        self._at_leader.discard(errand.question.ticket)
        super()._end_errand(errand)

    def _on_outcome(self, message: ChangeOutcome) -> None:
        if message.run != self._session_name or message.ticket not in self._at_leader:
            return
        if message.reason in set(ConfigurationReason):
            detail = message.detail.decode(errors="replace")
            self._on_change_refused(ChangeRefused(message.ticket, message.reason, detail))
            return
        try:
            self._answer_errand(message.ticket, Configuration.decode(message.configuration))
        except CorruptConfiguration:
            self._abandon(message.ticket, Abandonment(Reason.OUTCOME_UNKNOWN, True))

    def _take_change(self, sender: Address, message: ForwardedChange) -> None:
        if sender.node in self._members and len(self._errands) < MAX_ERRANDS:
            addresses = dict(zip(message.addressed, message.endpoints))
            change = ChangeConfiguration(0, message.verb, message.nodes, addresses, message.force)
            deadline = self.now() + min(message.timeout_ms / 1000, MAX_TIMEOUT_SECONDS)
            self._pass_on([Errand(change, deadline, partial(self._tell_outcome, sender, message))])

    def _tell_outcome(self, sender: Address, asked: ForwardedChange, errand: Errand) -> None:
        outcome = ChangeOutcome(asked.run, asked.ticket, b"", "", b"")
        if isinstance(errand.answer, Configuration):
            outcome.configuration = errand.answer.encode()
        elif isinstance(errand.error, ConfigurationRefused):
            outcome.reason, outcome.detail = errand.error.reason.value, errand.error.detail.encode()
        self.send(address_of(sender.node, self.name), outcome)
