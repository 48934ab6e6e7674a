"""The applier: gives committed entries to the state machine in log order, and answers reads.

It also announces changes, takes and restores snapshots, and on the leader proposes the machine's own
commands. Owns the state machine and the applied index. Knows messages and the clock, and nothing of terms,
votes or the disk. Commands, queries and results are opaque bytes. When the state turns out to be wrong, the
node is fenced: from then on nothing is applied, answered or announced.
"""

import logging
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from itertools import accumulate, repeat
from math import inf
from typing import Any

from actors import Actor, Address
from raft.actor_messages import (
    Applied,
    ApplierBehind,
    Committed,
    LocalRead,
    LogDisputed,
    LogForgotten,
    MembershipChanged,
    NodeFenced,
    Propose,
    QueryStatus,
    ReadReady,
    Reason,
    Refused,
    RoleChanged,
    StatesDiffer,
    StateSize,
    StatusReport,
)
from raft.applier.apply_queue import PIECE_ENTRIES, ApplyQueue, Share
from raft.applier.fingerprint_comparison import CHECK_EVERY
from raft.applier.fingerprint_schedule import StateCheck
from raft.applier.housekeeping_proposals import Housekeeping
from raft.applier.long_queries import LongQueries
from raft.applier.snapshots import SnapshotExchange
from raft.applier.waiting_reads import WaitingReads
from raft.core.configuration_history import NEVER
from raft.core.entries import Index
from raft.core.errors import StateDamaged
from raft.core.membership import Configuration
from raft.core.messages import MemberHealth, StateReport
from raft.core.ready import Role
from raft.fence_mark import Fence, FenceMark, MemoryFence, mark_of
from raft.snapshot_actor_messages import (
    IncomingSlice,
    InstalledSlice,
    NextSlice,
    RestoreSnapshot,
    SnapshotGivenUp,
    SnapshotRestored,
    TakeSnapshot,
)
from raft.state_machine import (
    Announcer,
    BaseStateMachine,
    Frame,
    Housekeeper,
    LongAnswer,
    Moment,
    Restorer,
    Silent,
    StateMachine,
    overridden,
)

log = logging.getLogger("assent.applier")

WATCH_PORT = "watch"
# If more reads than MAX_READS_AT_ONCE arrive together, each ticket (client frame) with more than FEW_READS
# reads is deferred. Such tickets take turns, and are answered in pieces.
MAX_READS_AT_ONCE = 512
FEW_READS = 16
# The interval of _tick(), which sends watch heartbeats and fingerprints, proposes the machine's own commands,
# and lets the machine clean up.
TICK_SECONDS = 0.25
TIDY_PAUSE_SECONDS = 0.005  # the pause between cleanup steps while the machine has more to clean up


class ApplierActor(Actor):
    """Applies committed entries, answers reads, and publishes events. One per node.

    The results of a turn go to the gateway as one message.
    """

    name = "applier"

    def __init__(
        self,
        machine: StateMachine,
        announcer: Announcer | None = None,
        *,
        housekeeper: Housekeeper | None = None,
        applied_index: int = 0,
        fence: Fence | None = None,
        check_every: int = CHECK_EVERY,
        heartbeat_interval_seconds: float = 0.05,
    ) -> None:
        """Creates the applier for `machine`.

        `applied_index` is the index of the snapshot that the machine was restored from, or 0 for a new
        machine. While the `fence` is up, which marks this node's state as wrong, the machine is not used, and
        need not have been restored. The work of a turn is limited to a fraction of the heartbeat interval.
        """
        super().__init__()
        self._machine = machine
        self._announcer: Announcer = announcer if announcer is not None else Silent()
        self._announces = announcer is not None
        self._housekeeping = Housekeeping(housekeeper)
        self._tidy_machine = overridden(machine, BaseStateMachine.tidy)
        self._tidy_at = inf  # when to continue the machine's cleanup, if before the next _tick()
        self._size = overridden(machine, BaseStateMachine.size_bytes)
        self._told_size = StateSize(0)  # the size last reported to the gateway
        self._told_suspects: list[str] = []  # the members with a different state, as last reported
        self._state_check = StateCheck(
            machine, fence if fence is not None else MemoryFence(), check_every=check_every
        )
        # All entries up to here are in the machine, or were dropped because the state proved wrong. Never
        # decreases.
        self.applied_index = applied_index
        self._queue = ApplyQueue()
        self._share = Share(heartbeat_interval_seconds, self.now)
        # Applies entries and returns their results. apply() applies all that it gets, at most
        # `_most_entries`; apply_some() gets all, and may end early.
        self._apply_entries: Callable[[int, list[bytes | None]], list[bytes | None]] = machine.apply
        self._most_entries = PIECE_ENTRIES
        if (apply_some := overridden(machine, BaseStateMachine.apply_some)) is not None:
            self._apply_entries = partial(apply_some, is_time_up=self._share.is_used_up)
            self._most_entries = NEVER
        self._snapshots = SnapshotExchange(
            partial(self.hand_over, "replication"), self.now, self._note_restored, self._restorer_of
        )
        # Reads whose index is not applied yet, or for which the turn had no time left.
        self._waiting_reads = WaitingReads(self.now)
        self._has_reads_left = False  # some waiting reads could be answered already
        self._query: Callable[[list[bytes]], Sequence[bytes | LongAnswer]] = (
            overridden(machine, BaseStateMachine.begin_query) or machine.query
        )
        self._long_queries = LongQueries(self._begin_query)
        # The gateway sends this turn's results only after the applier is done. So long queries pause in a
        # turn that has results, but never in two turns in a row.
        self._has_answered = self._has_given_way = False
        self._refused_tickets: list[int] = []  # reads to refuse as overloaded at the end of this turn
        self._ticks = False
        self._tick_at = 0.0  # when the periodic _tick() is due; other work may wake the actor earlier
        self._results: list[tuple[int, int, int, bytes]] = []
        self._handlers = self._all_handlers()

    def _all_handlers(self) -> dict[type, Callable[[Any], None]]:
        return {
            Committed: self._queue.waiting.append,
            ReadReady: self._waiting_reads.add,
            LocalRead: self._answer,
            QueryStatus: self._report,
            RoleChanged: self._change_role,
            MembershipChanged: self._follow_members,
            TakeSnapshot: self._in_order,
            NextSlice: self._snapshots.send_slices,
            SnapshotGivenUp: self._snapshots.give_up,
            RestoreSnapshot: self._in_order,
            IncomingSlice: lambda message: self._snapshots.restore_early(message, self.applied_index),
            InstalledSlice: self._snapshots.feed,
            LogForgotten: self._fence_forgetful,
            LogDisputed: self._fence_disputed,
            MemberHealth: self._follow_health,
        }

    def on_start(self) -> None:
        has_chores = (
            self._housekeeping.is_wanted or self._state_check.compares or self._tidy_machine or self._size
        )
        if self._state_check.fence.mark is not None:
            self._retire(self._state_check.fence.mark)
        elif self._announces or has_chores:
            self._ticks = True
            self._tick_at = self.now() + TICK_SECONDS
            self.set_deadline(self._tick_at)

    def on_deadline(self) -> None:
        if self._has_left():
            self._share.begin()
            self._apply_waiting()
            self._answer_waiting()
            self._send_results()
        if self._long_queries:
            self._has_given_way = self._has_answered and not self._has_given_way
            if not self._has_given_way:
                self._continue_long_queries()
        if self._ticks and self.now() >= self._tick_at:
            self._tick()
        elif self._housekeeping.due_at() <= self.now():
            self._keep_house(self.now())
        elif self._ticks and self._tidy_at <= self.now():
            self._tidy_some()

    def _tidy_some(self) -> None:
        has_more = self._tidy()
        self._tidy_at = self.now() + TIDY_PAUSE_SECONDS if has_more else inf

    # The next four methods wrap calls of the machine, so that a subclass can extend them.

    def _tidy(self) -> bool:
        return self._tidy_machine is not None and bool(self._tidy_machine())

    def _apply_some(self, first_index: int, bodies: list[bytes | None]) -> list[bytes | None]:
        return self._apply_entries(first_index, bodies)

    def _begin_query(self, bodies: list[bytes]) -> Sequence[bytes | LongAnswer]:
        return self._query(bodies)

    def _snapshot(self) -> Iterator[bytes]:
        return self._machine.snapshot()

    def _has_left(self) -> bool:
        """Tells whether earlier turns left entries, snapshots or reads that are due."""
        return self._has_reads_left or bool(self._queue.waiting)

    def on_turn_end(self) -> None:
        """Sets when the actor runs next: at once if work is left, and otherwise when a timer is due."""
        self._has_answered = False
        if self._long_queries or self._has_left():
            self.set_deadline(self.now())
        elif self._ticks:
            self.set_deadline(min(self._tick_at, self._tidy_at, self._housekeeping.due_at()))

    def _keep_house(self, now: float) -> None:
        if bodies := self._housekeeping.due(now):
            # The lists of tickets (client requests) are empty, since no client awaits the results.
            self.send_local("replication", Propose([], [], bodies))

    def _tick(self) -> None:
        now = self.now()
        self._tick_at = now + TICK_SECONDS
        report = self._state_check.tick(now, self.applied_index)
        if self._state_check.verdict is not None:
            self._put_up_fence(self._state_check.verdict)
            return
        if report is not None:
            for node in self._state_check.audience:
                self.send(Address(node, self.name), report)
        self._snapshots.drop_outdated(self.applied_index)
        self._publish(self._heartbeats(now))
        self._keep_house(now)
        self._tidy_some()
        if self._size is not None and (size := StateSize(self._size(), self._items())) != self._told_size:
            self._told_size = size
            self.send_local("gateway", size)
        if (suspects := self._state_check.suspects()) != self._told_suspects:
            self._told_suspects = suspects
            self.send_local("gateway", StatesDiffer(suspects))

    def _heartbeats(self, now: float) -> list[Frame]:
        return self._announcer.heartbeats(now)

    def _items(self) -> int:
        """Returns the number of keys and leases for StateSize. A subclass that counts them overrides this."""
        return 0

    def receive_frames(self, port: str, frames: list[tuple[bytes, bytes]]) -> None:
        self._publish(self._announcer.subscribed([payload for _, payload in frames]))

    def receive(self, batch: list[tuple[Address, object]]) -> None:
        """Handle all messages, and then apply the committed entries, which may take the rest of the turn.

        If earlier turns left work, new entries queue behind it. on_deadline() is then due, and handles the
        old work and the new entries.
        """
        waiting = self._queue.waiting
        is_behind = self._has_reads_left or bool(waiting)
        if not is_behind:
            self._share.begin()
        for sender, message in batch:
            handler = self._handlers.get(type(message))
            if handler is not None:
                try:
                    handler(message)
                except StateDamaged as damage:
                    self._fence_damaged(damage)
            elif type(message) is StateReport:
                self._hear(sender.node, message)
        if not is_behind:
            if waiting and (len(batch) == 1 or not self._share.is_used_up()):
                self._apply_waiting()
            if self._waiting_reads:
                self._answer_waiting()
        self._send_results()

    def _send_results(self) -> None:
        """Send what this turn has for clients and watchers."""
        if self._queue.waiting or self._queue.is_told:
            self._tell_behind()
            self._results += self._queue.part()
        if self._results:
            self.hand_over("gateway", Applied(self._results))
            self._results, self._has_answered = [], True
        if self._refused_tickets:
            self._refuse(self._refused_tickets)
            self._refused_tickets = []
        if self._announces and (frames := self._announcer.announcements()):
            self._publish(frames)

    def _in_order(self, message: TakeSnapshot | RestoreSnapshot) -> None:
        """Take or restore a snapshot after the entries before it, at once if none is waiting."""
        waiting = self._queue.waiting
        waiting.append(message)
        if len(waiting) == 1 and not self._share.is_used_up():
            self._apply_waiting()

    def _apply_waiting(self) -> None:
        """Apply waiting entries, and take or restore snapshots between them, until the turn's time is up."""
        waiting = self._queue.waiting
        try:
            while waiting:
                message = waiting[0]
                if type(message) is Committed:
                    assert message.first_index + self._queue.done == self.applied_index + 1, (
                        f"entry {message.first_index} was handed over while {self.applied_index} is applied"
                    )
                    if not self._apply(message):
                        break
                else:
                    waiting.popleft()
                    if type(message) is RestoreSnapshot:
                        self._begin_restoring(message)
                    else:
                        self._take_snapshot()
                if waiting and self._share.is_used_up():
                    break
        except StateDamaged as damage:
            self._fence_damaged(damage)

    def _tell_behind(self) -> None:
        is_behind = bool(self._queue.waiting)
        if is_behind is not self._queue.is_told:
            self._queue.is_told = is_behind
            self.send_local("replication", ApplierBehind(is_behind))

    def _apply(self, message: Committed) -> bool:
        """Apply entries. Return False if some are left, because the turn's time is up or the node is fenced.

        All nodes pause at the same indexes to compare their states, so that none continues from a wrong
        state.
        """
        bodies, at = message.bodies, self._queue.done
        while True:
            most = min(self._next_stop() - self.applied_index, self._most_entries)
            piece = bodies if not at and len(bodies) <= most else bodies[at : at + most]
            some = self._apply_some(self.applied_index + 1, piece)
            at += len(some)
            for part in self._queue.take(message, some):
                self._results.append(part)
                self._share.result_bytes += len(part[3])
            if not self._note_applied(message, self.applied_index + len(some)):
                return False
            if at == len(bodies):
                return True
            if len(some) < len(piece) or self._share.is_used_up():
                return False

    def _next_stop(self) -> Index:
        """Returns the next index at which applying must pause for a check. It exceeds the applied index."""
        return self._state_check.next_check

    def _note_applied(self, message: Committed, index: int) -> bool:
        """Note that all entries up to `index` are applied. False if the state turns out to be wrong."""
        self.applied_index = index
        self._housekeeping.applied_index = index
        self._housekeeping.note_arrivals(message.arrivals or self._just_now())
        if index == self._state_check.next_check:
            self._state_check.passed(index)
            if self._state_check.verdict is not None:
                self._put_up_fence(self._state_check.verdict)
                return False
        return True

    def _just_now(self) -> list[Moment]:
        """Returns the current time as the arrival time of the applied entries, if the real one is unknown."""
        return [(self.applied_index, self.now())]

    def _answer_waiting(self) -> None:
        waiting, share = self._waiting_reads, self._share
        if waiting.has_ready(self.applied_index):
            share.leave_some_for_reads()
        while waiting.has_ready(self.applied_index):
            self._answer(waiting.take())
            if share.is_used_up():
                break
        self._has_reads_left = waiting.has_ready(self.applied_index)
        self._refused_tickets += waiting.take_overdue()

    def _answer(self, read: LocalRead | ReadReady) -> None:
        now = self.now()
        if read.owners and len(read.bodies) > MAX_READS_AT_ONCE:
            read = self._put_off_bulk(read, now)
        answers = self._begin_query(read.bodies)
        ends = accumulate(read.counts)
        if set(map(type, answers)) == {bytes}:
            parts = [
                (ticket, 0, count, b"".join(answers[end - count : end]))  # type: ignore[arg-type]
                for ticket, count, end in zip(read.tickets, read.counts, ends)
            ]
        else:
            parts = []
            for ticket, count, end, owner in zip(read.tickets, read.counts, ends, read.owners or repeat(0)):
                ready, has_room = self._long_queries.take(ticket, answers[end - count : end], now, owner)
                parts += ready
                if not has_room:
                    self._refused_tickets.append(ticket)
        self._results += parts
        self._share.result_bytes += sum(len(part[3]) for part in parts)

    def _put_off_bulk(self, read: LocalRead | ReadReady, now: float) -> LocalRead:
        """Queues each client frame (ticket) with many reads, to be answered in pieces. Returns the rest."""
        tickets, counts, bodies, owners = [], [], [], []
        for ticket, count, end, owner in zip(read.tickets, read.counts, accumulate(read.counts), read.owners):
            own = read.bodies[end - count : end]
            if count <= FEW_READS or not self._long_queries.put_off(ticket, own, now, owner):
                tickets.append(ticket)
                counts.append(count)
                owners.append(owner)
                bodies += own
        return LocalRead(tickets, counts, bodies, owners)

    def _continue_long_queries(self) -> None:
        """Continue the queries that take several turns.

        Answers are sent before refusals, because a refusal covers all unanswered reads of a client frame.
        """
        slices, overdue = self._long_queries.work(self.now)
        if slices:
            self.hand_over("gateway", Applied(slices))
        if overdue:
            self._refuse(overdue)

    def _refuse(self, tickets: list[int]) -> None:
        self.send_local("gateway", Refused(tickets, Reason.OVERLOADED, None))

    # -- snapshots -------------------------------------------------------------------------------------

    def _take_snapshot(self) -> None:
        """Begin a snapshot of the current state. Later entries are applied while its slices are read."""
        if self._snapshots.restoring is None:
            self._snapshots.begin_sending(self._snapshot(), self.applied_index)

    def _begin_restoring(self, message: RestoreSnapshot) -> None:
        assert message.index > self.applied_index, f"{message} while {self.applied_index} is applied"
        self._snapshots.begin_restoring(message, self.applied_index)

    def _restorer_of(self, message: IncomingSlice | RestoreSnapshot) -> Restorer:
        return self._machine.restorer()

    def _note_restored(self, index: Index) -> None:
        self.applied_index = index
        self._state_check.restored(index)
        self._housekeeping.applied_index = index
        self._housekeeping.note_arrivals(self._just_now())

    # -- the fence -------------------------------------------------------------------------------------

    def _hear(self, node: str, report: StateReport) -> None:
        if self._state_check.fence.mark is None and node != self.node:
            self._state_check.hear(node, report)
            if self._state_check.verdict is not None:
                self._put_up_fence(self._state_check.verdict)

    def _fence_damaged(self, damage: StateDamaged) -> None:
        self._put_up_fence(self._state_check.judge_damage(self.applied_index, damage))

    def _fence_forgetful(self, message: LogForgotten) -> None:
        """Fence the node because it has lost log entries, even if it is fenced already.

        The new reason must be stored: a node with a wrong state may still vote, but a node without its log
        may not.
        """
        self._put_up_fence(mark_of(message.forgotten))

    def _fence_disputed(self, message: LogDisputed) -> None:
        self._put_up_fence(FenceMark(*message.dispute, has_forgotten=True))

    def _put_up_fence(self, mark: FenceMark) -> None:
        """Take the node out of service (fence it), and drop this turn's results.

        `mark` has the reason. It is stored first, so that the node stays fenced after a restart.
        """
        self._state_check.fence.put_up(mark)
        self._retire(mark)

    def _retire(self, mark: FenceMark) -> None:
        log.error("event=fenced index=%d own=%016x theirs=%016x reason=%r has_forgotten=%s", *mark)
        self._publish(self._announcer.cut_off())
        self._announcer, self._announces, self._housekeeping = Silent(), False, Housekeeping(None)
        self._waiting_reads.clear()
        self._has_reads_left = False
        self._results = []
        self._refused_tickets = []
        self._long_queries.clear()
        self._ticks = False
        self.set_deadline(None)
        self._handlers = {
            Committed: self._pass_over,
            RestoreSnapshot: self._pass_over_snapshot,
            QueryStatus: self._report,
            LogForgotten: self._fence_forgetful,
            LogDisputed: self._fence_disputed,
        }
        if self._snapshots.restoring is not None:
            self._pass_over_snapshot(self._snapshots.restoring)
        self._snapshots.clear()
        for waiting in self._queue.waiting:
            if type(waiting) in self._handlers:  # a fenced node takes no snapshot, so skip TakeSnapshot
                self._handlers[type(waiting)](waiting)
        self._queue.clear()
        self._tell_behind()
        for actor in ("replication", "gateway"):
            self.send_local(actor, NodeFenced(*mark))

    def _pass_over(self, message: Committed) -> None:
        self.applied_index = message.first_index + len(message.bodies) - 1

    def _pass_over_snapshot(self, message: RestoreSnapshot) -> None:
        self.applied_index = message.index
        self.send_local("replication", SnapshotRestored(message.index))

    # -- messages from other actors --------------------------------------------------------------------

    def _report(self, message: QueryStatus) -> None:
        about = {"applied_index": self.applied_index, **self._state_check.status()}
        fields = {**message.fields, **about, **self._machine.status()}
        self._send_status(StatusReport(message.ticket, fields, message.metrics))

    def _send_status(self, report: StatusReport) -> None:
        self.send_local("gateway", report)

    def _change_role(self, message: RoleChanged) -> None:
        self._housekeeping.lead(message.role == Role.LEADER.value, message.last_index)
        self._publish(self._announcer.role_changed(message.role, message.term, message.leader_id))

    def _follow_members(self, message: MembershipChanged) -> None:
        configuration = Configuration.decode(message.configuration)
        self._state_check.follow(configuration, self.node, self.applied_index)
        if message.is_committed and not configuration.is_joint:
            self._publish(self._announcer.members_changed(configuration))
        if message.is_removed:
            # Nothing more will be applied here, and the gateway refuses clients. Watchers must leave, too, or
            # they would take silence for a store that does not change.
            self._publish(self._announcer.cut_off())
            self._announcer, self._announces = Silent(), False

    def _follow_health(self, message: MemberHealth) -> None:
        self._publish(self._announcer.health_changed(message.term, message.silent))

    def _publish(self, frames: list[Frame]) -> None:
        for parts in frames:
            self.publish(WATCH_PORT, parts)
