"""The gateway: takes requests from clients, passes them on in batches, and sends the answers.

Owns the client connections, the pending requests and their limits, and the hint to the leader. `intake.py`
decides which requests wait, and `overview.py` tells who sends them. Knows frames
and the clock, but neither terms nor log positions. It does not decode bodies, except while space is low: that
is done by the state machine, once they are committed. `replies.py` sends the answers, `relay.py`
carries channels to other nodes, and `cluster/gossip.py` speaks for this node to the others.

If clients have keys, the transport puts the number of the key before the name of each connection. The gateway
puts that number as a tag before each body, and the state machine judges by it. Only root's bodies have none,
and an operator's grant of a lease for no user.
"""

from __future__ import annotations

import logging
from collections import Counter
from collections.abc import Callable, Iterable
from dataclasses import dataclass, replace
from functools import partial
from itertools import groupby
from typing import Any

from actors import Actor, Address
from actors.envelopes import has_envelope
from kvstore import protocol
from kvstore.gateway.admission.intake import Intake
from kvstore.gateway.admission.lease_renewals import is_renewal
from kvstore.gateway.alarms.space_alarm import SpaceAlarm
from kvstore.gateway.allowed_public_keys import KeyCheck, KeyInDoubt, KnownKeys, UserGuard
from kvstore.gateway.audit import Audit
from kvstore.gateway.callers import Callers
from kvstore.gateway.cluster.cluster_version import VersionApplied, drop_older_log
from kvstore.gateway.cluster.gossip import Gossip, GossipSettings, Standing
from kvstore.gateway.cluster.membership_requests import MembershipRequests
from kvstore.gateway.cluster.peers import Announce, Peers
from kvstore.gateway.connections import Connections, Forwarded, OpenChannels, Returned
from kvstore.gateway.metrics import RequestMeter, total
from kvstore.gateway.overview import DONE, Overview, Sources
from kvstore.gateway.pending_requests import (
    HANDOVER_TICKET,
    PendingFrame,
    PendingFrames,
)
from kvstore.gateway.permission_queries import OPERATION, Permissions
from kvstore.gateway.refusals import (
    CATCHING_UP,
    CAUSES,
    FOR_ROOT,
    NO_TURN,
    NO_USERS,
    READ_TIMED_OUT,
    SEVERAL_IN_ENVELOPE,
    WRITE_AT_STOP,
    WRITE_TIMED_OUT,
    CatchingUp,
    Cause,
    limit_cause,
    out_of_service,
    remedy_for,
)
from kvstore.gateway.relay import Relay
from kvstore.gateway.replies import OF_STORE, Replies
from kvstore.gateway.session_names import SessionNames
from kvstore.gateway.snapshot_requests import SnapshotRequests
from kvstore.gateway.status_requests import StatusRequests
from kvstore.protocol.admin import Initialise, ListMembers, decode_admin
from kvstore.protocol.command_decoding import NOT_RAISED_YET
from kvstore.protocol.leases import OWNERLESS_GRANT
from kvstore.protocol.snapshot_requests import decode_snapshot_request
from kvstore.protocol.users import user_tag_and_body, user_tag_of_body
from kvstore.protocol_codes import CHANNEL_BYTE, CLIENTS, USER_TAG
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
    Read,
    Reason,
    Refused,
    RoleChanged,
    StatusReport,
    TransferLeadership,
)

log = logging.getLogger("assent.gateway")

SWEEP_SECONDS = 0.1
_CHANGES = (protocol.WRITE, protocol.ADMIN)
_ABOUT_NODE = (protocol.STATUS, protocol.METRICS)  # answered even by a node that serves nobody


@dataclass(slots=True)
class Spent:
    """applier to gateway, before the result: one write of this ticket took unusually long to apply."""

    ticket: int
    seconds: float


class GatewayActor(Actor):
    """One per node. Pending requests are bounded in number, bytes and time."""

    name = "gateway"

    def __init__(
        self,
        node: str,
        *,
        announce: Announce,
        storage_id: int,
        about: dict[str, object],
        vitals: Callable[[], dict[str, object]],
        measure_loop: Callable[[], dict[str, object]] = dict,
        quota_bytes: int = 0,
        guard: UserGuard | None = None,
        sources: Sources | None = None,
        incarnation: int = 0,
        gossip: GossipSettings | None = None,
    ) -> None:
        """`about` and `vitals()` are fields for the status: constants, and figures of the process.
        `measure_loop()` returns series for METRICS.

        `guard` belongs to a transport whose clients have keys, and is told which keys are known.
        `incarnation` is random for each start.
        """
        super().__init__()
        self.node = node
        self._peers = Peers(self, announce, lambda node: self.membership.has_removed(node))
        self._storage_id = storage_id  # of this node's data directory
        self._about = about
        self._vitals = vitals
        self._measure_loop = measure_loop
        self._meter = RequestMeter()
        self._quota_bytes = quota_bytes
        self._pending = PendingFrames()
        self._incarnation = incarnation
        self.counters: Counter[str] = Counter()
        self._gossip_settings = gossip or GossipSettings()
        # Without clocks, writes have no authors.
        self._session_names = None if self._gossip_settings.clocks is None else SessionNames()
        self._is_handing_over: bool | None = None  # None: the node was not told to stop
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
        self._make_client_parts(sources or Sources(), has_keys=guard is not None)
        self._make_cluster_parts()
        self._handlers = self._all_handlers() | self._snapshot_requests.handlers | self.gossip.handlers

    def _make_client_parts(self, sources: Sources, *, has_keys: bool) -> None:
        self._connections = connections = Connections(self, sources, has_keys=has_keys)
        self._callers = Callers(
            has_keys=has_keys, address_of=connections.address_of, is_open=connections.is_open
        )
        self._overview = Overview(self._callers, self._pending, sources)
        self._replies = Replies(self, connections, self._overview, self._meter, self.counters, self._leader)
        self._status_requests = StatusRequests(
            self, self._pending, self._replies, self._overview, self._own_status, self._measured, self._answer
        )
        self._relay = Relay(
            self,
            connections,
            self._callers,
            incarnation=self._incarnation,
            has_keys=has_keys,
            relays_to=self._relays_to,
            knows=lambda node: node in self._peers.audience(),
            count_refused=self._replies.count_overloaded,
        )

    def _all_handlers(self) -> dict[type, Callable[[Any], None]]:
        return {
            Applied: self._on_applied,
            Spent: self._on_spent,
            Refused: self._on_refused,
            CatchingUp: self._on_catching_up,
            Abandoned: self._on_abandoned,
            StatusReport: self._status_requests.on_report,
            RoleChanged: self._on_role_changed,
            MembershipChanged: self._on_membership_changed,
            NodeFenced: self._on_node_fenced,
            VersionApplied: self._on_version_applied,
            ConfigurationChanged: self._on_configuration_changed,
            ChangeRefused: self._on_change_refused,
            LeadershipTransferred: self._on_leadership_transferred,
            KnownKeys: self._on_known_keys,
            KeyInDoubt: self._on_key_in_doubt,
        }

    def _make_cluster_parts(self) -> None:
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
        self.filled_nodes = self._space_alarm.filled_nodes
        self._intake = Intake(
            self._pending,
            self._overview,
            self._space_alarm,
            refuse=self._replies.refuse_overloaded,
            count=lambda name, count: self.counters.update({name: count}),
            now=self.now,
        )
        self.gossip = Gossip(
            self,
            self._gossip_settings,
            storage_id=self._storage_id,
            peers=self._peers,
            membership=self.membership,
            space_alarm=self._space_alarm,
            overview=self._overview,
            counters=self.counters,
            standing=lambda: Standing(self._is_leader, self._leader_id, self._fence),
            on_raise=self._forget_names,  # they may have had no effect so far
        )
        self._snapshot_requests = SnapshotRequests(self.node, cluster_id, send=send, answer=answer)

    def on_start(self) -> None:
        self.gossip.start()
        self.on_deadline()
        self.membership.repairs = self.gossip.member.repairs

    def may_stop(self) -> bool:
        """A leader that is told to stop first transfers its leadership. That takes milliseconds, while an
        election takes more than an election timeout."""
        if self._is_handing_over is None:
            others = self.membership.configuration.voters - {self.node}
            self._is_handing_over = self._is_leader and bool(others)
            if self._is_handing_over:
                self.send_local("replication", TransferLeadership(HANDOVER_TICKET, None))
        return not self._is_handing_over

    def on_stop(self) -> None:
        """Refuses all pending requests, so that no client has to notice the end by a lost connection."""
        for ticket, frame in self._pending.all():
            self._remove(ticket)
            self._replies.refuse(frame, WRITE_AT_STOP if frame.is_write else CAUSES[Reason.SHUTTING_DOWN])

    def on_deadline(self) -> None:
        now = self.now()
        self._intake.release_due(now)
        self._check_keys(now)
        if now >= self._tend_at:
            self._tend_at = now + self._peers.pause_seconds(now)
            self._tend(now)
        self.membership.sweep(now)
        self._refuse_overdue(now)
        self._pass_on(now)
        self._schedule(now)

    def _tend(self, now: float) -> None:
        """Called about once a second. Forgets what other nodes no longer say."""
        if self._callers.tend(now):
            self._intake.fair_queue.next_period()
            self._overview.paths.next_period()
        self._peers.sweep(now)
        self._space_alarm.sweep(self.membership.configuration.members, now)
        self.gossip.tend(now)
        self._relay.tend()
        self._replies.unread.forget_ended(now)
        self._connections.keep_relays(self.gossip.other_members() - self._peers.silent(now).keys())

    def _schedule(self, now: float) -> None:
        due = min(self._tend_at, now + SWEEP_SECONDS) if self._pending else self._tend_at
        others = self.membership.next_deadline(), self._intake.due_at(now), self._key_check.due_at
        self._due_at = min(due, *(at or due for at in others))
        self.set_deadline(self._due_at)

    # -- requests come in ------------------------------------------------------------------------------

    def receive_frames(self, port: str, frames: list[tuple[bytes, bytes]]) -> None:
        status_frames: list[PendingFrame] = []
        now, caller_of = self.now(), self._callers.get
        received_bytes = 0
        for connection, payload in frames:
            size_bytes = len(payload)
            received_bytes += size_bytes
            try:
                request = protocol.decode_request(payload)
            except protocol.MalformedFrame as error:
                self._take_unknown(connection, payload, error.reason)
                continue
            kind, first, timeout_ms, bodies, confirmed_below = request
            if (caller := caller_of(connection)) is None:  # it is new, or the frame has an envelope
                caller = self._callers.meet(connection)
                if len(bodies) > 1 and has_envelope(connection):  # they might get several replies
                    self._replies.send_refusal(connection, first, len(bodies), SEVERAL_IN_ENVELOPE, kind)
                    continue
            if confirmed_below:
                self._replies.unread.confirm(connection, confirmed_below, now)
            count, expires_at, is_write = len(bodies), now + timeout_ms / 1000, kind in _CHANGES
            frame = PendingFrame(
                connection, first, count, count, size_bytes, expires_at, is_write, kind, now, caller
            )
            if caller.tag:
                if kind == protocol.WRITE and count == 1 and bodies[0].startswith(OWNERLESS_GRANT):
                    self._take_ownerless_grant(frame, bodies[0], now)
                    continue
                bodies = tagged(bodies, caller.tag)
            if kind not in OF_STORE:
                self._take_other(frame, bodies, status_frames, now)
            elif self._users_revision:
                if caller.tag or protocol.INTERNAL_BYTE not in payload:
                    self._take(frame, bodies, now)
                else:
                    self._take_for_users(frame, bodies, now)
            elif is_write and protocol.INTERNAL_BYTE in payload and has_tags(bodies):
                self._replies.refuse(frame, NO_USERS)
            else:
                self._take(frame, bodies, now)
        if status_frames:
            self._status_requests.take(status_frames)
        self._meter.received_bytes += received_bytes
        self.gossip.monitor.on_received(self._meter.received_bytes)
        self._pass_on(now)
        if not self._intake.is_idle or (self._due_at > now + SWEEP_SECONDS and self._pending):
            self._schedule(now)
        if self._relay.watch_frames:
            self._relay.hand_over()

    def _take_unknown(self, connection: bytes, payload: bytes, reason: str) -> None:
        """Takes a frame that is no request. Channels are looked for here, at no cost to requests."""
        is_direct = not (self._connections.is_relayed(connection) or has_envelope(connection))
        if payload.startswith(CHANNEL_BYTE) and is_direct:  # one hop at most, and many replies
            try:
                self._relay.take(connection, payload)
                return
            except protocol.MalformedFrame as error:
                reason = error.reason
        self.counters["malformed_client_frame"] += 1
        self._replies.send_refusal(connection, 0, 1, Cause(protocol.BAD_FRAME, reason), 0)

    def _take_other(
        self, frame: PendingFrame, bodies: list[bytes], status_frames: list[PendingFrame], now: float
    ) -> None:
        frame.caller.received_bytes += frame.size_bytes
        if frame.kind in _ABOUT_NODE:
            frame.count = frame.remaining = 1
            if frame.kind == protocol.STATUS:
                status_frames.append(frame)
            else:
                self._status_requests.take([frame])
        elif frame.kind == CLIENTS:
            result = self._overview.answer(self.node, frame.caller, bodies[0], now)
            if result is None and has_envelope(frame.connection):
                result = DONE  # a REQ socket cannot go on without a reply
            if result is not None:
                self._on_applied(Applied([(self._pending.add(frame), 0, 1, result)]))
        elif frame.kind == protocol.ADMIN:
            self._take_admin_request(frame, bodies[0], now)
        else:
            self._take_snapshot_request(frame, bodies[0], now)

    def _take_for_users(self, frame: PendingFrame, bodies: list[bytes], now: float) -> None:
        """Takes a frame of root, whose bodies count for the users in their tags.

        Mostly that is one user. An etcd proxy of version 0.2 mixes them: such a frame stays whole and takes
        the turns of its connection, unless the rates of one of its users have to be metered.
        """
        proxy, tags = frame.caller, set(map(user_tag_of_body, bodies))
        if len(tags) == 1 or not has_tags(tags):
            frame.caller = self._callers.acting(proxy, tags.pop())
            self._take(frame, bodies, now)
            return
        parts, start = [], 0
        for caller, run in groupby(bodies, lambda body: self._callers.acting(proxy, user_tag_of_body(body))):
            parts.append((part := frame.part(start, some := list(run)), some))
            part.caller, start = caller, start + len(some)
        is_metered = any(part.caller.tenant.throttle for part, _ in parts)
        for part, some in parts:
            self._take(part, some, now, goes_on=is_metered)
        if not is_metered and self._admit(frame, now, bodies):
            self._intake.take(frame, bodies, now)

    def _take(self, frame: PendingFrame, bodies: list[bytes], now: float, *, goes_on: bool = True) -> None:
        """Counts reads or writes of one caller, and lets them go on."""
        caller, paths = frame.caller, self._overview.paths
        caller.received_bytes += frame.size_bytes
        if frame.is_write:
            caller.writes += frame.count
            names = None if caller.tag or caller.is_acting else self._session_names
            if names is not None and self._is_leader and (naming := names.command_for(caller, bodies)):
                self.hand_over("replication", Propose([], [], [naming]))
        else:
            caller.reads += frame.count
        paths.left -= frame.count
        if paths.left < 0:
            paths.take(bodies, frame.is_write)
        if goes_on and self._admit(frame, now, bodies):
            self._intake.take(frame, bodies, now)

    def _pass_on(self, now: float) -> None:
        """Sends all requests that may go on to the other actors."""
        if (writes := self._intake.take_writes(now)) is not None:
            self.hand_over("replication", Propose(writes.tickets, writes.counts, writes.bodies))
        batches = self._intake.batches
        if (reads := batches.pop(protocol.READ, None)) is not None:
            self.hand_over("replication", Read(reads.tickets, reads.counts, reads.bodies, reads.owners))
        if (reads := batches.pop(protocol.STALE_READ, None)) is not None:
            self.hand_over("applier", LocalRead(reads.tickets, reads.counts, reads.bodies, reads.owners))

    def _admit(
        self, frame: PendingFrame, now: float, bodies: list[bytes], *, is_listing: bool = False
    ) -> bool:
        """Refuses a frame that cannot succeed here, before it costs anything, or that would break a limit."""
        cause = self._out_of_service
        if cause is not None and not (is_listing and cause.code == protocol.FENCED):
            self._replies.refuse(frame, cause)
            return False
        if frame.is_write:
            if not self._is_leader:
                reason = Reason.NO_LEADER if self._leader_id is None else Reason.NOT_LEADER
                self._replies.refuse(frame, CAUSES[reason])
                return False
            if frame.expires_at <= now:
                self._replies.refuse(frame, CAUSES[Reason.EXPIRED])
                return False
        return self._pending.has_room_for(frame) or self._admit_urgent(frame, bodies, now)

    def _admit_urgent(self, frame: PendingFrame, bodies: list[bytes], now: float) -> bool:
        """A tenant that has used up its share may still renew leases and operate."""
        is_urgent = frame.kind == protocol.ADMIN or (frame.is_write and is_renewal(bodies))
        if is_urgent and self._pending.has_room_for(frame, is_urgent=True):
            return True
        fullest = max(self._pending.usage(), key=lambda each: each[1] / each[2])
        self._replies.refuse_overloaded(frame, limit_cause(self._overview.reached(*fullest, now)))
        return False

    def _take_admin_request(self, frame: PendingFrame, body: bytes, now: float) -> None:
        tag, body = user_tag_and_body(body)
        try:
            request = decode_admin(body)
        except protocol.MalformedFrame as error:
            self._replies.answer_at_once(frame, protocol.BAD_REQUEST, error.reason)
            return
        is_listing = isinstance(request, ListMembers)
        if isinstance(request, Initialise) and tag:
            self._replies.answer_at_once(frame, protocol.PERMISSION_DENIED, FOR_ROOT)
        elif isinstance(request, Initialise) or self._admit(frame, now, [body], is_listing=is_listing):
            ticket = self._pending.add(frame)

            def begin() -> None:
                if tag and not self._is_leader:  # it has stepped down meanwhile
                    self._refuse_ticket(ticket, Reason.NOT_LEADER)
                    return
                frame.is_write = True
                if self._audit is not None and not is_listing:
                    number = int.from_bytes(tag[len(USER_TAG) :], "big")
                    self._audit.begin(ticket, number, request, frame.caller.address)
                self.membership.open(ticket, request, self.now(), frame.expires_at)
                self._schedule(self.now())

            frame.is_write = False  # nothing is changed before the user is known to have the right
            self._permissions.ask(ticket, tag, OPERATION, begin)

    def _take_ownerless_grant(self, frame: PendingFrame, body: bytes, now: float) -> None:
        """Lets an operator's grant go on without a tag. Nodes of any release then apply it as root's."""
        bodies = [user_tag_and_body(body)[1]]
        if self._admit(frame, now, bodies):
            ticket = self._pending.add(replace(frame, kind=protocol.ADMIN, is_write=False))

            def begin() -> None:
                self._pending.remove(ticket)
                self._take(frame, bodies, self.now())
                self._pass_on(self.now())
                self._schedule(self.now())

            self._permissions.ask(ticket, frame.caller.tag, OPERATION, begin)

    def _take_snapshot_request(self, frame: PendingFrame, body: bytes, now: float) -> None:
        tag, body = user_tag_and_body(body)
        try:
            request = decode_snapshot_request(body)
        except protocol.MalformedFrame as error:
            self._replies.answer_at_once(frame, protocol.BAD_REQUEST, error.reason)
            return
        if self._admit(frame, now, [body]):
            ticket = self._pending.add(frame)
            begin = partial(self._snapshot_requests.ask, ticket, request, frame.caller.tenant.number)
            self._permissions.ask_for_snapshot(ticket, tag, request, begin)

    def _own_status(self) -> dict[str, object]:
        """Returns the gateway's fields of the status."""
        peers, membership = self._peers, self.membership
        return {
            **self._about,
            "lists_clients": True,
            **self._own_figures(),
            "storage_id": f"{self._storage_id:016x}",
            "leader_client": peers.client_endpoint(self._leader_id),
            "member": (role := membership.role_of(self.node)),
            "waiting": {} if role in ("waiting", "removed") else peers.waiting(),
            "members": membership.members(),
            "peer_endpoints": membership.peer_endpoints(),
            "is_joint": membership.is_joint,
            "storages_known": membership.knows_storages(),
            "is_counted": membership.counts(self._storage_id),
            "archive_keys": self._snapshot_requests.archive_keys,
            **peers.status(),
            **self._space_alarm.status(),
        }

    def _own_figures(self) -> dict[str, object]:
        """The fields of the status that are about the process."""
        own = {"watch_id": self._incarnation, "relayed": len(self._relay)}
        return {**self._vitals(), **self.gossip.status(), **own}

    def _measured(self) -> dict[str, Any]:
        """Returns the measurements of the gateway and the loop."""
        own = {
            "raft_proposals_pending": self._pending.request_count,
            "peer_reachable": self._peers.reachable(self.now()),
            **self._overview.series(self.now()),
        }
        denied = {"permission_denied": 0 if self._audit is None else self._audit.denied_count}
        return total((self._measure_loop(), self._meter.series(), own, {"auth_refused_total": denied}))

    # -- messages of other actors, and what they say of requests --------------------------------------

    def receive(self, batch: list[tuple[Address, object]]) -> None:
        for sender, message in batch:
            handler = self._handlers.get(type(message))
            if handler is not None:
                handler(message)
            elif type(message) is Forwarded:
                self._connections.on_forwarded(sender.node, message, self.gossip.other_members)
            elif type(message) is Returned:
                self._relay.on_returned(sender.node, message)
            elif type(message) is OpenChannels:
                self._connections.on_open_channels(sender.node, message.numbers)
            else:
                self.gossip.hear(sender.node, message)
        if not self._is_leader and (stranded := self.membership.stranded()):
            # A change may have made this leader step down, and this batch may have said that it is done.
            self.membership.sweep(self.now())
            for ticket in stranded:
                self._refuse_ticket(ticket, Reason.OUTCOME_UNKNOWN)
        if self._intake.fair_queue.waiting or self._intake.batches:
            self._pass_on(self.now())
            self._schedule(self.now())
        if self._connections.arrived:
            self._connections.take_arrived()

    def receive_calls(self, batch: list[tuple[Address, object]]) -> None:
        self.gossip.receive_calls(batch)

    def receive_refused(self, batch: list[tuple[Address, object]]) -> None:
        self.gossip.receive_refused(batch)

    def peer_found(self, node: str) -> None:
        self.gossip.peer_found(node)

    def peer_lost(self, node: str) -> None:
        self._relay.peer_lost(node)

    def _relays_to(self, node: str) -> bool:
        return node in self._peers.audience() and self._out_of_service is None

    def _on_applied(self, message: Applied) -> None:
        if self._key_check.ticket and self._key_check.take_answer(message, self._users_revision):
            assert self._guard is not None, "it has asked"
            self._guard.note_current()
        is_waited_for, audit, now = self._permissions.waiting, self._audit, self.now()
        for ticket, offset, size, results in message.slices:
            if results.startswith(NOT_RAISED_YET):
                self._refuse_ticket(ticket, Reason.NO_LEADER)  # so clients of every release try again
                continue
            if ticket in is_waited_for and self._permissions.take_answer(ticket, results):
                continue
            if audit is not None and (frame := self._pending.get(ticket)) is not None:
                audit.look_at(results, size, frame.caller, now)
            self._answer(ticket, offset, size, results)

    def _on_spent(self, message: Spent) -> None:
        if (frame := self._pending.get(message.ticket)) is not None:
            self._intake.fair_queue.note_spent(frame.caller.tenant, message.seconds)

    def address_of(self, ticket: int) -> str:
        """Returns the address of the client that waits for this ticket, if one does."""
        frame = self._pending.get(ticket)
        return "" if frame is None else frame.caller.address

    def _on_known_keys(self, message: KnownKeys) -> None:
        self._users_revision = message.users_revision
        self._callers.follow(message)
        self._intake.follow_rates(self._callers, message.rates, self.now())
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
        if HANDOVER_TICKET in message.tickets:
            self._is_handing_over = False
        self._forget_names()
        if message.leader_id is not None:
            self._leader_id = message.leader_id
        self._snapshot_requests.old_backups.forget(message.tickets)
        for ticket in message.tickets:
            self._refuse_ticket(ticket, Reason(message.reason))

    def _on_catching_up(self, message: CatchingUp) -> None:
        for frame in filter(None, map(self._remove, message.tickets)):
            self._replies.refuse(frame, CATCHING_UP)

    def _on_abandoned(self, message: Abandoned) -> None:
        for ticket in message.tickets:
            if ticket not in self.membership:  # `receive` decides on those, after the whole batch
                self._refuse_ticket(ticket, Reason(message.reason))

    # -- leader, members, space and fence --------------------------------------------------------------

    def _on_role_changed(self, message: RoleChanged) -> None:
        was_leader, self._is_leader = self._is_leader, message.role == "leader"
        self._leader_id = message.leader_id
        if self._is_leader and not was_leader:
            self._intake.fair_queue.begin_leading()
        elif was_leader and not self._is_leader:
            reason = Reason.NO_LEADER if self._leader_id is None else Reason.NOT_LEADER
            for ticket, frame in self._pending.all():
                if frame.waits:
                    self._refuse_ticket(ticket, reason)
        self._forget_names()
        self.gossip.on_role_changed(was_leader=was_leader)

    def _leader(self) -> tuple[str | None, str | None]:
        """Returns the leader's name and client endpoint, as far as they are known."""
        return self._leader_id, self._peers.client_endpoint(self._leader_id)

    def _on_version_applied(self, message: VersionApplied) -> None:
        self._snapshot_requests.cluster_version = message.version
        if message.is_in_log:
            self.send_local("replication", drop_older_log(self._pending.take_ticket(), message.version))
        self.gossip.on_version_applied(message.version)

    def _forget_names(self) -> None:
        if self._session_names is not None:
            self._session_names.forget()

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
        self.gossip.on_membership_changed(message)

    def _on_node_fenced(self, message: NodeFenced) -> None:
        self._fence = message
        log.error("event=out_of_service reason=%r remedy=%r", message.reason, remedy_for(self.node, message))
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
                self._replies.refuse(frame, CAUSES[Reason.OUTCOME_UNKNOWN] if frame.is_write else cause)

    # -- changes of membership and leadership ----------------------------------------------------------

    def _on_configuration_changed(self, message: ConfigurationChanged) -> None:
        self.membership.on_changed(message)

    def _on_change_refused(self, message: ChangeRefused) -> None:
        if message.ticket == HANDOVER_TICKET:
            self._is_handing_over = False
        else:
            self.membership.on_refused(message, self.now())
            self._schedule(self.now())

    def _on_leadership_transferred(self, message: LeadershipTransferred) -> None:
        if message.ticket == HANDOVER_TICKET:
            self._is_handing_over = False
        else:
            self.membership.on_transferred(message)

    # -- answers and refusals go out -------------------------------------------------------------------

    def _answer(self, ticket: int, offset: int, size: int, results: bytes) -> None:
        """Sends the results of `size` requests of a frame, from the one at `offset` on."""
        frame = self._pending.get(ticket)
        if frame is None:
            return  # its deadline passed, and the client was told so
        self._replies.answer(frame, offset, size, results)
        frame.remaining -= size
        if frame.remaining == 0:
            self._remove(ticket)

    def _remove(self, ticket: int) -> PendingFrame | None:
        """Removes and returns a frame that is answered or about to be refused; None if it is gone."""
        frame = self._pending.remove(ticket)
        if frame is not None:
            now = self.now()
            self._meter.seconds[frame.kind].observe(now - frame.arrived_at)
            if frame.kind == protocol.WRITE:
                self._intake.fair_queue.finish(frame, now)
            elif frame.kind not in OF_STORE:
                self.membership.drop(ticket)
                self._permissions.drop(ticket)
                if self._audit is not None:
                    self._audit.end(ticket, None)
        return frame

    def _refuse_overdue(self, now: float) -> None:
        overdue = self._pending.overdue(now)
        for ticket in overdue:
            frame = self._remove(ticket)
            assert frame is not None
            if frame.waits:
                self._replies.refuse_overloaded(frame, NO_TURN)
            else:
                self.counters["expired"] += frame.remaining
                self._replies.refuse(frame, WRITE_TIMED_OUT if frame.is_write else READ_TIMED_OUT)
        if overdue:
            self._intake.fair_queue.forget_refused()
        if not self._pending:
            self._status_requests.forget()  # an answer is lost if a mailbox is full

    def _refuse_ticket(self, ticket: int, reason: Reason) -> None:
        frame = self._remove(ticket)
        if frame is not None:
            self._replies.refuse(frame, CAUSES[reason])


def tagged(bodies: list[bytes], tag: bytes) -> list[bytes]:
    """Tags the bodies of a client whose key is not root's. A tag that the client wrote itself is forged, so
    such a body is answered as malformed."""
    return [tag if body.startswith(USER_TAG) else tag + body for body in bodies]


def has_tags(bodies: Iterable[bytes]) -> bool:
    """Tells whether root acts for a user."""
    return any(body.startswith(USER_TAG) for body in bodies)
