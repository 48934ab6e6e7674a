"""A transport without sockets, for tests: it joins several systems in one process.

The frames have the same bytes as on sockets. Everything happens in the order of the calls, so a run can be
repeated. Every frame between nodes, and between nodes and clients, passes `MemoryNetwork.route`. A simulator
can replace it, and deliver a frame now, later, twice or never. Mailboxes within a node lose frames only when
they are full.

There are no connections that could be cut. So for each frame of a client or subscriber, a transport asks its
guard, if it has one, whether the key may still connect. A frame waits if the guard does not know its key yet.
Nodes have no keys here.
"""

import math
import threading
import time
from collections import deque
from collections.abc import Callable
from typing import NamedTuple

from actors.authenticated_connections import HANDLE, HANDLE_BYTES
from actors.connection_permissions import AskLater, Guard
from actors.drop_counters import Counters
from actors.errors import EndpointUnusable
from actors.transport import PEER_PORT, TransportLimits, is_subscription
lazy from actors.outflow import Outflow

_MAX_WAITING = 1000  # frames that the guard cannot judge yet; then the oldest is lost


class MemoryFrame(NamedTuple):
    """A frame on its way, as `MemoryNetwork.route` gets it."""

    plane: str  # "peer", "request", "reply", "publish" or "subscribe"
    source: str  # a node, or a client's name
    destination: str
    endpoint: str  # of the port that it goes to; "" if it goes to a client or subscriber
    parts: tuple[bytes, ...]


class _MemoryPort:
    """A bound endpoint; owned by its transport."""

    __slots__ = ("endpoint", "inbox", "kind", "most_frames", "name", "subscriptions", "transport")

    def __init__(
        self, transport: MemoryTransport, name: str, kind: str, endpoint: str, most_frames: int
    ) -> None:
        self.transport = transport
        self.name = name
        self.kind = kind
        self.endpoint = endpoint
        self.most_frames = most_frames
        self.inbox: deque[tuple[bytes, bytes]] = deque()
        self.subscriptions: dict[bytes, set[str]] = {}  # of a publisher: topic -> names of subscribers


class MemoryNetwork:
    """Joins transports, clients and subscribers; owned by the test or simulator that made it."""

    def __init__(self) -> None:
        self.route: Callable[[MemoryFrame], None] = self.deliver
        self._ports: dict[str, _MemoryPort] = {}
        self._clients: dict[str, MemoryClient] = {}
        self._subscribers: dict[str, MemorySubscriber] = {}
        # Public keys of clients and subscribers, also of closed ones: their last frames may be on the way.
        self._keys: dict[str, bytes] = {}
        self._next_number = 1

    def transport(self, limits: TransportLimits | None = None, guard: Guard | None = None) -> MemoryTransport:
        """A transport for one System."""
        return MemoryTransport(self, limits or TransportLimits(), guard)

    def connect_client(self, endpoint: str, public_key: bytes = b"") -> MemoryClient:
        """Returns a connection to a client port. The port need not be open."""
        client = MemoryClient(self, f"client-{self._number()}", endpoint)
        self._clients[client.name] = client
        self._keys[client.name] = public_key
        return client

    def connect_subscriber(self, endpoint: str, public_key: bytes = b"") -> MemorySubscriber:
        """A connection to a publisher."""
        subscriber = MemorySubscriber(self, f"subscriber-{self._number()}", endpoint)
        self._subscribers[subscriber.name] = subscriber
        self._keys[subscriber.name] = public_key
        return subscriber

    def deliver(self, frame: MemoryFrame) -> None:
        """Deliver a frame, if its receiver still exists."""
        port = self._ports.get(frame.endpoint)
        if frame.plane == "reply" and (client := self._clients.get(frame.destination)) is not None:
            client.inbox.append(frame.parts[0])
        elif (
            frame.plane == "publish" and (subscriber := self._subscribers.get(frame.destination)) is not None
        ):
            subscriber.inbox.append(list(frame.parts))
        elif port is None:
            return
        elif frame.plane == "peer":
            port.transport._arrive(port, (frame.parts[0], frame.parts[1]))
        elif frame.plane in ("request", "subscribe"):
            port.transport._arrive_from_outside(port, frame, time.monotonic())

    def _number(self) -> int:
        number = self._next_number
        self._next_number += 1
        return number

    def _bind(self, port: _MemoryPort) -> None:
        if port.endpoint.endswith(":0"):
            port.endpoint = f"{port.endpoint[:-1]}{self._number()}"
        if port.endpoint in self._ports:
            raise EndpointUnusable(port.endpoint, "Address already in use")
        self._ports[port.endpoint] = port
        self._tell_of(port, is_there=True)

    def _tell_of(self, changed: _MemoryPort, *, is_there: bool) -> None:
        """Tell the nodes that connect to a peer port that it was opened or closed."""
        if changed.kind == "peer":
            for port in list(self._ports.values()):
                if port.kind == "peer" and port is not changed:
                    port.transport._notice(changed.endpoint, is_there=is_there)


class MemoryClient:
    """A client's connection to a client port; owned by a test."""

    __slots__ = ("_network", "endpoint", "inbox", "name")

    def __init__(self, network: MemoryNetwork, name: str, endpoint: str) -> None:
        self._network = network
        self.name = name
        self.endpoint = endpoint
        self.inbox: deque[bytes] = deque()

    def send(self, payload: bytes) -> None:
        self._network.route(MemoryFrame("request", self.name, self.endpoint, self.endpoint, (payload,)))

    def receive(self) -> list[bytes]:
        """All payloads that have arrived since the last call."""
        return _take_all(self.inbox)

    def close(self) -> None:
        self._network._clients.pop(self.name, None)


class MemorySubscriber:
    """A subscriber's connection to a publisher; owned by a test."""

    __slots__ = ("_network", "endpoint", "inbox", "name")

    def __init__(self, network: MemoryNetwork, name: str, endpoint: str) -> None:
        self._network = network
        self.name = name
        self.endpoint = endpoint
        self.inbox: deque[list[bytes]] = deque()

    def subscribe(self, topic: bytes) -> None:
        self._send(b"\x01" + topic)

    def unsubscribe(self, topic: bytes) -> None:
        self._send(b"\x00" + topic)

    def receive(self) -> list[list[bytes]]:
        """All messages that have arrived since the last call, each a list of parts."""
        return _take_all(self.inbox)

    def close(self) -> None:
        """Disconnect. The publisher learns which topics have no subscriber any more."""
        port = self._network._ports.get(self.endpoint)
        for topic in [t for t, names in port.subscriptions.items() if self.name in names] if port else []:
            self.unsubscribe(topic)
        self._network._subscribers.pop(self.name, None)

    def _send(self, payload: bytes) -> None:
        self._network.route(MemoryFrame("subscribe", self.name, self.endpoint, self.endpoint, (payload,)))


class MemoryTransport:
    """Transport over a MemoryNetwork; owned by one System."""

    def __init__(self, network: MemoryNetwork, limits: TransportLimits, guard: Guard | None = None) -> None:
        self.limits = limits
        self._network = network
        self._guard = guard
        self._node = ""
        self._mailboxes: dict[str, deque[tuple[str, bytes]]] = {}
        self.mail: set[str] = set()
        self.ready_ports: set[str] = set()  # exactly those with frames
        self.peer_changes: dict[str, bool] = {}
        self._ports: dict[str, _MemoryPort] = {}
        self._peers: dict[str, str] = {}
        # Frames whose keys the guard does not know yet, and when they arrived.
        self._waiting: deque[tuple[_MemoryPort, MemoryFrame, float]] = deque(maxlen=_MAX_WAITING)
        self._arrived = threading.Event()  # set while a wait should not block

    def attach(self, node: str, counters: Counters) -> None:
        assert not self._node, f"the transport of node {self._node} was given to node {node} too"
        self._node = node
        self._counters = counters

    def open_mailbox(self, actor: str) -> None:
        self._mailboxes[actor] = deque()

    def open_peer_port(self, endpoint: str) -> None:
        self._open(PEER_PORT, "peer", endpoint, self.limits.peer_frames)

    def open_client_port(self, port: str, endpoint: str) -> None:
        self._open(port, "client", endpoint, self.limits.client_frames)

    def open_publisher(self, port: str, endpoint: str) -> None:
        self._open(port, "publisher", endpoint, self.limits.publisher_frames)

    def _open(self, name: str, kind: str, endpoint: str, most_frames: int) -> None:
        assert name not in self._ports, f"port {name} is open already"
        port = _MemoryPort(self, name, kind, endpoint, most_frames)
        self._network._bind(port)
        self._ports[name] = port

    def connect_peer(self, node: str, endpoint: str) -> None:
        self._peers[node] = endpoint
        if self.reaches(node):
            self.peer_changes[node] = True

    def disconnect_peer(self, node: str) -> None:
        self._peers.pop(node, None)
        self.peer_changes.pop(node, None)

    def reaches(self, node: str) -> bool:
        return self._peers.get(node) in self._network._ports

    def reconnect(self, node: str) -> None:
        """Nothing to do: a connection is there as soon as the peer is."""

    def endpoint(self, port: str) -> str:
        return self._ports[port].endpoint

    def connections(self, port: str) -> int:
        """Returns the number of clients of a port, or of a publisher's subscribers."""
        found = self._ports[port]
        if found.kind == "client":
            return sum(client.endpoint == found.endpoint for client in self._network._clients.values())
        return len(set().union(*found.subscriptions.values()))

    # Connections in memory have no routing id, address or send queue, and nobody notices their end.

    def track_origins(self, port: str) -> None:
        pass

    def refuse_routing_ids_with(self, port: str, payload: bytes | Callable[[bytes], bytes]) -> None:
        pass

    def is_open(self, port: str, connection: bytes) -> bool:
        return True

    def address_of(self, port: str, connection: bytes) -> str:
        return ""

    def update_outflow(self, port: str, connection: bytes, outflow: Outflow) -> None:
        outflow.update(None)

    def cut_if_stuck(self, port: str, connection: bytes, outflow: Outflow) -> None:
        pass

    def send_tracked(self, port: str, connection: bytes, payload: bytes) -> Callable[[], bool]:
        self.send_frame(port, connection, payload)
        return lambda: True

    def wait(self, timeout_seconds: float | None) -> None:
        if timeout_seconds == 0.0 or self.mail or self.ready_ports or self.peer_changes:
            self._arrived.clear()
            return
        self._arrived.wait(timeout_seconds)
        self._arrived.clear()

    def stay_awake(self) -> None:
        """Nothing to do: all systems run in one thread."""

    def give_way(self) -> None:
        """Nothing to do: all systems run in one thread."""

    def settle(self) -> None:
        """Nothing to do: `route` alone decides when a frame arrives."""

    def wake(self) -> None:
        self._arrived.set()

    def send_local(self, sender: str, actor: str, frame: bytes) -> bool:
        mailbox = self._mailboxes[actor]
        if len(mailbox) >= self.limits.mailbox_frames:
            self._counters.report("mailbox_full", f"actor={actor} sender={sender}")
            return False
        mailbox.append((sender, frame))
        self.mail.add(actor)
        return True

    def send_peer(self, node: str, header: bytes, frame: bytes, is_express: bool) -> bool:
        endpoint = self._peers.get(node)
        if len(frame) > self.limits.peer_frame_bytes:
            self._counters.report("peer_frame_too_large", f"peer={node} bytes={len(frame)}")
            return False
        if endpoint is None or endpoint not in self._network._ports:
            self._counters.report_unreachable(node)
            return False
        self._network.route(MemoryFrame("peer", self._node, node, endpoint, (header, frame)))
        return True

    def send_frame(self, port: str, connection: bytes, payload: bytes) -> bool:
        if self._guard is not None:
            connection = connection[HANDLE_BYTES:]
        name = connection.decode("utf-8", "replace")
        if name not in self._network._clients:
            self._counters["client_unreachable"] += 1
            return False
        self._network.route(MemoryFrame("reply", self._node, name, "", (payload,)))
        return True

    def publish(self, port: str, parts: list[bytes]) -> bool:
        names: dict[str, None] = {}  # a subscriber gets a message once, however many of its topics match
        for topic, subscribers in self._ports[port].subscriptions.items():
            if parts[0].startswith(topic):
                names.update(dict.fromkeys(sorted(subscribers)))
        for name in names:
            self._network.route(MemoryFrame("publish", self._node, name, "", tuple(parts)))
        return True

    def receive_local(self, actor: str) -> tuple[str, bytes]:
        mailbox = self._mailboxes[actor]
        taken = mailbox.popleft()
        if not mailbox:
            self.mail.discard(actor)
        return taken

    def receive_port(self, port: str) -> list[tuple[bytes, bytes]]:
        inbox = self._ports[port].inbox
        self.ready_ports.discard(port)  # first, because another thread may send meanwhile
        taken = _drain(inbox, self.limits)
        if inbox:
            self.ready_ports.add(port)
        return taken

    def judge_again(self) -> None:
        """Drops subscriptions that are no longer permitted. Clients are judged with each frame anyway."""
        for port in self._ports.values():
            for topic, names in list(port.subscriptions.items()):
                for name in sorted(names):
                    if not self._may_subscribe(port, name, topic, -math.inf):
                        self._unsubscribe(port, name, topic)
        self.judge_waiting()

    def judge_waiting(self) -> None:
        waiting = _take_all(self._waiting)
        for port, frame, asked_at in waiting:
            self._arrive_from_outside(port, frame, asked_at)

    def _key_number(self, port: _MemoryPort, name: str, asked_at: float) -> int | None:
        """Returns the number of the key of a client or subscriber; None if it may not connect.

        Raises AskLater.
        """
        assert self._guard is not None
        return self._guard.admit(port.name, self._network._keys[name], asked_at)

    def _may_subscribe(self, port: _MemoryPort, name: str, topic: bytes, asked_at: float) -> bool:
        if self._guard is None:
            return True
        key_number = self._key_number(port, name, asked_at)
        return key_number is not None and self._guard.may_subscribe(key_number, topic)

    def close(self) -> None:
        """Unbind everything, as the end of a process would. Peers notice, and queued frames are lost."""
        for port in self._ports.values():
            self._network._ports.pop(port.endpoint, None)
        for port in self._ports.values():
            self._network._tell_of(port, is_there=False)

    def _notice(self, changed_endpoint: str, *, is_there: bool) -> None:
        for node, endpoint in self._peers.items():
            if endpoint == changed_endpoint:
                self.peer_changes[node] = is_there
                self._arrived.set()

    # Called by the network.

    def _arrive(self, port: _MemoryPort, frame: tuple[bytes, bytes]) -> None:
        if len(port.inbox) >= port.most_frames:
            self._counters.report(f"{port.kind}_full", f"endpoint={port.endpoint}")
            return
        port.inbox.append(frame)
        self.ready_ports.add(port.name)
        self._arrived.set()

    def _arrive_from_outside(self, port: _MemoryPort, frame: MemoryFrame, asked_at: float) -> None:
        arrive = self._arrive_from_client if frame.plane == "request" else self._arrive_from_subscriber
        try:
            arrive(port, frame, asked_at)
        except AskLater:
            self._waiting.append((port, frame, asked_at))

    def _arrive_from_client(self, port: _MemoryPort, frame: MemoryFrame, asked_at: float) -> None:
        if len(frame.parts[0]) > self.limits.client_frame_bytes:
            return
        connection = frame.source.encode()
        if self._guard is not None:
            key_number = self._key_number(port, frame.source, asked_at)
            if key_number is None:
                self._counters.report("key_refused", f"port={port.name}")
                return
            connection = HANDLE.pack(key_number, int(frame.source.rpartition("-")[2])) + connection
        self._arrive(port, (connection, frame.parts[0]))

    def _arrive_from_subscriber(self, port: _MemoryPort, frame: MemoryFrame, asked_at: float) -> None:
        payload = frame.parts[0]
        topic = payload[1:]
        if not is_subscription(payload) or len(topic) > self.limits.topic_bytes:
            self._counters.report("publisher_bad_subscription", f"bytes={len(payload)}")
            return
        if payload[0] == 0:
            self._unsubscribe(port, frame.source, topic)
        elif self._may_subscribe(port, frame.source, topic, asked_at):
            port.subscriptions.setdefault(topic, set()).add(frame.source)
            self._arrive(port, (b"", payload))
        else:
            self._counters.report("subscription_refused", f"port={port.name}")

    def _unsubscribe(self, port: _MemoryPort, name: str, topic: bytes) -> None:
        """The publisher is notified only when the last subscriber of a topic leaves."""
        subscribers = port.subscriptions.get(topic, set())
        subscribers.discard(name)
        if not subscribers:
            port.subscriptions.pop(topic, None)
            self._arrive(port, (b"", b"\0" + topic))


def _take_all[Item](queue: deque[Item]) -> list[Item]:
    taken = list(queue)
    queue.clear()
    return taken


def _drain[Item](queue: deque[tuple[Item, bytes]], limits: TransportLimits) -> list[tuple[Item, bytes]]:
    taken: list[tuple[Item, bytes]] = []
    taken_bytes = 0
    while queue and len(taken) < limits.drain_frames and taken_bytes < limits.drain_bytes:
        taken.append(queue.popleft())
        taken_bytes += len(taken[-1][1])
    return taken
