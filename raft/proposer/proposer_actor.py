"""The proposer actor: passes a program's commands and queries on, and reports what becomes of them.

Owns all requests that are under way, and ends those that have timed out. May know the messages and the clock.
It trusts its program, so it does not check what comes from there.
"""

import logging
from collections.abc import Callable, Iterable
from contextlib import suppress
from itertools import count
from typing import Any

from actors import Actor, Address, EndpointUnusable
from raft.actor_messages import (
    Abandoned,
    Applied,
    ChangeConfiguration,
    ChangeRefused,
    CommitNotice,
    ConfigurationChanged,
    LeadershipTransferred,
    LocalRead,
    MembershipChanged,
    NodeFenced,
    Propose,
    QueryStatus,
    Queued,
    Read,
    Reason,
    Refused,
    RoleChanged,
    StatusReport,
    TransferLeadership,
)
from raft.core.entries import NodeId
from raft.core.errors import Unstorable
from raft.core.membership import Configuration
from raft.core.ready import Role, RoleChange
from raft.envelope import HEAD, Forward, stamped
from raft.fence_mark import FenceMark
from raft.proposer.commands_in_flight import (
    Abandonment,
    Answer,
    Command,
    Errand,
    Query,
    Stage,
    error_of,
    explained,
)
from raft.proposer.replica_settings import MOST_COMMAND_BYTES
from raft.snapshot_actor_messages import (
    CloseSnapshot,
    OpenSnapshot,
    SnapshotFailed,
    SnapshotGone,
    SnapshotOpened,
    SnapshotPending,
)

log = logging.getLogger("assent.proposer")

# How often the pending requests are checked for timeouts.
DEADLINE_CHECK_SECONDS = 0.02
# A removed member stays connected for this long, so that it learns of its removal.
DISCONNECT_DELAY_SECONDS = 10.0
# The pause after a member could not be connected, as when the process has no descriptor left.
CONNECT_AGAIN_SECONDS = 1.0

Request = Command | Query | Errand


class ProposerActor(Actor):
    """Passes the program's requests to the other actors, and reports their outcomes. One per node.

    Its actor name is "gateway", because replication and applier send their answers to that name.

    `on_end` is called once for each request, when it is over. `on_role` and `on_members` are called for each
    change, and `on_fenced` when the state machine turned out to be wrong. Exceptions of the program's own
    callbacks are only logged. The proposer also connects the node to the members of the cluster.
    """

    name = "gateway"

    def __init__(
        self,
        *,
        on_end: Callable[[Request], None],
        on_role: Callable[[RoleChange], None],
        on_members: Callable[[Configuration], None],
        on_fenced: Callable[[FenceMark], None],
        version: int = 0,
    ) -> None:
        super().__init__()
        self._version = version  # the machine's command version
        self._on_end = on_end
        self._on_role = on_role
        self._on_members = on_members
        self._on_fenced = on_fenced
        self._is_fenced = False
        self._fence_reason = ""
        self._is_leader = False
        self._members: frozenset[NodeId] = frozenset()  # the other members of the current configuration
        self._leaving: dict[NodeId, float] = {}  # removed members, and when to disconnect them
        # The members to which connecting has failed, with their endpoints and storage ids.
        self._unconnected: dict[NodeId, tuple[str, int]] = {}
        self._connect_at = 0.0  # when to retry the members in `_unconnected`
        # The request number (ticket) of the leadership transfer that a leader begins when it is told to stop;
        # None until then.
        self._last_transfer_ticket: int | None = None
        self._has_successor = True  # False if no node could take over, so this node stops as leader
        self._tickets = count(1)
        self._commands: dict[int, Command] = {}  # the pending commands, by ticket
        self._queries: dict[int, Query] = {}
        self._errands: dict[int, Errand] = {}
        # When the pending requests are next checked for timeouts; None while there are none.
        self._check_deadlines_at: float | None = None
        self._handlers: dict[type, Callable[[Any], None]] = {
            Queued: self._on_queued,
            CommitNotice: self._on_committed,
            Applied: self._on_applied,
            Refused: self._on_refused,
            Abandoned: self._on_abandoned,
            RoleChanged: self._on_role_changed,
            MembershipChanged: self._on_membership,
            ConfigurationChanged: self._on_configuration_changed,
            LeadershipTransferred: self._on_transferred,
            ChangeRefused: self._on_change_refused,
            SnapshotPending: self._on_snapshot_pending,
            SnapshotOpened: self._on_snapshot_opened,
            SnapshotGone: self._on_snapshot_gone,
            SnapshotFailed: self._on_snapshot_failed,
            StatusReport: lambda message: self._answer_errand(message.ticket, message.fields),
            NodeFenced: self._fence,
        }

    def receive(self, batch: list[tuple[Address, object]]) -> None:
        posted = []
        rest = []
        for sender, message in batch:
            if type(message) in (Command, Query, Errand):
                posted.append(message)
            elif type(message) is Forward:
                self._take_forwarded(sender.node, message)
            elif sender.actor == "replication":
                self._handle(message)  # replication ran before the applier, so its messages are older
            else:
                rest.append(message)
        for message in rest:
            self._handle(message)
        if posted:
            self._pass_on(posted)

    def on_deadline(self) -> None:
        now = self.now()
        self._check_deadlines_at = None
        for ticket in [ticket for ticket, command in self._commands.items() if command.deadline <= now]:
            self._abandon(ticket, Abandonment(Reason.OUTCOME_UNKNOWN, True))
        for ticket in [ticket for ticket, query in self._queries.items() if query.deadline <= now]:
            self._abandon(ticket, Abandonment(Reason.EXPIRED, False))
        for ticket in [ticket for ticket, errand in self._errands.items() if errand.deadline <= now]:
            self._abandon(ticket, Abandonment(Reason.OUTCOME_UNKNOWN, True))
        for node in [node for node, until in self._leaving.items() if until <= now]:
            del self._leaving[node]
            self.disconnect_peer(node)
        if now >= self._connect_at:
            self._connect_again(now)
        self._schedule(now)

    def may_stop(self) -> bool:
        """Whether the actor may stop now.

        A leader first transfers its leadership, so that the others need not wait for an election timeout.
        """
        if self._last_transfer_ticket is None and self._is_leader:
            self._last_transfer_ticket = next(self._tickets)
            self.send_local("replication", TransferLeadership(self._last_transfer_ticket, None))
        return not (self._is_leader and self._has_successor)

    # -- requests of the program -----------------------------------------------------------------------

    def _pass_on(self, posted: Iterable[object]) -> None:
        now = self.now()
        commands: dict[int, Command] = {}
        queries: dict[int, Query] = {}
        local_queries: dict[int, Query] = {}
        for message in posted:
            assert isinstance(message, Request)
            if self._is_fenced and not _asks_status(message):
                self._end(message, Abandonment(Reason.FENCED, False))
            elif message.deadline <= now:
                self._end(message, Abandonment(Reason.EXPIRED, False))
            elif isinstance(message, Command):
                commands[next(self._tickets)] = message
            elif isinstance(message, Errand):
                message.question.ticket = next(self._tickets)
                self._errands[message.question.ticket] = message
                self.send_local("replication", message.question)
            else:
                (local_queries if message.is_local else queries)[next(self._tickets)] = message
        self._commands.update(commands)
        self._queries.update(queries)
        self._queries.update(local_queries)
        if commands:
            self._propose(commands)
        if queries:
            self.hand_over("replication", Read(*_columns(queries)))
        if local_queries:
            self.hand_over("applier", LocalRead(*_columns(local_queries)))
        self._schedule(now)

    def _propose(self, commands: dict[int, Command]) -> None:
        for command in commands.values():
            command.is_proposed = True
        notices = any(command.wants_notices for command in commands.values())
        bodies = [stamped(command.body, self._version) for command in commands.values()]
        self.hand_over("replication", Propose(list(commands), [1] * len(bodies), bodies, notices))

    def _take_forwarded(self, node: NodeId, message: Forward) -> None:
        """Proposes another replica's commands. The sender resends any that are dropped or refused here."""
        bodies = [body for body in message.bodies if len(body) <= MOST_COMMAND_BYTES + HEAD.size]
        if bodies and self._is_leader and node in self._members:
            self.hand_over("replication", Propose([], [], bodies))

    def _schedule(self, now: float) -> None:
        if self._commands or self._queries or self._errands:
            if self._check_deadlines_at is None:
                self._check_deadlines_at = now + DEADLINE_CHECK_SECONDS
            self.set_deadline(self._check_deadlines_at)
        else:
            connecting = [self._connect_at] if self._unconnected else []
            self.set_deadline(min([*self._leaving.values(), *connecting], default=None))

    # -- messages from replication and applier ---------------------------------------------------------

    def _handle(self, message: object) -> None:
        handler = self._handlers.get(type(message))
        if handler is not None:
            handler(message)

    def _on_queued(self, message: Queued) -> None:
        for offset, ticket in enumerate(message.tickets):
            command = self._commands.get(ticket)
            if command is not None:
                command.index, command.term = message.first_index + offset, message.term
                self._advance(command, Stage.QUEUED)

    def _on_committed(self, message: CommitNotice) -> None:
        for ticket in message.tickets:
            command = self._commands.get(ticket)
            if command is not None:
                self._advance(command, Stage.COMMITTED)

    def _on_applied(self, message: Applied) -> None:
        for ticket, _, _, result in message.slices:
            command = self._commands.pop(ticket, None)
            if command is not None:
                command.result = result
                self._advance(command, Stage.APPLIED)
                self._on_end(command)
                continue
            query = self._queries.pop(ticket, None)
            if query is not None:
                query.answer = result
                self._end_query(query)

    def _on_refused(self, message: Refused) -> None:
        for ticket in message.tickets:
            self._abandon(ticket, Abandonment(Reason(message.reason), False, message.leader_id))

    def _on_abandoned(self, message: Abandoned) -> None:
        for ticket in message.tickets:
            self._abandon(ticket, Abandonment(Reason(message.reason), True))

    def _on_role_changed(self, message: RoleChanged) -> None:
        change = RoleChange(Role(message.role), message.term, message.leader_id)
        self._is_leader = change.role is Role.LEADER
        self._on_role(change)

    def _fence(self, message: NodeFenced) -> None:
        """Fails the pending requests, since the node's state proved wrong and the applier answers no more.

        The outcome of a command is unknown, because other nodes will still apply the commands in the log.
        """
        self._is_fenced, self._fence_reason = True, message.mark.reason
        if message.mark.is_disputed:
            self._fence_reason += ". If its data is the right one, stop all replicas and recover() it"
        errands = [ticket for ticket, errand in self._errands.items() if not _asks_status(errand)]
        for ticket in (*self._commands, *errands):
            self._abandon(ticket, Abandonment(Reason.OUTCOME_UNKNOWN, True))
        for ticket in list(self._queries):
            self._abandon(ticket, Abandonment(Reason.FENCED, False))
        self._on_fenced(message.mark)

    # -- members ---------------------------------------------------------------------------------------

    def _on_membership(self, message: MembershipChanged) -> None:
        configuration = Configuration.decode(message.configuration)
        if not configuration.members:
            return  # this node waits to be added, and stays connected to the members that it was given
        members = configuration.members - {self.node}
        now = self.now()
        for node in self._members - members:
            self._leaving[node] = now + DISCONNECT_DELAY_SECONDS
        self._unconnected.clear()
        for node in members:
            self._leaving.pop(node, None)
            if node in configuration.addresses:
                self._connect(node, configuration.addresses[node], configuration.storage_ids.get(node, 0))
        self._members = members
        self._schedule(now)
        self._on_members(configuration)

    def _connect(self, node: NodeId, endpoint: str, storage_id: int) -> None:
        try:
            self.connect_peer(node, endpoint, storage_id)
        except EndpointUnusable as error:
            log.error("event=member_unreachable node=%s reason=%s", node, error)
            self._unconnected[node] = endpoint, storage_id

    def _connect_again(self, now: float) -> None:
        self._connect_at = now + CONNECT_AGAIN_SECONDS
        for node, place in list(self._unconnected.items()):
            with suppress(EndpointUnusable):  # _connect() has logged the error already
                self.connect_peer(node, *place)
                del self._unconnected[node]

    def _on_configuration_changed(self, message: ConfigurationChanged) -> None:
        if message.is_complete:
            self._answer_errand(message.ticket, Configuration.decode(message.configuration))

    def _on_transferred(self, message: LeadershipTransferred) -> None:
        self._answer_errand(message.ticket, message.leader_id)

    def _on_change_refused(self, message: ChangeRefused) -> None:
        if message.ticket == self._last_transfer_ticket:
            self._has_successor = False
        errand = self._errands.pop(message.ticket, None)
        if errand is not None:
            errand.error = error_of(message)
            self._end_errand(errand)

    def _on_snapshot_pending(self, message: SnapshotPending) -> None:
        """Repeats the request for a snapshot, since the node has not finished taking it."""
        errand = self._errands.get(message.ticket)
        if errand is not None:
            self.send_local("replication", errand.question)

    def _on_snapshot_opened(self, message: SnapshotOpened) -> None:
        """Answers with the snapshot's index and closes it: the program only wanted a snapshot taken."""
        errand = self._errands.get(message.ticket)
        if errand is not None:
            assert isinstance(errand.question, OpenSnapshot), f"{errand.question} opened a snapshot"
            self.send_local("replication", CloseSnapshot(message.ticket, errand.question.stream))
            self._answer_errand(message.ticket, message.index)

    def _on_snapshot_gone(self, message: SnapshotGone) -> None:
        self._abandon(message.ticket, Abandonment(Reason.OVERLOADED, False))

    def _on_snapshot_failed(self, message: SnapshotFailed) -> None:
        for ticket, errand in list(self._errands.items()):
            if isinstance(errand.question, OpenSnapshot):
                errand.error = Unstorable(message.reason)
                self._end_errand(self._errands.pop(ticket))

    def _answer_errand(self, ticket: int, answer: Answer) -> None:
        errand = self._errands.pop(ticket, None)
        if errand is not None:
            errand.answer = answer
            self._end_errand(errand)

    def _end_errand(self, errand: Errand) -> None:
        if errand.on_end is not None:
            call_back(errand.on_end, errand)
        if errand.error and not errand.is_awaited and type(errand.question) is ChangeConfiguration:
            log.warning("event=change_failed verb=%s reason=%r", errand.question.verb, str(errand.error))
        self._on_end(errand)

    # -- the end of a request --------------------------------------------------------------------------

    def _abandon(self, ticket: int, abandonment: Abandonment) -> None:
        found: Request | None = self._commands.pop(ticket, None) or self._queries.pop(ticket, None)
        found = found or self._errands.pop(ticket, None)
        if found is not None:
            self._end(found, abandonment)

    def _end(self, ended: Request, abandonment: Abandonment) -> None:
        if self._is_fenced:
            abandonment = explained(abandonment, self._fence_reason)
        if isinstance(ended, Errand):
            ended.error = abandonment.error()
            self._end_errand(ended)
            return
        ended.abandonment = abandonment
        if isinstance(ended, Query):
            self._end_query(ended)
        else:
            self._advance(ended, Stage.ABANDONED)
            self._on_end(ended)

    def _end_query(self, query: Query) -> None:
        if query.on_end is not None:
            call_back(query.on_end, query)
        self._on_end(query)

    def _advance(self, command: Command, stage: Stage) -> None:
        command.stage = stage
        callback = command.callback(stage)
        if callback is not None:
            call_back(callback, command)


def call_back(callback: Callable[[Any], None], argument: object) -> None:
    """Call a function of the program. Its exceptions are logged and do not end the loop."""
    try:
        callback(argument)
    except Exception:
        log.exception("callback=%r failed", callback)


def _asks_status(request: Request) -> bool:
    return isinstance(request, Errand) and type(request.question) is QueryStatus


def _columns(entries: dict[int, Any]) -> tuple[list[int], list[int], list[bytes]]:
    """Returns the three lists of a Read message for queries by ticket. Each ticket has one query."""
    return list(entries), [1] * len(entries), [entry.body for entry in entries.values()]
