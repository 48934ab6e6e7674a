"""Outages of any length and of each kind, one after the other, with a short or long time of service between.

Also restarts of single nodes and changes of leader, which are no outages.
"""

from collections.abc import Callable
from random import Random

from actors.memory_transport import MemoryFrame
from raft.actor_messages import TransferLeadership
from tests.simulator.cluster import Cluster, SimulatedNode
from tests.simulator.network import is_express_frame

TICKET = 1 << 41  # beyond those of gateways and of the nemesis
End = Callable[[], None]


class Outages:
    """Owned by one run. `stopping` is told of a node before its process ends, and whether that is clean."""

    def __init__(
        self, cluster: Cluster, rng: Random, stopping: Callable[[SimulatedNode, bool], None]
    ) -> None:
        self._cluster, self._rng, self._stopping = cluster, rng, stopping
        self.is_stuck = False  # heartbeats and votes arrive, and entries do not
        self.is_over = False
        self._end: End | None = None
        self._longest_service_seconds = rng.choice([3.0, 6.0, 25.0])
        route = cluster.network.memory.route
        cluster.network.memory.route = lambda frame: self._route(route, frame)

    def _route(self, route: Callable[[MemoryFrame], None], frame: MemoryFrame) -> None:
        if self.is_stuck and frame.plane == "peer" and not is_express_frame(frame):
            self._cluster.network.doomed = frame
        route(frame)

    def start(self) -> None:
        self._cluster.schedule.after(self._rng.uniform(1.0, self._longest_service_seconds), self._begin)

    def end(self) -> None:
        self.is_over = True
        self._heal()

    def _begin(self) -> None:
        if self.is_over:
            return
        kinds = [self._all_down, self._all_paused, self._one_down]
        if len(self._cluster.nodes) > 1:
            kinds += [self._majority_down, self._all_apart, self._leader_stuck, self._handover]
        kind = self._rng.choice(kinds)
        seconds = 0.1 * 200 ** self._rng.random()
        self._cluster.trace.say("*", "outage" + kind.__name__.replace("_", " "), f"seconds={seconds:.2f}")
        self._end = kind()
        self._cluster.schedule.after(0.0 if kind == self._handover else seconds, self._heal)

    def _heal(self) -> None:
        end, self._end = self._end, None
        if end is not None:
            end()
            self.start()

    def _down(self, nodes: list[SimulatedNode]) -> End:
        cluster, how = self._cluster, self._rng.choice(["stop", "kill", "power"])
        nodes = [node for node in nodes if node.alive]
        for node in nodes:
            self._stopping(node, how == "stop")
            if how == "stop":
                cluster.trace.say(node.name, "clean stop")
                node.system.close()
                node.clock.busy_seconds = 0.0
            cluster.kill(node, power=how == "power")

        def end() -> None:
            for node in nodes:
                if not node.alive:
                    cluster.start(node)

        return end

    def _all_down(self) -> End:
        return self._down(self._cluster.living())

    def _majority_down(self) -> End:
        nodes = list(self._cluster.nodes.values())
        return self._down(self._rng.sample(nodes, len(nodes) // 2 + 1))

    def _one_down(self) -> End:
        return self._down([self._rng.choice(list(self._cluster.nodes.values()))])

    def _all_paused(self) -> End:
        nodes = self._cluster.living()
        for node in nodes:
            self._cluster.pause(node)

        def end() -> None:
            for node in nodes:
                self._cluster.resume(node)

        return end

    def _all_apart(self) -> End:
        names, cut = self._cluster.nodes, self._cluster.network.cut
        cut |= {(one, other) for one in names for other in names if one != other}
        return cut.clear

    def _leader_stuck(self) -> End:
        self.is_stuck = True
        return lambda: setattr(self, "is_stuck", False)

    def _handover(self) -> End:
        leader = self._cluster.leader()
        if leader is not None and leader.runs:
            self._cluster.post(leader, "replication", TransferLeadership(TICKET, None))
        return lambda: None
