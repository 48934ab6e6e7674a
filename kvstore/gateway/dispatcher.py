"""Decodes the frames of clients, identifies their senders, and passes each frame to its handler.

If clients have keys, the transport puts the number of the key before the name of each connection. The gateway
puts that number before each body as a user tag, by which the state machine checks permissions. Only two kinds
of body have no tag: root's, and an operator's grant of a lease that belongs to no user.
"""

from collections import Counter
from collections.abc import Callable, Iterable
from itertools import groupby

from actors import Actor
from actors.envelopes import has_envelope
from kvstore import protocol
from kvstore.base.codes import CHANNEL_BYTE, USER_TAG, VERSION_BYTE, WAIT
from kvstore.gateway.admission.gate import Gate
from kvstore.gateway.admission.rate_refusals import RateRefusals
from kvstore.gateway.admission.scheduler import Scheduler
from kvstore.gateway.clients.callers import Callers
from kvstore.gateway.clients.connections import ClientConnections
from kvstore.gateway.clients.relay import Relay
from kvstore.gateway.clients.session_names import SessionNames
from kvstore.gateway.json.parsing import is_json
from kvstore.gateway.json.requests import JsonRequests
from kvstore.gateway.monitoring.status_requests import StatusRequests
from kvstore.gateway.monitoring.usage_report import UsageReport
from kvstore.gateway.pending_requests import PendingFrame
from kvstore.gateway.refusals import NO_USERS, SEVERAL_IN_ENVELOPE, Cause
from kvstore.gateway.replies.sender import OF_STORE, Replies
from kvstore.gateway.replies.wrong_types import explained_frame
from kvstore.gateway.waiting.locks import LockWaiters
from kvstore.protocol.leases import OWNERLESS_GRANT
from kvstore.protocol.users import user_tag_of_body
from raft.actor_messages import Propose

_CHANGES = (protocol.WRITE, protocol.ADMIN)
ALWAYS_ANSWERED = (protocol.STATUS, protocol.METRICS)  # answered even by a node that is out of service


class Dispatcher:
    """Decodes client frames, and dispatches them. Owned by the gateway, which is the `host`."""

    def __init__(
        self,
        host: Actor,
        *,
        connections: ClientConnections,
        callers: Callers,
        usage: UsageReport,
        replies: Replies,
        gate: Gate,
        scheduler: Scheduler,
        relay: Relay,
        json: JsonRequests,
        lock_waiters: LockWaiters,
        status_requests: StatusRequests,
        session_names: SessionNames | None,
        exhausted_limits: set[bytes],
        counters: Counter[str],
        take_other: Callable[[PendingFrame, list[bytes], float], None],
    ) -> None:
        """`take_other` handles admin and snapshot requests, CLIENTS, and grants of leases without a user."""
        self._host = host
        self._connections = connections
        self._callers = callers
        self._usage = usage
        self._replies = replies
        self._gate = gate
        self._scheduler = scheduler
        self._relay = relay
        self._json = json
        self._lock_waiters = lock_waiters
        self._status_requests = status_requests
        self._session_names = session_names
        self._counters = counters
        self._take_other = take_other
        self.rates = RateRefusals(exhausted_limits, replies, self._admit)
        self.users_revision = 0  # 0: as far as this node knows, there never was a user

    def take_frames(self, frames: list[tuple[bytes, bytes]], now: float) -> int:
        """Handles (connection, payload) frames from the client port. Returns their total size in bytes."""
        status_frames: list[PendingFrame] = []
        caller_of = self._callers.get
        received_bytes, has_json = 0, False
        for connection, payload in frames:
            size_bytes = len(payload)
            received_bytes += size_bytes
            if (
                payload[:1] != VERSION_BYTE
                and is_json(payload)
                and not self._connections.is_relayed(connection)
            ):
                sender, has_json = caller_of(connection) or self._callers.meet(connection), True
                self._json.take(connection, sender, payload, status_frames, now)
                continue
            if has_json:  # a connection may mix both protocols, and its writes keep their order
                self._json.flush()
                has_json = False
            try:
                request = protocol.decode_request(payload)
            except protocol.MalformedFrame as error:
                self._take_unknown(connection, payload, error.reason)
                continue
            kind, first, timeout_ms, bodies, confirmed_below = request
            if (caller := caller_of(connection)) is None:  # a new connection, or a REQ socket's envelope
                caller = self._callers.meet(connection)
                # Several bodies might get several replies, but a REQ socket accepts only one.
                if len(bodies) > 1 and has_envelope(connection):
                    self._replies.send_refusal(connection, first, len(bodies), SEVERAL_IN_ENVELOPE, kind)
                    continue
            if confirmed_below:
                self._replies.unread.confirm(connection, confirmed_below, now)
            count, expires_at, is_write = len(bodies), now + timeout_ms / 1000, kind in _CHANGES
            frame = PendingFrame(
                connection, first, count, count, size_bytes, expires_at, is_write, kind, now, caller, request
            )
            if caller.tag:
                if kind == protocol.WRITE and count == 1 and bodies[0].startswith(OWNERLESS_GRANT):
                    self._take_other(frame, bodies, now)
                    continue
                bodies[:] = tagged(bodies, caller.tag)  # in place, or the frame would hold both copies
            if kind not in OF_STORE:
                self._take_about_node(frame, bodies, status_frames, now)
            elif self.users_revision:
                if caller.tag or protocol.INTERNAL_BYTE not in payload:
                    self.take(frame, bodies, now)
                else:
                    self._take_for_users(frame, bodies, now)
            elif is_write and protocol.INTERNAL_BYTE in payload and has_tags(bodies):
                self._replies.refuse(frame, NO_USERS)
            else:
                self.take(frame, bodies, now)
        if has_json:
            self._json.flush()
        if status_frames:
            self._status_requests.take(status_frames)
        return received_bytes

    def _take_about_node(
        self, frame: PendingFrame, bodies: list[bytes], status_frames: list[PendingFrame], now: float
    ) -> None:
        if frame.kind == WAIT:  # its bytes count with each read
            self._lock_waiters.take_all(frame, bodies, now)
            return
        frame.caller.received_bytes += frame.size_bytes
        if frame.kind not in ALWAYS_ANSWERED:
            self._take_other(frame, bodies, now)
            return
        frame.count = frame.remaining = 1
        if frame.kind == protocol.STATUS:
            status_frames.append(frame)
        else:
            self._status_requests.take([frame])

    def _take_unknown(self, connection: bytes, payload: bytes, reason: str) -> None:
        """Handles a frame that is no request: it is either for a relayed channel, or malformed.

        Channel frames are recognised only here, so that ordinary requests do not pay for the test.
        """
        is_direct = not (self._connections.is_relayed(connection) or has_envelope(connection))
        # A channel is a connection that this node carries for a client. It is not relayed twice, and it needs
        # a socket that accepts many replies.
        if payload.startswith(CHANNEL_BYTE) and is_direct:
            try:
                self._relay.take(connection, payload)
                return
            except protocol.MalformedFrame as error:
                reason = error.reason
        self._counters["malformed_client_frame"] += 1
        cause = Cause(protocol.BAD_FRAME, explained_frame(payload, reason))
        self._replies.send_refusal(connection, 0, 1, cause, 0)

    def _take_for_users(self, frame: PendingFrame, bodies: list[bytes], now: float) -> None:
        """Handles a frame that root sends for other users, and accounts each body to the user in its tag.

        Usually all bodies have the same user. The protocol lets a frame mix users. Such a frame stays
        whole and is queued under its connection, unless one of its users has a rate limit.
        """
        proxy, tags = frame.caller, set(map(user_tag_of_body, bodies))
        if len(tags) == 1 or not has_tags(tags):
            frame.caller = self._callers.acting(proxy, tags.pop())
            self.take(frame, bodies, now)
            return
        parts, start = [], 0
        for caller, run in groupby(bodies, lambda body: self._callers.acting(proxy, user_tag_of_body(body))):
            parts.append((part := frame.part(start, some := list(run)), some))
            part.caller, start = caller, start + len(some)
        is_metered = any(part.caller.tenant.rate_limiter for part, _ in parts)
        for part, some in parts:
            self.take(part, some, now, goes_on=is_metered)
        if not is_metered and self._gate.admit(frame, now, bodies):
            self._scheduler.take(frame, bodies, now)

    def take(self, frame: PendingFrame, bodies: list[bytes], now: float, *, goes_on: bool = True) -> None:
        """Counts one caller's reads or writes, and passes them to admission if `goes_on` is set."""
        caller, paths = frame.caller, self._usage.paths
        caller.received_bytes += frame.size_bytes
        if frame.is_write:
            caller.writes += frame.count
            names = None if caller.tag or caller.is_acting else self._session_names
            if names is not None and self._gate.is_leader and (naming := names.command_for(caller, bodies)):
                self._host.hand_over("replication", Propose([], [], [naming]))
        else:
            caller.reads += frame.count
        paths.left -= frame.count
        if paths.left < 0:
            paths.take(bodies, frame.is_write)
        if self.rates.exhausted and goes_on and frame.is_write and self.rates.take(frame, bodies):
            return
        if goes_on and self._gate.admit(frame, now, bodies):
            self._scheduler.take(frame, bodies, now)

    def _admit(self, frame: PendingFrame, bodies: list[bytes]) -> None:
        if self._gate.admit(frame, now := self._host.now(), bodies):
            self._scheduler.take(frame, bodies, now)


def tagged(bodies: list[bytes], tag: bytes) -> list[bytes]:
    """Puts the user tag before each body of a client that is not root.

    A body that already has a tag is forged. It is replaced by the bare tag, and so is answered as malformed.
    """
    return [tag if body.startswith(USER_TAG) else tag + body for body in bodies]


def has_tags(bodies: Iterable[bytes]) -> bool:
    """Tells whether any body has a user tag, which means that root acts for a user."""
    return any(body.startswith(USER_TAG) for body in bodies)
