"""Operators' requests to a leader: changes of membership and transfers of leadership.

Keeps the tickets of requests that are under way, and answers them. Reports the membership to the other
actors, and asks the election actor to time the transfers. May know the core and the messages.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace

from raft.actor_messages import (
    Abandoned,
    ChangeConfiguration,
    ChangeRefused,
    ConfigurationChanged,
    LeadershipTransferred,
    MembershipChanged,
    Reason,
    Refused,
    TransferBegun,
    TransferLeadership,
)
from raft.changes import Change, Verb, target_of
from raft.core import Core, Ready, Role
from raft.core.configuration_history import NEVER
from raft.core.entries import Index, NodeId, Term
from raft.core.errors import (
    ConfigurationReason,
    ConfigurationRefused,
    NotLeader,
    TransferReason,
    TransferRefused,
)

_VERBS_FOR_VOTERS = {Verb.ADD_VOTER, Verb.PROMOTE, Verb.SET}


@dataclass(slots=True)
class OpenChange:
    """A change of membership that is under way. Its first step is the entry at `index`, of `term`."""

    ticket: int
    index: Index
    term: Term
    voters_to_be: frozenset[NodeId]  # the change is complete when these vote
    is_begun_told: bool = False  # the gateway knows that the first step is committed


class AdminRequests:
    """Owned by one replication actor."""

    def __init__(self, core: Core, send_local: Callable[[str, object], None]) -> None:
        self._core = core
        self._send_local = send_local
        self._changes: list[OpenChange] = []
        self._transfers: list[int] = []  # tickets that wait for the transfer that is under way
        self._timed_target: NodeId | None = None  # target of the transfer that is being timed
        self._is_fenced = False

    # -- messages from the gateway ---------------------------------------------------------------------

    def change(self, message: ChangeConfiguration, new_ids: Mapping[NodeId, int] | None = None) -> None:
        try:
            target = target_of(
                self._core.configuration, Change(message.verb, message.nodes, message.addresses)
            )
            if new_ids:
                target = self._core.storages.recorded(target, new_ids)
            renewed = message.nodes if message.verb == Verb.RENEW else ()
            index = self._core.propose_configuration(target, force=message.force, renewed=renewed)
        except NotLeader as refusal:
            self._send_local("gateway", Refused.by_follower([message.ticket], refusal.leader_id))
        except ConfigurationRefused as refusal:
            self._send_local("gateway", ChangeRefused(message.ticket, refusal.reason, refusal.detail))
        else:
            voters_to_be = frozenset(message.nodes) if message.verb in _VERBS_FOR_VOTERS else frozenset()
            if message.verb == Verb.REPLACE:
                voters_to_be = frozenset(message.nodes[1:])
            if message.verb == Verb.RENEW:
                voters_to_be = target.incoming.intersection(message.nodes)
            self._changes.append(OpenChange(message.ticket, index, self._core.term, voters_to_be))

    def transfer(self, message: TransferLeadership) -> None:
        try:
            self._core.transfer_leadership(message.target)
        except NotLeader as refusal:
            self._send_local("gateway", Refused.by_follower([message.ticket], refusal.leader_id))
        except TransferRefused as refusal:
            self._send_local("gateway", ChangeRefused(message.ticket, refusal.reason, refusal.detail))
        else:
            self._transfers.append(message.ticket)
            self.tell_transfer()

    # -- transfers and the fence -----------------------------------------------------------------------

    def tell_transfer(self) -> None:
        """Ask the election actor to time a transfer that has begun. The core begins some by itself."""
        target = self._core.transfer_target
        if target is not None and target != self._timed_target:
            self._send_local("election", TransferBegun(self._core.term))
        self._timed_target = target

    def give_up_transfer(self) -> None:
        """The transfer has taken an election timeout, which is too long."""
        target = self._core.transfer_target
        self._core.abort_transfer()
        self._timed_target = None
        if self._is_fenced:
            self._step_down()
        elif self._core.role is Role.LEADER:
            self._refuse_transfers(f"{target} did not take over within an election timeout")

    def fence(self) -> None:
        """This node's state is wrong, but its log is not. So it still stores and votes, and must not lead.

        A leader hands over, or steps down if no other node can take over.
        """
        core = self._core
        self._is_fenced = True
        core.config = replace(core.config, priority=0)
        if core.role is not Role.LEADER:
            self._step_down()
            return
        try:
            core.transfer_leadership(None)
        except TransferRefused:
            self._step_down()
        else:
            self.tell_transfer()

    def _step_down(self) -> None:
        if self._core.role is not Role.FOLLOWER:
            self._core.become_follower(self._core.term, None)

    def _refuse_transfers(self, detail: str) -> None:
        for ticket in self._transfers:
            self._send_local("gateway", ChangeRefused(ticket, TransferReason.TIMED_OUT, detail))
        self._transfers.clear()

    # -- news from the core ----------------------------------------------------------------------------

    def note(self, ready: Ready) -> None:
        """The role or the membership has changed."""
        if ready.configuration is not None:
            # Before the role, because a leader that removes itself steps down with the commit of its change.
            self.tell_membership()
            self._answer_changes()
        if ready.role_change is not None:
            self._role_changed(ready.role_change.role, ready.role_change.leader_id)

    def tell_membership(self) -> None:
        core, history = self._core, self._core.configurations
        news = MembershipChanged(
            history.last_index,
            core.configuration.encode(),
            history.uncommitted_index == NEVER,
            core.is_removed,
        )
        if not news.is_committed:
            news.committed_index, committed = history.logged_at(core.commit_index)
            news.committed = committed.encode()
        for actor in ("election", "applier", "gateway"):
            self._send_local(actor, news)

    def _role_changed(self, role: Role, leader_id: NodeId | None) -> None:
        if role is not Role.LEADER and self._changes:
            # The next leader may keep the entry or overwrite it. The operator has to ask it for the members.
            tickets = [change.ticket for change in self._changes]
            self._send_local("gateway", Abandoned(tickets, Reason.OUTCOME_UNKNOWN))
            self._changes.clear()
        self._timed_target = None
        if role is Role.LEADER:
            self._refuse_transfers("the target was not elected")
        elif leader_id is not None:
            for ticket in self._transfers:
                self._send_local("gateway", LeadershipTransferred(ticket, leader_id))
            self._transfers.clear()

    def _is_begun(self, change: OpenChange) -> bool:
        """Whether the first step is committed. Another leader may have overwritten it, so the term counts."""
        if change.is_begun_told:
            return True  # the log may be compacted beyond it
        core = self._core
        return change.index <= core.commit_index and core.log.term_at(change.index) == change.term

    def _answer_changes(self) -> None:
        """Answer each change twice: when its first step is committed, and when it is complete."""
        core = self._core
        committed = core.committed_configuration
        is_complete = committed is core.configuration and not committed.is_joint
        still_open = []
        for change in self._changes:
            is_done = is_complete and not change.voters_to_be & committed.incoming
            if not self._is_begun(change):
                still_open.append(change)
            elif is_done and not change.voters_to_be <= committed.voters:
                missing = sorted(change.voters_to_be - committed.voters)
                refusal = ChangeRefused(
                    change.ticket,
                    ConfigurationReason.CALLED_OFF,
                    f"{missing} were removed before they could vote",
                )
                self._send_local("gateway", refusal)
            elif is_done or not change.is_begun_told:
                change.is_begun_told = True
                answer = ConfigurationChanged(change.ticket, change.index, committed.encode(), is_done)
                self._send_local("gateway", answer)
                if not is_done:
                    still_open.append(change)
            else:
                still_open.append(change)
        self._changes = still_open
