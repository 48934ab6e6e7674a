"""Nodes, clients and subscribers with keys, on real sockets."""

import math
from collections.abc import Callable

import zmq
from zmq.utils import z85

from actors import System, SystemClock, TransportLimits, ZeroMqTransport
from actors.connection_permissions import EVERYTHING, AskLater, Extent, KeyPair
from actors.transport import PEER_PORT
from tests.unit.actors.world import DEADLINE_SECONDS, Recorder, SocketWorld, make_codec


def new_pair() -> KeyPair:
    public, secret = zmq.curve_keypair()
    return KeyPair(z85.decode(public), z85.decode(secret))


class ListGuard:
    """Knows the keys that a test lists. Implements Guard."""

    def __init__(self) -> None:
        self.pair = new_pair()
        self.peer_keys = [self.pair.public]
        self.numbers: dict[bytes, int] = {}  # of clients' keys
        self.current_at = math.inf  # it has heard of all keys that were added before this time
        self.may_have: Callable[[int, bytes], bool] = lambda number, topic: True

    def admit(self, port: str, public_key: bytes, asked_at: float) -> int | None:
        if port == PEER_PORT:
            return EVERYTHING if public_key in self.peer_keys else None
        if public_key not in self.numbers and asked_at > self.current_at:
            raise AskLater
        return self.numbers.get(public_key)

    def extent_of(self, number: int) -> Extent:
        return frozenset([object()])  # so all are judged again each time

    def may_subscribe(self, number: int, topic: bytes) -> bool:
        return number == EVERYTHING or self.may_have(number, topic)


class KeyedWorld(SocketWorld):
    """Its transports share one guard."""

    def __init__(self) -> None:
        super().__init__()
        self.guard = ListGuard()
        self._connected: list[zmq.Socket[bytes]] = []  # closed at the end

    def transport(self, limits: TransportLimits | None = None) -> ZeroMqTransport:
        self.transports.append(ZeroMqTransport(limits, self.guard))
        return self.transports[-1]

    def new_user(self, number: int) -> KeyPair:
        pair = new_pair()
        self.guard.numbers[pair.public] = number
        return pair

    def connect(
        self,
        kind: int,
        endpoint: str,
        pair: KeyPair | None,
        *,
        cluster_key: bytes | None = None,
        routing_id: bytes = b"",
    ) -> zmq.Socket[bytes]:
        """A client or subscriber; without a pair its connection is not encrypted."""
        socket = self.context.socket(kind)
        self._connected.append(socket)
        socket.set(zmq.LINGER, 0)
        for deadline in (zmq.RCVTIMEO, zmq.SNDTIMEO):
            socket.set(deadline, int(DEADLINE_SECONDS * 1e3))
        if pair is not None:
            socket.set(zmq.CURVE_SERVERKEY, cluster_key or self.guard.pair.public)
            socket.set(zmq.CURVE_PUBLICKEY, pair.public)
            socket.set(zmq.CURVE_SECRETKEY, pair.secret)
        if routing_id:
            socket.set(zmq.ROUTING_ID, routing_id)
        socket.connect(endpoint)
        return socket


class KeyedService:
    """A system whose one actor has a client port and a publisher."""

    def __init__(
        self, world: KeyedWorld, client: str, watch: str, limits: TransportLimits | None = None
    ) -> None:
        self.actor = Recorder("service")
        self.transport = world.transport(limits)
        self.system = System("n1", self.transport, SystemClock(), make_codec())
        self.system.add(self.actor)
        self.system.open_client_port(self.actor, "client", client)
        self.system.open_publisher(self.actor, "watch", watch)
        self.system.start()
        self.counters = self.system.counters
        self.client = self.system.endpoint("client")
        self.watch = self.system.endpoint("watch")

    def subscriptions(self) -> list[bytes]:
        """The subscription frames that the actor got."""
        return [event[3] for event in self.actor.events if event[:2] == ("frame", "watch")]
