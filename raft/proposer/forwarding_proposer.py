"""The proposer of a replica that takes commands in any role.

The proposer numbers the commands within its session, and sends them to the leader until its own applier has
their answers. The applier drops duplicates (raft/applier/sessions.py), so the leader need not answer or
remember anything.
"""

from collections import OrderedDict
from collections.abc import Iterable
from math import inf
from typing import Any, Final

from actors import Address, address_of
from raft.actor_messages import ApplierAttended, Propose, Reason, Refused, RoleChanged
from raft.core.entries import NodeId
from raft.envelope import FORMAT, HEAD, MARK, Answered, Forward, opening
from raft.proposer.commands_in_flight import Abandonment, Command, Stage
from raft.proposer.proposer_actor import ProposerActor

# No further command is sent while this many bytes are unanswered. This plus the largest command fits into a
# frame.
WINDOW_BYTES: Final = 512 << 10
MAX_PAUSE_FACTOR: Final = 4  # the pause before a resend doubles up to this multiple of the first pause
# For this long after a request of the program, this replica applies committed entries at once. After that
# they may be delayed and applied in batches.
ATTENDED_SECONDS: Final = 1.0


class ForwardingProposer(ProposerActor):
    """Forwards commands to the leader, and resends them until they are applied here.

    `session_name` must differ for each run. A command's ticket, the proposer's serial number for the request,
    is also its number in the session.
    """

    def __init__(self, session_name: bytes, repeat_seconds: float, **others: Any) -> None:
        super().__init__(**others)
        self._session_name = session_name
        self._session = 0
        self._leader_id: NodeId | None = None
        self._unsent: OrderedDict[int, Command] = OrderedDict()
        self._sent: OrderedDict[int, Command] = OrderedDict()
        self._sent_bytes = 0
        self._repeat_seconds = self._pause_seconds = repeat_seconds
        self._repeat_at = 0.0  # when to resend, unless an answer arrives first
        self._refused_queries: list[int] = []
        self._attended_until = inf  # until when commits must be applied at once; inf while idle
        self._handlers[Answered] = self._on_answered

    def on_start(self) -> None:
        super().on_start()
        self.send_local("replication", ApplierAttended(False))

    def receive(self, batch: list[tuple[Address, object]]) -> None:
        super().receive(batch)
        self._forward()

    def on_deadline(self) -> None:
        if self._attended_until <= self.now():
            self._attended_until = inf
            self.send_local("replication", ApplierAttended(False))
        super().on_deadline()
        if self._refused_queries:
            tickets, self._refused_queries = self._refused_queries, []
            self._pass_on([self._queries.pop(ticket) for ticket in tickets if ticket in self._queries])
        self._forward()

    def _schedule(self, now: float) -> None:
        super()._schedule(now)
        self.set_deadline(min(self._deadline, self._attended_until))

    def _pass_on(self, posted: Iterable[object]) -> None:
        if self._attended_until == inf:
            self.send_local("replication", ApplierAttended(True))
        self._attended_until = self.now() + ATTENDED_SECONDS
        super()._pass_on(posted)

    def _propose(self, commands: dict[int, Command]) -> None:
        self._unsent.update(commands)

    def _forward(self) -> None:
        if self._leader_id is None or not self._commands:
            return
        now, sent = self.now(), self._sent
        if self._session and not sent:
            self._note_progress()
        is_due = now >= self._repeat_at
        if is_due:
            self._repeat_at = now + self._pause_seconds
            self._pause_seconds = min(2 * self._pause_seconds, MAX_PAUSE_FACTOR * self._repeat_seconds)
        if self._session:
            bodies = self._envelopes(repeats=is_due)
        else:
            bodies = [opening(self._session_name)] if is_due else []
        if bodies and self._is_leader:
            self.hand_over("replication", Propose([], [], bodies))
        elif bodies:
            self.send(address_of(self._leader_id, self.name), Forward(bodies))

    def _envelopes(self, *, repeats: bool) -> list[bytes]:
        sent = self._sent
        leaving, before = (list(sent.items()), 0) if repeats else ([], next(reversed(sent), 0))
        while self._unsent and self._sent_bytes < WINDOW_BYTES:
            number, command = self._unsent.popitem(last=False)
            sent[number], command.is_proposed = command, True
            self._sent_bytes += HEAD.size + len(command.body)
            leaving.append((number, command))
        bodies, oldest = [], next(iter(sent), 0)
        for number, command in leaving:
            head = HEAD.pack(MARK, FORMAT, self._version, self._session, number, before, oldest)
            bodies.append(head + command.body)
            before = number
        return bodies

    def _note_progress(self) -> None:
        self._pause_seconds = self._repeat_seconds
        self._repeat_at = self.now() + self._repeat_seconds

    def _on_answered(self, message: Answered) -> None:
        self._note_progress()
        for number, answer in message.answers:
            if (command := self._sent.pop(number, None)) is not None:
                del self._commands[number]
                self._sent_bytes -= HEAD.size + len(command.body)
                command.result = answer
                self._advance(command, Stage.APPLIED)
                self._on_end(command)
        # Give up on commands whose outcome is lost: all of them if the session was evicted, or those that a
        # snapshot covers without their answers.
        lost = inf if message.session != self._session else message.last
        self._session = message.session
        for number in [number for number in self._sent if number <= lost] if lost else ():
            self._abandon(number, Abandonment(Reason.OUTCOME_UNKNOWN, True))

    def _on_role_changed(self, message: RoleChanged) -> None:
        self._leader_id, self._repeat_at, self._pause_seconds = message.leader_id, 0.0, self._repeat_seconds
        super()._on_role_changed(message)

    def _on_refused(self, message: Refused) -> None:
        self._refused_queries += [ticket for ticket in message.tickets if ticket in self._queries]
        message.tickets = [ticket for ticket in message.tickets if ticket not in self._queries]
        super()._on_refused(message)

    def _abandon(self, ticket: int, abandonment: Abandonment) -> None:
        if self._unsent.pop(ticket, None) is not None:
            abandonment = Abandonment(Reason.FENCED if self._is_fenced else Reason.EXPIRED, False)
        elif (command := self._sent.pop(ticket, None)) is not None:
            self._sent_bytes -= HEAD.size + len(command.body)
        super()._abandon(ticket, abandonment)
