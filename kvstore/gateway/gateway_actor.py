"""The gateway: takes requests from clients, passes them on in batches, and sends the answers.

Owns the client connections, the pending requests and their limits, and the hint to the leader. Knows frames
and the clock, but neither terms nor log positions. It does not decode bodies, except while space is low: that
is done by the state machine, once they are committed. It hears what other nodes announce, and
`node_gateway.py` adds what a node tells them.

If clients have keys, the transport puts the number of the key before the name of each connection. The gateway
puts that number as a mark before each body, and the state machine judges by it. Only root's bodies have none.
"""

from __future__ import annotations

import logging
from collections import Counter, defaultdict
from collections.abc import Callable
from functools import partial
from typing import Any

import msgpack

from actors import Actor, Address
from kvstore import protocol
from kvstore.gateway.allowed_public_keys import KeyCheck, KeyInDoubt, KnownKeys, UserGuard
from kvstore.gateway.audit import Audit
from kvstore.gateway.lease_renewals import LeaseRenewals, is_renewal
from kvstore.gateway.membership_requests import MembershipRequests
from kvstore.gateway.metrics import RequestMeter, series_of_status, total
from kvstore.gateway.peers import Announce, Peers, StorageRefused
from kvstore.gateway.pending_requests import (
    MAX_REQUESTS,
    STORAGE_IDS_TICKET,
    Batch,
    PendingFrame,
    PendingFrames,
)
from kvstore.gateway.permission_queries import OPERATION, READS_ALL, Permissions, taken_apart
from kvstore.gateway.refusals import (
    CAUSES,
    FOR_ROOT,
    NO_USERS,
    READ_TIMED_OUT,
    WRITE_AT_STOP,
    WRITE_TIMED_OUT,
    Cause,
    out_of_service,
    remedy_for,
)
from kvstore.gateway.snapshot_requests import SnapshotRequests
from kvstore.gateway.space_alarm import MAX_DECODE_SECONDS, SpaceAlarm, SpaceNotice, split_frame
from kvstore.gateway.unread_replies import LARGE_REPLY_BYTES, UnreadReplies
from kvstore.protocol.admin import Initialise, ListMembers, decode_admin
from kvstore.protocol.command_decoding import NOT_RAISED_YET, error_result
from kvstore.protocol.snapshot_requests import Open, Purge, decode_snapshot_request
from kvstore.protocol_codes import MARK, MARK_BYTES
from raft import Configuration
from raft.actor_messages import (
    Abandoned,
    Applied,
    ChangeRefused,
    ConfigurationChanged,
    LeadershipTransferred,
    LocalRead,
    MembershipChanged,
    NodeFenced,
    Propose,
    QueryStatus,
    Read,
    Reason,
    Refused,
    RoleChanged,
    SpaceChanged,
    StateSize,
    StatusReport,
)

log = logging.getLogger("assent.gateway")

CLIENT_PORT = "client"
SWEEP_SECONDS = 0.1
_CHANGES = (protocol.WRITE, protocol.ADMIN)
_ABOUT_NODE = (protocol.STATUS, protocol.METRICS)  # answered even by a node that serves nobody
KEY_NUMBER_BYTES = MARK_BYTES - len(MARK)
_ROOT = bytes(KEY_NUMBER_BYTES)  # the number of root's key


class GatewayActor(Actor):
    """One per node. Pending requests are bounded in number, bytes and time."""

    name = "gateway"

    # These are made in on_start, when the node's name is known.
    membership: MembershipRequests
    _permissions: Permissions
    _snapshot_requests: SnapshotRequests
    _space_alarm: SpaceAlarm

    def __init__(
        self,
        *,
        announce: Announce,
        storage_id: int,
        about: dict[str, object],
        vitals: Callable[[], dict[str, object]],
        measure_loop: Callable[[], dict[str, object]] = dict,
        quota_bytes: int = 0,
        guard: UserGuard | None = None,
    ) -> None:
        """`about` and `vitals()` are fields for the status: constants, and figures of the process.
        `measure_loop()` returns series for METRICS.

        `guard` belongs to a transport whose clients have keys, and is told which keys are known.
        """
        super().__init__()
        self._peers = Peers(self, announce, lambda node: self.membership.has_removed(node))
        self._storage_id = storage_id  # of this node's data directory
        self._about = about
        self._vitals = vitals
        self._measure_loop = measure_loop
        self._meter = RequestMeter()
        self._quota_bytes = quota_bytes
        self._pending = PendingFrames()
        self._same_status: dict[int, list[int]] = {}  # further tickets for the answer to the first one
        self._unread_replies = UnreadReplies()
        self._renewals = LeaseRenewals()
        self._guard = guard
        self._key_check = KeyCheck()
        self._audit = Audit() if guard is not None else None
        self._users_revision = 0  # 0: as far as this node knows, there never was a user
        self._is_leader = False
        self._leader_id: str | None = None
        self._tend_at = 0.0
        self._due_at = 0.0  # the deadline that was set last
        self._fence: NodeFenced | None = None
        self._out_of_service: Cause | None = None  # None: clients are served
        self.counters: Counter[str] = Counter()
        self._handlers = self._all_handlers()

    def _all_handlers(self) -> dict[type, Callable[[Any], None]]:
        return {
            Applied: self._on_applied,
            Refused: self._on_refused,
            Abandoned: self._on_abandoned,
            StatusReport: self._on_status_report,
            RoleChanged: self._on_role_changed,
            MembershipChanged: self._on_membership_changed,
            NodeFenced: self._on_node_fenced,
            SpaceChanged: self._on_space_changed,
            ConfigurationChanged: self._on_configuration_changed,
            ChangeRefused: self._on_change_refused,
            LeadershipTransferred: self._on_leadership_transferred,
            KnownKeys: self._on_known_keys,
            KeyInDoubt: self._on_key_in_doubt,
        }

    def on_start(self) -> None:
        def send(message: object) -> None:
            self.send_local("replication", message)

        def answer(ticket: int, result: bytes) -> None:
            if self._audit is not None:
                self._audit.end(ticket, result)
            self._answer(ticket, 0, 1, result)

        cluster_id = self._peers.own.cluster_id
        self.membership = MembershipRequests(
            self.node,
            cluster_id,
            send=send,
            answer=answer,
            client_endpoint=self._peers.client_endpoint,
        )
        self._permissions = Permissions(self.send_local)
        self._space_alarm = SpaceAlarm(self.node, self._quota_bytes)
        self._handlers[StateSize] = self._space_alarm.note_size
        self._snapshot_requests = SnapshotRequests(self.node, cluster_id, send=send, answer=answer)
        self._handlers.update(self._snapshot_requests.handlers)
        self.on_deadline()

    def on_stop(self) -> None:
        """Refuses all pending requests, so that no client has to notice the end by a lost connection."""
        for ticket, frame in self._pending.all():
            self._remove(ticket)
            self._refuse(frame, WRITE_AT_STOP if frame.is_write else CAUSES[Reason.SHUTTING_DOWN])

    def on_deadline(self) -> None:
        now = self.now()
        self._propose(Batch(), now)
        self._check_keys(now)
        if now >= self._tend_at:
            self._tend_at = now + self._peers.pause_seconds(now)
            self._tend(now)
        self.membership.sweep(now)
        self._refuse_overdue(now)
        self._schedule(now)

    def _tend(self, now: float) -> None:
        """Called about once a second. Forgets what other nodes no longer say."""
        self._peers.sweep(now)
        self._space_alarm.sweep(self.membership.configuration.members, now)

    def _schedule(self, now: float) -> None:
        due = min(self._tend_at, now + SWEEP_SECONDS) if self._pending else self._tend_at
        others = self.membership.next_deadline(), self._renewals.due_at(), self._key_check.due_at
        self._due_at = min(due, *(at or due for at in others))
        self.set_deadline(self._due_at)

    # -- requests come in ------------------------------------------------------------------------------

    def receive_frames(self, port: str, frames: list[tuple[bytes, bytes]]) -> None:
        batches: defaultdict[int, Batch] = defaultdict(Batch)  # by kind of request
        status_frames: list[PendingFrame] = []
        now = self.now()
        received_bytes = 0
        for connection, payload in frames:
            received_bytes += len(payload)
            try:
                request = protocol.decode_request(payload)
            except protocol.MalformedFrame as error:
                self.counters["malformed_client_frame"] += 1
                self._send_refusal(connection, 0, 1, Cause(protocol.BAD_FRAME, error.reason), 0)
                continue
            kind, first_request_id, timeout_ms, bodies, confirmed_below = request
            if self._guard is not None:
                bodies = marked_by_key(bodies, connection)
            if confirmed_below:
                self._unread_replies.confirm(connection, confirmed_below)
            frame = PendingFrame(
                connection,
                first_request_id,
                len(bodies),
                len(bodies),
                len(payload),
                now + timeout_ms / 1000,
                kind in _CHANGES,
                kind,
                now,
            )
            if kind == protocol.WRITE:
                if not self._users_revision and protocol.INTERNAL_BYTE in payload and has_marks(bodies):
                    self._refuse(frame, NO_USERS)
                elif self._admit(frame, now):
                    self._take_write(frame, bodies, batches, now)
            elif kind in _ABOUT_NODE:
                frame.count = frame.remaining = 1
                if kind == protocol.STATUS:
                    status_frames.append(frame)
                else:
                    self._take_status_requests([frame])
            elif kind == protocol.ADMIN:
                self._take_admin_request(frame, bodies[0], now)
            elif kind == protocol.SNAPSHOT:
                self._take_snapshot_request(frame, bodies[0], now)
            elif self._admit(frame, now):
                batches[kind].add(self._pending.add(frame), bodies)
        if status_frames:
            self._take_status_requests(status_frames)
        self._meter.received_bytes += received_bytes
        self._propose(batches[protocol.WRITE], now)
        if len(batches) > 1:
            self._read(batches[protocol.READ], batches[protocol.STALE_READ])
        if self._renewals.held.tickets or (self._due_at > now + SWEEP_SECONDS and self._pending):
            self._schedule(now)

    def _read(self, reads: Batch, stale_reads: Batch) -> None:
        if reads.tickets:
            self.hand_over("replication", Read(reads.tickets, reads.counts, reads.bodies))
        if stale_reads.tickets:
            self.hand_over("applier", LocalRead(stale_reads.tickets, stale_reads.counts, stale_reads.bodies))

    def _propose(self, writes: Batch, now: float) -> None:
        if self._renewals.held.tickets and (writes.tickets or self._renewals.is_due(now)):
            self._renewals.move_to(writes, now)
        if writes.tickets:
            self.hand_over("replication", Propose(writes.tickets, writes.counts, writes.bodies))

    def _take_write(
        self, frame: PendingFrame, bodies: list[bytes], batches: defaultdict[int, Batch], now: float
    ) -> None:
        if is_renewal(bodies):
            self._renewals.held.add(self._pending.add(frame), bodies)
            return
        writes = batches[protocol.WRITE]
        if self._renewals.held.tickets:
            self._renewals.move_to(writes, now)  # they came first, so they are proposed first
        if self._space_alarm.is_on:
            self._take_write_at_low_space(frame, bodies, writes, batches[protocol.READ], now)
        else:
            writes.add(self._pending.add(frame), bodies)

    def _take_write_at_low_space(
        self, frame: PendingFrame, bodies: list[bytes], writes: Batch, reads: Batch, now: float
    ) -> None:
        """While space is low, propose only writes that do not grow the store, and refuse the others."""
        stop_at = now + MAX_DECODE_SECONDS
        for part, part_bodies, is_allowed in split_frame(frame, bodies, lambda: self.now() > stop_at):
            if is_allowed:
                writes.add(self._pending.add(part), part_bodies)
            elif is_allowed is None:
                self.counters["refused_overloaded"] += part.count
                self._refuse(part, CAUSES[Reason.OVERLOADED])
            else:
                part.is_write = False
                self.counters["refused_space"] += part.count
                reads.add(self._pending.add(part), self._space_alarm.reads_instead_of(part_bodies))

    def _admit(self, frame: PendingFrame, now: float, *, is_listing: bool = False) -> bool:
        """Refuses a frame that cannot succeed here, before it costs anything, or that would break a limit."""
        cause = self._out_of_service
        if cause is not None and not (is_listing and cause.code == protocol.FENCED):
            self._refuse(frame, cause)
            return False
        if frame.is_write:
            if not self._is_leader:
                reason = Reason.NO_LEADER if self._leader_id is None else Reason.NOT_LEADER
                self._refuse(frame, CAUSES[reason])
                return False
            if frame.expires_at <= now:
                self._refuse(frame, CAUSES[Reason.EXPIRED])
                return False
        if not self._pending.has_room_for(frame):
            self.counters["refused_overloaded"] += frame.count
            self._refuse(frame, CAUSES[Reason.OVERLOADED])
            return False
        return frame.count > 0

    def _take_admin_request(self, frame: PendingFrame, body: bytes, now: float) -> None:
        mark, body = taken_apart(body)
        try:
            request = decode_admin(body)
        except protocol.MalformedFrame as error:
            self._answer_at_once(frame, protocol.BAD_REQUEST, error.reason)
            return
        is_listing = isinstance(request, ListMembers)
        if isinstance(request, Initialise) and mark:
            self._answer_at_once(frame, protocol.PERMISSION_DENIED, FOR_ROOT)
        elif isinstance(request, Initialise) or self._admit(frame, now, is_listing=is_listing):
            ticket = self._pending.add(frame)

            def begin() -> None:
                if mark and not self._is_leader:  # it has stepped down meanwhile
                    self._refuse_ticket(ticket, Reason.NOT_LEADER)
                    return
                frame.is_write = True
                if self._audit is not None and not is_listing:
                    self._audit.begin(ticket, int.from_bytes(mark[len(MARK) :], "big"), request)
                self.membership.open(ticket, request, self.now(), frame.expires_at)
                self._schedule(self.now())

            frame.is_write = False  # nothing is changed before the user is known to have the right
            self._permissions.ask(ticket, mark, OPERATION, begin)

    def _take_snapshot_request(self, frame: PendingFrame, body: bytes, now: float) -> None:
        mark, body = taken_apart(body)
        try:
            request = decode_snapshot_request(body)
        except protocol.MalformedFrame as error:
            self._answer_at_once(frame, protocol.BAD_REQUEST, error.reason)
            return
        if self._admit(frame, now):
            ticket = self._pending.add(frame)
            # An open snapshot can be read without a leader. So this node judges by itself who may read it.
            is_local = not isinstance(request, Open | Purge)
            begin = partial(self._snapshot_requests.ask, ticket, request)
            self._permissions.ask(ticket, mark, READS_ALL, begin, is_local=is_local)

    def _answer_at_once(self, frame: PendingFrame, code: int, text: str) -> None:
        reply = protocol.encode_results(frame.first_request_id, 1, error_result(code, text))
        self._meter.answered[frame.kind] += 1
        self._reply(frame.connection, reply)

    def _take_status_requests(self, frames: list[PendingFrame]) -> None:
        """Asks the other actors of this node for the status, and for METRICS also for their measurements.

        Frames of one kind that arrived together get the same answer. Each new client asks for the status, and
        thousands may come at once.
        """
        tickets: list[int] = []
        for frame in frames:
            if self._pending.request_count >= MAX_REQUESTS:
                self._refuse(frame, CAUSES[Reason.OVERLOADED])
            else:
                tickets.append(self._pending.add(frame))
        if not tickets:
            return
        peers, membership = self._peers, self.membership
        fields: dict[str, object] = {
            **self._about,
            **self._own_figures(),
            "storage_id": f"{self._storage_id:016x}",
            "leader_client": peers.client_endpoint(self._leader_id),
            "member": (role := membership.role_of(self.node)),
            "waiting": {} if role in ("waiting", "removed") else peers.waiting(),
            "members": membership.members(),
            "peer_endpoints": membership.peer_endpoints(),
            "is_joint": membership.is_joint,
            "storages_known": membership.knows_storages(),
            **peers.status(),
            **self._space_alarm.status(),
        }
        metrics = self._measured() if frames[0].kind == protocol.METRICS else None
        if len(tickets) > 1:
            self._same_status[tickets[0]] = tickets[1:]
        self.send_local("replication", QueryStatus(tickets[0], fields, metrics))

    def _own_figures(self) -> dict[str, object]:
        """The fields of the status that are about the process."""
        return self._vitals()

    def _measured(self) -> dict[str, Any]:
        """Returns the measurements of the gateway and the loop."""
        own = {
            "raft_proposals_pending": self._pending.request_count,
            "peer_reachable": self._peers.reachable(self.now()),
        }
        denied = {"permission_denied": 0 if self._audit is None else self._audit.denied_count}
        return total((self._measure_loop(), self._meter.series(), own, {"auth_refused_total": denied}))

    # -- messages of other actors, and what they say of requests --------------------------------------

    def receive(self, batch: list[tuple[Address, object]]) -> None:
        for sender, message in batch:
            handler = self._handlers.get(type(message))
            if handler is not None:
                handler(message)
            else:
                self._hear(sender.node, message)
        if not self._is_leader and (stranded := self.membership.stranded()):
            # A change may have made this leader step down, and this batch may have said that it is done.
            self.membership.sweep(self.now())
            for ticket in stranded:
                self._refuse_ticket(ticket, Reason.OUTCOME_UNKNOWN)

    def _hear(self, node: str, message: object) -> None:
        """Takes a message from the gateway of another node."""
        if type(message) is Announce:
            if not self._peers.hear(node, message, self.now()):
                self.counters["malformed_announcement"] += 1
        elif type(message) is SpaceNotice:
            if node in self.membership.configuration.members:
                self._space_alarm.note(node, message, self.now())
        elif type(message) is StorageRefused:
            self._peers.note_refusal(node, message.known_storage_id, self.now())

    def _on_applied(self, message: Applied) -> None:
        if self._key_check.ticket and self._key_check.take_answer(message, self._users_revision):
            assert self._guard is not None, "it has asked"
            self._guard.note_current()
        is_waited_for, audit = self._permissions.waiting, self._audit
        for ticket, offset, size, results in message.slices:
            if results.startswith(NOT_RAISED_YET):
                self._refuse_ticket(ticket, Reason.NO_LEADER)  # so clients of every release try again
                continue
            if ticket in is_waited_for and self._permissions.take_answer(ticket, results):
                continue
            if audit is not None:
                audit.look_at(results, size, self.now())
            self._answer(ticket, offset, size, results)

    def _on_known_keys(self, message: KnownKeys) -> None:
        self._users_revision = message.users_revision
        if self._guard is not None and self._audit is not None:
            self._audit.follow(message)
            self._guard.follow_users(message)

    def _on_key_in_doubt(self, _: KeyInDoubt) -> None:
        self._key_check.begin(self.now())
        self._check_keys(self.now())
        self._schedule(self.now())

    def _check_keys(self, now: float) -> None:
        if self._key_check.is_due(now):
            self.send_local("replication", self._key_check.read(self._pending.take_ticket(), now))

    def _on_refused(self, message: Refused) -> None:
        if message.leader_id is not None:
            self._leader_id = message.leader_id
        for ticket in message.tickets:
            self._refuse_ticket(ticket, Reason(message.reason))

    def _on_abandoned(self, message: Abandoned) -> None:
        for ticket in message.tickets:
            if ticket not in self.membership:  # `receive` decides on those, after the whole batch
                self._refuse_ticket(ticket, Reason(message.reason))

    def _on_status_report(self, message: StatusReport) -> None:
        told = message.fields
        if message.metrics is not None:
            told = series_of_status(message.fields) | message.metrics
        result = msgpack.packb((protocol.OK, told))
        for ticket in (message.ticket, *self._same_status.pop(message.ticket, ())):
            self._answer(ticket, 0, 1, result)

    # -- leader, members, space and fence --------------------------------------------------------------

    def _on_role_changed(self, message: RoleChanged) -> None:
        self._is_leader = message.role == "leader"
        self._leader_id = message.leader_id

    def _on_membership_changed(self, message: MembershipChanged) -> None:
        now, membership = self.now(), self.membership
        configuration = Configuration.decode(message.configuration)
        is_new = configuration != membership.configuration
        membership.follow(configuration, is_committed=message.is_committed, is_removed=message.is_removed)
        if is_new:
            self._peers.follow(configuration, message.index, now)
            self._tend_at = now
        membership.sweep(now)
        self._start_or_end_service()
        self._schedule(now)

    def _on_space_changed(self, message: SpaceChanged) -> None:
        self._space_alarm.note(self.node, SpaceNotice(message.is_low, message.free_bytes), self.now())

    def _on_node_fenced(self, message: NodeFenced) -> None:
        self._fence = message
        log.error("event=out_of_service reason=%r remedy=%r", message.reason, remedy_for(self.node))
        self._space_alarm.fall_silent()
        self._start_or_end_service()

    def _start_or_end_service(self) -> None:
        """When the service ends, all pending requests but those for the status are refused."""
        was_serving = self._out_of_service is None
        role = self.membership.role_of(self.node)
        self._out_of_service = cause = out_of_service(self.node, role, self._fence)
        if not was_serving or cause is None:
            return
        for ticket, frame in self._pending.all():
            if frame.kind not in _ABOUT_NODE:
                self._remove(ticket)
                self._refuse(frame, CAUSES[Reason.OUTCOME_UNKNOWN] if frame.is_write else cause)

    # -- changes of membership and leadership ----------------------------------------------------------

    def _on_configuration_changed(self, message: ConfigurationChanged) -> None:
        self.membership.on_changed(message)

    def _on_change_refused(self, message: ChangeRefused) -> None:
        if message.ticket != STORAGE_IDS_TICKET:
            self.membership.on_refused(message, self.now())
            self._schedule(self.now())

    def _on_leadership_transferred(self, message: LeadershipTransferred) -> None:
        self.membership.on_transferred(message)

    # -- answers and refusals go out -------------------------------------------------------------------

    def _answer(self, ticket: int, offset: int, size: int, results: bytes) -> None:
        """Sends the results of `size` requests of a frame, from the one at `offset` on."""
        frame = self._pending.get(ticket)
        if frame is None:
            return  # its deadline passed, and the client was told so
        first = frame.first_request_id + offset
        if len(results) < LARGE_REPLY_BYTES or self._unread_replies.admit(
            frame.connection, first + size - 1, len(results)
        ):
            reply = protocol.encode_results(first, size, results)
            self.send_frame(CLIENT_PORT, frame.connection, reply)
            self._meter.answered[frame.kind] += size
            self._meter.sent_bytes += len(reply)
        else:
            self.counters["refused_unconfirmed"] += size
            code = protocol.OUTCOME_UNKNOWN if frame.is_write else protocol.OVERLOADED
            cause = Cause(code, "large answers were not confirmed")
            self._send_refusal(frame.connection, first, size, cause, frame.kind)
        frame.remaining -= size
        if frame.remaining == 0:
            self._remove(ticket)

    def _remove(self, ticket: int) -> PendingFrame | None:
        """Removes and returns a frame that is answered or about to be refused; None if it is gone."""
        frame = self._pending.remove(ticket)
        if frame is not None:
            self._meter.seconds[frame.kind].observe(self.now() - frame.arrived_at)
            self.membership.drop(ticket)
            if self._permissions.waiting:
                self._permissions.drop(ticket)
            if self._audit is not None:
                self._audit.end(ticket, None)
        return frame

    def _refuse_overdue(self, now: float) -> None:
        for ticket in self._pending.overdue(now):
            frame = self._remove(ticket)
            assert frame is not None
            self.counters["expired"] += frame.remaining
            self._refuse(frame, WRITE_TIMED_OUT if frame.is_write else READ_TIMED_OUT)
        if self._same_status and not self._pending:
            self._same_status.clear()  # an answer is lost if a mailbox is full

    def _refuse_ticket(self, ticket: int, reason: Reason) -> None:
        frame = self._remove(ticket)
        if frame is not None:
            self._refuse(frame, CAUSES[reason])

    def _refuse(self, frame: PendingFrame, cause: Cause) -> None:
        """Refuses the requests of a frame that are not answered yet: the last `remaining` ones."""
        first = frame.first_request_id + frame.count - frame.remaining
        self._send_refusal(frame.connection, first, frame.remaining, cause, frame.kind)

    def _send_refusal(
        self, connection: bytes, first_request_id: int, count: int, cause: Cause, kind: int
    ) -> None:
        leader = self._leader_id
        endpoint = self._peers.client_endpoint(leader)
        reply = protocol.encode_refused(first_request_id, count, cause.code, cause.text, leader, endpoint)
        self._meter.refused[kind, cause.code] += count
        self._reply(connection, reply)

    def _reply(self, connection: bytes, reply: bytes) -> None:
        self._meter.sent_bytes += len(reply)
        self.send_frame(CLIENT_PORT, connection, reply)


def marked_by_key(bodies: list[bytes], connection: bytes) -> list[bytes]:
    """Marks the bodies of a client whose key is not root's. A mark that the client wrote itself is forged, so
    such a body is answered as malformed."""
    number = connection[:KEY_NUMBER_BYTES]
    if number == _ROOT:
        return bodies
    mark = MARK + number
    return [mark if body.startswith(MARK) else mark + body for body in bodies]


def has_marks(bodies: list[bytes]) -> bool:
    """Tells whether root acts for a user."""
    return any(body.startswith(MARK) for body in bodies)
