"""A port with keys: encrypts its connections, and tells who sent each frame. Knows zmq, not messages.

The owner of a client port knows a connection by its handle and its routing id. An answer goes only to a
connection that is still open. A client that has chosen its routing id is refused, because another user could
take that id over.

Subscriptions are judged one by one (XPUB_MANUAL). libzmq applies a judgement to the connection whose
subscription was read last. A frame that is no subscription confuses it: from then on it is one connection
ahead, until all frames are read. Subscribers whose frames are read meanwhile are cut, and connect again.
"""

import os
import socket as posix
import time
from collections.abc import Callable

import zmq

from actors import sockets
from actors.authenticated_connections import BARRED_SECONDS, HANDLE_BYTES, KeyedConnection, KeyedConnections
from actors.connection_admission import ConnectionLimit
from actors.connection_permissions import KeyPair
from actors.connection_tracker import descriptor_of, is_generated
from actors.drop_counters import Counters
from actors.envelopes import ENVELOPE_MARK, split_envelope
from actors.port import Frames, Port
from actors.publisher import Publisher
from actors.sockets import Socket
from actors.transport import ONE_LEFT, PEER_PORT, TransportLimits, is_subscription

_GENERATED = b"\0"  # the first byte of a routing id that no client chose
# libzmq never frees the frames of a connection whose routing id is taken, unless handovers are on. With
# handovers, a user who guesses a generated id of 32 bits gets the answers of another. So they are on only for
# _MAX_HANDOVERS connections after a client has first chosen an id. They end for good when the port serves a
# chosen id that looks like a generated one, because another client may choose the same id.
_MAX_HANDOVERS = 4096
_NEVER_AGAIN = -1


class KeyedPort(Port):
    """A port of a transport with a guard. The ConnectionLimit fills `connections`."""

    def __init__(
        self,
        name: str,
        socket: Socket,
        limit: ConnectionLimit,
        unsure: set[str],
        listener: posix.socket,
        connections: KeyedConnections,
    ) -> None:
        """The port closes the listener, from which libzmq accepts its connections."""
        super().__init__(name, socket, limit, unsure)
        self.connections = connections
        # For a client that has chosen its routing id. Empty: it gets no answer.
        self.refusal: bytes | Callable[[bytes], bytes] = b""
        self._hands_over_until = 0  # the number of a connection; 0: no client has chosen an id
        self._part_bytes += sockets.CURVE_BYTES
        self._listener = listener
        self._is_ahead = False  # libzmq would apply a judgement to a wrong connection
        if socket.type == zmq.XPUB:
            socket.set(zmq.XPUB_MANUAL, 1)
        elif name != PEER_PORT:
            socket.set(zmq.ROUTER_HANDOVER, 0)
            self._first_id = _next_generated_id(socket)
        self._listen_with(connections.guard.pair)

    def _listen_with(self, pair: KeyPair) -> None:
        self.pair = pair
        sockets.listen_with(self.socket, pair)
        self.socket.set(zmq.USE_FD, os.dup(self._listener.fileno()))  # libzmq closes the one that it is given

    def change_pair(self, pair: KeyPair) -> None:
        """Listen with another pair. This breaks all connections.

        New ones wait in the listener meanwhile, so none is refused.
        """
        self.socket.unbind(self.endpoint)
        self.connections.close_all()
        self._listen_with(pair)
        sockets.bind(self.socket, self.endpoint)

    def judge_again(self) -> None:
        for descriptor in self.connections.judge_again():
            sockets.cut(descriptor)

    def close(self) -> None:
        super().close()
        self._listener.close()

    def is_open(self, connection: bytes) -> bool:
        return connection[:HANDLE_BYTES] in self.connections.handles

    def descriptor_of(self, connection: bytes) -> int | None:
        return self.connections.descriptor_of(connection)

    def send_frame(self, connection: bytes, payload: bytes, counters: Counters) -> bool:
        if connection[:HANDLE_BYTES] not in self.connections.handles:
            counters["client_unreachable"] += 1
            return False
        if not connection.endswith(ENVELOPE_MARK):
            return self._send_to(connection[HANDLE_BYTES:], (), payload, counters)
        return self._send_to(*split_envelope(connection[HANDLE_BYTES:]), payload, counters)

    def receive(self, limits: TransportLimits, counters: Counters) -> tuple[Frames, bool]:
        if 0 < self._hands_over_until < self.connections.next_number:
            self._end_handovers()
        return Port.receive(self, limits, counters)

    def _end_handovers(self) -> None:
        self._hands_over_until = _NEVER_AGAIN
        self.socket.set(zmq.ROUTER_HANDOVER, 0)

    def _was_generated(self, routing_id: bytes) -> bool:
        """libzmq counts up from a random number, once for each connection at most."""
        distance = (int.from_bytes(routing_id) - self._first_id) % (1 << 32)
        return is_generated(routing_id) and distance <= self.connections.next_number + _MAX_HANDOVERS

    def _take_request(self, routing_id: bytes, part: zmq.Frame, taken: Frames, counters: Counters) -> int:
        """Names each client by its handle."""
        connection = self.connections.by_user_id.get(part.get("User-Id")) or self._meet(part)
        if connection is None:
            counters["client_cut"] += 1  # its frames were on their way
            return len(part) + sockets.skip_parts(self.socket, part.more)
        if routing_id[:1] != _GENERATED or len(routing_id) >= len(ENVELOPE_MARK):
            return self._refuse_chosen(connection, routing_id, part, counters)
        if self._hands_over_until != _NEVER_AGAIN and not self._was_generated(routing_id):
            self._end_handovers()
        if part.more:
            return self._take_enveloped(connection.handle + routing_id, part, taken, counters)
        taken.append((connection.handle + routing_id, payload := part.bytes))
        return len(payload)

    def _refuse_chosen(
        self, connection: KeyedConnection, routing_id: bytes, part: zmq.Frame, counters: Counters
    ) -> int:
        detail = f"port={self.name} routing_id={routing_id!r} remedy='let ZeroMQ choose it'"
        counters.report("client_chose_routing_id", detail)
        if not self._hands_over_until:
            self._hands_over_until = self.connections.next_number + _MAX_HANDOVERS
            self.socket.set(zmq.ROUTER_HANDOVER, 1)
        refused: Frames = []
        size_bytes = self._take_enveloped(b"", part, refused, counters)
        if refused and self.refusal and connection.handle in self.connections.handles:
            [(name, payload)] = refused
            refusal = self.refusal(payload) if callable(self.refusal) else self.refusal
            self._send_to(routing_id, split_envelope(name)[1], refusal, counters)
        return size_bytes

    def _receive_subscriptions(
        self, publisher: Publisher, limits: TransportLimits, counters: Counters
    ) -> tuple[Frames, bool]:
        """Receives and judges subscriptions. Returns the granted ones, and each topic's last unsubscribe."""
        connections = self.connections
        taken = [(b"", b"\0" + topic) for topic in connections.take_gone_topics(limits.drain_frames)]
        if connections.left_topics:
            return taken, True  # a new subscription to one of them has to come later
        for _ in range(limits.drain_frames):
            if (frame := publisher.receive()) is None:
                if not publisher.is_away:  # otherwise frames may be left
                    self._is_ahead = False
                    connections.forget_late_topics()
                return taken, False
            payload, connection = self._count_read(frame), self._subscriber(frame)
            if frame.more or not is_subscription(payload) or len(payload) > limits.topic_bytes + 1:
                detail = f"port={self.name} bytes={len(payload)}"
                counters.report("publisher_bad_subscription", detail)
                self._is_ahead = True
            if connection is None:
                continue
            if self._is_ahead:
                if connection.handle in connections.handles:
                    sockets.cut(connection.descriptor)
            elif self._judge(connection, payload, counters):
                taken.append((connection.handle if self._tracks_origins else b"", payload))
            elif self._tracks_origins and payload[0] == 0:
                taken.append((connection.handle, ONE_LEFT + payload[1:]))
        return taken, True

    def _judge(self, connection: KeyedConnection, payload: bytes, counters: Counters) -> bool:
        """Subscribes, if permitted, or unsubscribes. Returns whether to notify the owner of the port."""
        topic = payload[1:]
        if payload[0] == 0:
            self.socket.set(zmq.UNSUBSCRIBE, topic)
            return self.connections.unsubscribe(connection, topic)
        if self.connections.subscribe(connection, topic):
            self.socket.set(zmq.SUBSCRIBE, topic)
            return True
        counters.report("subscription_refused", f"port={self.name} key={connection.key_number}")
        if (descriptors := self.connections.note_refused(connection, topic, time.monotonic())) is not None:
            detail = f"port={self.name} key={connection.key_number} seconds={BARRED_SECONDS}"
            counters.report("subscriber_barred", f"{detail} remedy='unsubscribe from what is refused'")
            for descriptor in descriptors:
                sockets.cut(descriptor)
        return False

    def _subscriber(self, frame: zmq.Frame) -> KeyedConnection | None:
        """Returns the sender of a subscription; None if it was cut, or libzmq reports a disconnect."""
        try:
            user_id = frame.get("User-Id")
        except zmq.ZMQError:
            return None
        return self.connections.by_user_id.get(user_id) or self._meet(frame)

    def _meet(self, frame: zmq.Frame) -> KeyedConnection | None:
        return self.connections.meet(str(frame.get("User-Id")), descriptor_of(frame))


def _next_generated_id(router: Socket) -> int:
    """Returns the routing id that a new ROUTER makes up first, which only a connection can find out."""
    endpoint = f"inproc://first-id-{id(router):x}"
    with router.context.socket(zmq.DEALER) as probe:
        probe.set(zmq.LINGER, 0)
        router.bind(endpoint)
        probe.connect(endpoint)
        probe.send(b"")
        routing_id, _ = router.recv_multipart()
        router.unbind(endpoint)
    return int.from_bytes(routing_id)
