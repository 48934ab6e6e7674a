"""Makes a simulated cluster slow: its disks, or the ways between its clients and its nodes."""

from collections.abc import Sequence
from random import Random
from typing import NamedTuple

from actors.memory_transport import MemoryFrame
from tests.simulator.audience import Connection, SimulatedWire, Sink
from tests.simulator.cluster import Cluster

WAYS, DISKS = "slow ways", "slow disks"
LEAST_SECONDS = 0.5
MOST_SECONDS = {WAYS: 5.0, DISKS: 2.4}
HANDSHAKE_ROUND_TRIPS = 2
_TO_NODES = ("request", "subscribe")


class Slowness(NamedTuple):
    kind: str
    seconds: float  # of each round trip between a client and one of `nodes`, or of each of their syncs
    nodes: tuple[str, ...]
    inward_share: float = 0.5  # of a round trip, which passes on the way to the node


def draw_slowness(rng: Random, nodes: Sequence[str], leader: str) -> Slowness:
    kind = rng.choice([WAYS, DISKS])
    most = MOST_SECONDS[kind]
    return Slowness(
        kind,
        seconds=rng.choice([most, round(rng.uniform(LEAST_SECONDS, most), 2)]),
        nodes=rng.choice([tuple(nodes), tuple(nodes), (leader,), (rng.choice(nodes),)]),
        inward_share=rng.choice([0.0, 0.5, 1.0]),
    )


class Brake:
    """Owned by a run. It stands between the network and the receiver of each frame."""

    def __init__(self, cluster: Cluster) -> None:
        self._slowness: Slowness | None = None
        self._cluster = cluster
        self._last_arrivals: dict[tuple[str, str], float] = {}  # no frame overtakes a delayed one
        self._deliver, cluster.network.deliver = cluster.network.deliver, self._take

    def set(self, slowness: Slowness | None) -> None:
        """None ends the slowness. Frames that are on their way keep their delay."""
        self._slowness = slowness
        for name, node in self._cluster.nodes.items():
            node.extra_sync_seconds = self.seconds(DISKS, name)

    def seconds(self, kind: str, node: str) -> float:
        slowness = self._slowness
        return slowness.seconds if slowness and slowness.kind == kind and node in slowness.nodes else 0.0

    def _delay_seconds(self, frame: MemoryFrame) -> float:
        if self._slowness is None or frame.plane == "peer":
            return 0.0
        if frame.plane in _TO_NODES:
            node = self._cluster.node_at(frame.endpoint)
            return self.seconds(WAYS, node.name if node else "") * self._slowness.inward_share
        return self.seconds(WAYS, frame.source) * (1 - self._slowness.inward_share)

    def _take(self, frame: MemoryFrame) -> None:
        schedule, way = self._cluster.schedule, (frame.source, frame.destination)
        seconds, last_at = self._delay_seconds(frame), self._last_arrivals.get(way, -1.0)
        if not seconds and last_at < schedule.now:
            self._deliver(frame)
            return
        arrives_at = self._last_arrivals[way] = max(schedule.now + seconds, last_at)
        schedule.at(arrives_at, lambda: self._deliver(frame))


class SlowWire(SimulatedWire):
    """A new connection over a slow way takes its round trips, too."""

    def __init__(self, brake: Brake, cluster: Cluster, sink: Sink) -> None:
        super().__init__(cluster, sink)
        self._brake = brake
        self._opened_at: dict[Connection, float] = {}

    def _is_accepted(self, connection: Connection) -> bool:
        now = self._cluster.schedule.now
        waited_seconds = now - self._opened_at.setdefault(connection, now)
        needed_seconds = HANDSHAKE_ROUND_TRIPS * self._brake.seconds(WAYS, connection.node.name)
        return super()._is_accepted(connection) and waited_seconds >= needed_seconds
