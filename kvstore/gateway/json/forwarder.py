"""Takes the writes of JSON clients to the leader, so that they can use any node.

Each connection gets a channel of the relay, in which the leader sees binary requests of that client. A write
stays among this node's pending frames, which bound it and give it a deadline. No write waits for a leader,
and none is sent twice.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from itertools import count
from typing import Final

from actors.envelopes import split_envelope, with_envelope
from kvstore import protocol
from kvstore.gateway.admission.gate import Gate
from kvstore.gateway.admission.lease_renewals import is_renewal
from kvstore.gateway.json import rendering
from kvstore.gateway.json.operations import JsonRequest
from kvstore.gateway.pending_requests import PendingFrame, PendingFrames
from kvstore.gateway.refusals import CAUSES, Cause, limit_cause
from kvstore.gateway.relay import Relay
from kvstore.gateway.replies import Replies
from kvstore.protocol import channels
from raft.actor_messages import Reason

TIMEOUT_SECONDS: Final = 5  # of every request in JSON
PATIENCE_SECONDS: Final = 0.5  # for the leader's own answer, which says more than a timeout here
_LEADER_LOST: Final = Cause(protocol.OUTCOME_UNKNOWN, "the connection to the leader broke before it answered")


@dataclass(slots=True)
class _Route:
    channel: int
    leader: str
    tickets: set[int] = field(default_factory=set)  # of open writes; they are their request ids, too


class Forwarder:
    """Owned by the gateway."""

    def __init__(
        self,
        pending: PendingFrames,
        gate: Gate,
        relay: Relay,
        replies: Replies,
        is_open: Callable[[bytes], bool],
    ) -> None:
        self._pending = pending
        self._gate = gate
        self._relay = relay
        self._replies = replies
        self._is_open = is_open
        self._routes: dict[bytes, _Route] = {}  # by connection
        self._channels = count(1)
        relay.on_own_reply = self._on_reply

    def take(self, frame: PendingFrame, body: bytes, payload: bytes, now: float) -> bool:
        """Forwards or refuses a write. Returns False if it is left to this node."""
        leader, connection = self._gate.leader_id, frame.caller.connection
        route = self._routes.get(connection)
        if route is not None and route.leader != leader:
            # The former leader may be elected again, and apply its writes after this one.
            if any(map(self._pending.get, route.tickets)):
                self._replies.refuse(frame, CAUSES[Reason.NO_LEADER])
                return True
            del self._routes[connection]
            route = None
        if self._gate.is_leader or leader is None or not self._relay.reaches(leader):
            return False
        if self._admit(frame, body, payload, now):
            if route is None:
                route = self._routes[connection] = _Route(next(self._channels), leader)
            frame.expires_at += PATIENCE_SECONDS
            route.tickets.add(ticket := self._pending.add(frame))
            request = protocol.encode_request(protocol.WRITE, ticket, TIMEOUT_SECONDS * 1000, [body])
            head = channels.request_head(route.channel, leader)
            self._relay.take(with_envelope(connection, []), head + request)
        return True

    def follow(self, leader: str, now: float) -> None:
        """A leader that has been replaced answers at once, unless it is frozen or cut off."""
        for route in self._routes.values():
            if route.leader != leader:
                for frame in filter(None, map(self._pending.get, route.tickets)):
                    frame.expires_at = min(frame.expires_at, now + PATIENCE_SECONDS)

    def tend(self) -> None:
        """Forgets writes that have timed out, and connections that have ended."""
        for connection, route in list(self._routes.items()):
            route.tickets = set(filter(self._pending.get, route.tickets))
            if not route.tickets and not self._is_open(connection):
                del self._routes[connection]

    def _admit(self, frame: PendingFrame, body: bytes, payload: bytes, now: float) -> bool:
        """The leader sees only the body, so the real size has to count here."""
        frame.caller.received_bytes += frame.size_bytes
        tenant = frame.caller.tenant
        throttle = None if tenant.throttle is None or is_renewal([body]) else tenant.throttle
        if throttle is not None and not list(throttle.steps([payload], now, frame.expires_at)):
            self._replies.refuse_overloaded(frame, limit_cause(throttle.bound(tenant.title)))
            return False
        return self._pending.has_room_for(frame) or self._gate.admit_urgent(frame, [body], now)

    def _on_reply(self, name: bytes, payload: bytes) -> None:
        connection, _ = split_envelope(name)
        channel, payload = channels.split_reply(payload)
        route = self._routes.get(connection)
        if route is None or route.channel != channel:
            return
        try:
            self._pass_on(route, protocol.decode_reply(payload))
        except ValueError:  # mostly the empty frame that ends a channel
            del self._routes[connection]
            for frame in filter(None, map(self._pending.remove, sorted(route.tickets))):
                self._replies.refuse(frame, _LEADER_LOST)

    def _pass_on(self, route: _Route, reply: protocol.Results | protocol.Refusal) -> None:
        """The leader has counted this request already. Raises ValueError."""
        ticket = reply.first_request_id
        if ticket not in route.tickets or (frame := self._pending.get(ticket)) is None:
            return
        assert type(frame.request) is JsonRequest
        if isinstance(reply, protocol.Refusal):
            text = rendering.failure(reply.code, reply.message)
        else:
            try:
                text = b"".join(rendering.answer(frame.request.render, reply.blob))
            except (LookupError, *protocol.UNPACK_ERRORS):
                raise ValueError("this is no result of that request") from None
        route.tickets.remove(ticket)
        self._pending.remove(ticket)
        self._replies.json.send(frame.connection, frame.caller, text + frame.request.tail)
