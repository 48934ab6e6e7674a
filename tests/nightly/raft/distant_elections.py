"""Simulates the elections of nodes that are far apart, with the actors of production.

Links, clocks and disks are simulated, and all chance comes from a seed. A frame takes half a round trip, and
up to a tenth more. Frames of one link arrive in order, as over TCP. A frame that is lost arrives when TCP has
repeated it. Disks and processors take no time.
"""

import heapq
from collections.abc import Callable
from dataclasses import dataclass
from itertools import count
from random import Random
from typing import NamedTuple

from actors import Actor, Address, Codec, ManualClock, MemoryFrame, MemoryNetwork, System
from actors.memory_transport import MemoryTransport
from raft.actor_messages import Committed, RoleChanged
from raft.core import Core, Role
from raft.core.entries import NodeId
from raft.core.membership import Configuration
from raft.core.raft_config import RaftConfig
from raft.election_timer_actor import ElectionActor
from raft.message_tags import register_messages
from raft.replication.replication_actor import ReplicationActor
from raft.storage import MemoryStorage

HOP_SECONDS = 0.0003  # for each frame, beside the distance: sockets and wakeups
JITTER = 0.1  # of half a round trip
REPEAT_SECONDS = 0.2  # Linux repeats a packet after this time and a round trip, then after twice as long
GIVE_UP_SECONDS = 20.0
PAUSE_SECONDS = 0.3


@dataclass(frozen=True, slots=True)
class Setting:
    """A cluster and its distances."""

    round_trip_ms: float
    election_timeout_ms: float
    heartbeat_interval_ms: float = 50.0
    size: int = 3
    loss: float = 0.0  # the share of frames that are lost, and repeated


class Outage(NamedTuple):
    """How long a cluster was without a leader that commits, and the terms that it took."""

    seconds: float
    terms: int


class Witness(Actor):
    """Stands in for applier and gateway, which replication tells of roles and commits."""

    def __init__(self, name: str) -> None:
        super().__init__()
        self.name = name
        self.role: str = Role.FOLLOWER.value
        self.term = 0
        self.has_committed = False  # in the present role

    def receive(self, batch: list[tuple[Address, object]]) -> None:
        for _, message in batch:
            if isinstance(message, RoleChanged):
                self.role, self.term, self.has_committed = message.role, message.term, False
            elif isinstance(message, Committed):
                self.has_committed = True

    @property
    def serves(self) -> bool:
        """Whether a put would be committed here."""
        return self.role == Role.LEADER.value and self.has_committed


class Node:
    """One node at its site. Owned by Sites."""

    def __init__(self, name: NodeId, network: MemoryNetwork, clock: ManualClock, sites: Sites) -> None:
        setting, rng = sites.setting, sites.rng
        codec = Codec()
        register_messages(codec)
        self.transport: MemoryTransport = network.transport()
        self.system = System(
            name, self.transport, clock, codec, incarnation=rng.getrandbits(63), welcomes_strangers=True
        )
        self.witness = Witness("applier")
        storage = MemoryStorage()
        config = RaftConfig(incarnation=rng.getrandbits(31))
        self.core = Core(name, Configuration(sites.names), storage.load(), config)
        self.system.add(Witness("gateway"))
        self.system.add(ReplicationActor(self.core, storage))
        self.system.add(self.witness)
        self.system.add(
            ElectionActor(
                election_timeout_seconds=setting.election_timeout_ms / 1000,
                heartbeat_interval_seconds=setting.heartbeat_interval_ms / 1000,
                rng=rng,
            )
        )
        self.system.open_peer_port(_endpoint(name))
        for other in sites.names:
            if other != name:
                self.system.connect_peer(other, _endpoint(other))
        self.stands_still_until = 0.0

    def due_at(self) -> float:
        """Returns when the node has to take a turn even if no frame comes."""
        due_at = self.system.next_deadline()
        return float("inf") if due_at is None else max(due_at, self.stands_still_until)

    def take_turns(self) -> None:
        """Takes turns until nothing is left of what has arrived."""
        self.system.turn()
        while self.transport.mail or self.transport.ready_ports or self.transport.peer_changes:
            self.system.turn()


class Sites:
    """A cluster whose nodes are all equally far from one another. Owned by one trial."""

    def __init__(self, setting: Setting, seed: str) -> None:
        self.setting = setting
        self.rng = Random(seed)
        self.names = [f"n{number}" for number in range(1, setting.size + 1)]
        self._clock = ManualClock()
        self._events: list[tuple[float, int, Callable[[], None]]] = []
        self._order = count()  # of events at the same time
        self._last_arrival: dict[tuple[str, str], float] = {}
        self._network = MemoryNetwork()
        self._network.route = self._route
        self.nodes = {name: Node(name, self._network, self._clock, self) for name in self.names}
        for node in self.nodes.values():
            node.take_turns()

    def leader(self) -> Node | None:
        """The node that commits. A deposed leader that has not heard of it has a lower term."""
        serving = [node for node in self.nodes.values() if node.witness.serves]
        return max(serving, key=lambda node: node.witness.term, default=None)

    def run(self, seconds: float, is_done: Callable[[], object] = lambda: False) -> float:
        """Runs for this time, or until something is done. Returns the seconds that have passed."""
        began = self._clock.now()
        while not is_done():
            due_at, due = min(((node.due_at(), name) for name, node in self.nodes.items()))
            event_at = self._events[0][0] if self._events else float("inf")
            if min(due_at, event_at) > began + seconds:
                self._clock.advance(began + seconds - self._clock.now())
                break
            self._clock.advance(max(0.0, min(due_at, event_at) - self._clock.now()))
            if event_at <= due_at:
                heapq.heappop(self._events)[2]()
            else:
                self.nodes[due].take_turns()
        return self._clock.now() - began

    def crash(self, lost: Node, *, breaks_connections: bool) -> None:
        """Ends a node. The others notice that its connections break, or nothing."""
        name = lost.system.node
        del self.nodes[name]
        lost.system.abort()
        for other, node in self.nodes.items():
            node.transport.peer_changes.pop(name, None)  # it takes the way from there to here
            if breaks_connections:
                self._at(self._arrival(name, other), lambda node=node: self._notice(node, name))  # type: ignore[misc]

    def pause(self, node: Node, seconds: float) -> None:
        """Has a node take no turn for this time. What arrives meanwhile waits."""
        node.stands_still_until = self._clock.now() + seconds
        self._at(node.stands_still_until, node.take_turns)

    def _notice(self, node: Node, lost: str) -> None:
        node.transport.peer_changes[lost] = False
        node.take_turns()

    def _route(self, frame: MemoryFrame) -> None:
        def arrive() -> None:
            self._network.deliver(frame)
            node = self.nodes.get(frame.destination)
            if node is not None and self._clock.now() >= node.stands_still_until:
                node.take_turns()

        self._at(self._arrival(frame.source, frame.destination), arrive)

    def _arrival(self, source: str, destination: str) -> float:
        rng, round_trip = self.rng, self.setting.round_trip_ms / 1000
        arrival = self._clock.now() + round_trip / 2 * (1 + JITTER * rng.random())
        arrival += HOP_SECONDS * (1 + rng.random())
        repeat = REPEAT_SECONDS + round_trip
        while self.setting.loss and rng.random() < self.setting.loss:
            arrival += repeat
            repeat *= 2
        link = (source, destination)
        self._last_arrival[link] = arrival = max(arrival, self._last_arrival.get(link, 0.0))
        return arrival

    def _at(self, seconds: float, event: Callable[[], None]) -> None:
        heapq.heappush(self._events, (seconds, next(self._order), event))


def outage(setting: Setting, seed: str, *, breaks_connections: bool) -> Outage:
    """Lets the leader's process end, or its machine vanish. Returns what that cost."""
    sites = Sites(setting, seed)
    leader = _settled_leader(sites)
    term = leader.witness.term
    sites.crash(leader, breaks_connections=breaks_connections)
    seconds = sites.run(GIVE_UP_SECONDS, sites.leader)
    return Outage(seconds, max(node.core.term for node in sites.nodes.values()) - term)


def elections_after_a_pause(setting: Setting, seed: str, seconds: float = PAUSE_SECONDS) -> int:
    """Lets the leader stand still. Returns how many terms began because of that."""
    sites = Sites(setting, seed)
    leader = _settled_leader(sites)
    term = leader.witness.term
    sites.pause(leader, seconds)
    sites.run(seconds + 4 * setting.election_timeout_ms / 1000)
    return max(node.core.term for node in sites.nodes.values()) - term


def elections_in(setting: Setting, seed: str, seconds: float) -> int:
    """Lets a cluster run without any crash or pause. Returns how many terms began after the first leader."""
    sites = Sites(setting, seed)
    term = _settled_leader(sites).witness.term
    sites.run(seconds)
    return max(node.core.term for node in sites.nodes.values()) - term


def _settled_leader(sites: Sites) -> Node:
    """Runs until there is a leader, and on to a random moment between two of its heartbeats."""
    sites.run(GIVE_UP_SECONDS, sites.leader)
    sites.run((2 + sites.rng.random()) * sites.setting.election_timeout_ms / 1000)
    leader = sites.leader()
    assert leader is not None, f"no leader in {GIVE_UP_SECONDS} s with {sites.setting}"
    return leader


def _endpoint(name: str) -> str:
    return f"memory://{name}"
