"""Troubles that strike right at events. Chance seldom meets the short windows that follow those."""

from collections.abc import Callable
from random import Random

from tests.simulator.cluster import Cluster, SimulatedNode
from tests.simulator.nemesis import Nemesis


class StrikingNemesis(Nemesis):
    """A subclass draws the events of its run, and adds troubles of its own."""

    def __init__(self, cluster: Cluster, rng: Random, most: dict[str, float], away_seconds: float) -> None:
        """`most` says how often a strike at each event ends all silences."""
        super().__init__(cluster, rng)
        self._most, self._away_seconds = most, away_seconds
        self._events: dict[str, float] = {}  # how often each is struck
        self._own: list[tuple[float, Callable[[], None]]] = []  # with the mean of the seconds between two
        self._away: dict[str, Callable[[], None]] = {}  # silent nodes, and what brings each back
        self._heard_at: dict[str, float] = {}  # by event, which may come on several nodes at once

    def start(self) -> None:
        super().start()
        self._trace.heard = self._hear

    def end(self, spared: list[SimulatedNode]) -> None:
        self._away.clear()
        super().end(spared)

    def _may_start(self, node: SimulatedNode) -> bool:
        return node.name not in self._away and super()._may_start(node)

    # -- at events -------------------------------------------------------------------------------------

    def _hear(self, name: str, event: str) -> None:
        """It is told in the middle of a turn, so the blow follows that."""
        schedule, node = self._cluster.schedule, self._cluster.nodes.get(name.partition("/")[0])
        if event not in self._events or node is None or schedule.now < self._heard_at.get(event, -1) + 1:
            return
        self._heard_at[event] = schedule.now
        if self._rng.random() < self._events[event]:
            schedule.after(self._rng.choice([0.0, 0.0, 0.002, 0.02]), lambda: self._strike(node, event))

    def _strike(self, node: SimulatedNode, event: str) -> None:
        """Several things at once: those who know most go, and those who know least come back."""
        if self._is_over:
            return
        rng, leader = self._rng, self._cluster.leader()
        self._trace.say(node.name, f"strike at {event}")
        returns = dict(self._away) if rng.random() < self._most[event] else {}
        if leader is not None and rng.random() < 0.7:
            self._take_away(leader, rng.uniform(0.5, self._away_seconds))
        if rng.random() < 0.2:
            self._crash(node, power=rng.random() < 0.5)
        if rng.random() < 0.2:
            self._partition()
        if self._own and rng.random() < 0.3:
            rng.choice(self._own)[1]()
        for bring_back in returns.values():
            bring_back()
        if returns and rng.random() < 0.5:
            self._later(rng.uniform(0, 2), lambda: self._take_all_away(but={node.name, *returns}))

    def _take_all_away(self, but: set[str]) -> None:
        for name, node in self._cluster.nodes.items():
            if name not in but:
                self._take_away(node, self._rng.uniform(1, self._away_seconds))

    # -- silence ---------------------------------------------------------------------------------------

    def _later(self, seconds: float, begin: Callable[[], None]) -> None:
        self._cluster.schedule.after(seconds, lambda: self._is_over or begin())

    def _take_away(self, node: SimulatedNode, seconds: float) -> None:
        cluster, name = self._cluster, node.name
        if name in self._away:
            return
        links = set()
        if self._rng.random() < 0.4:
            links = self._links("isolate", list(cluster.nodes), name) - cluster.network.cut
            cluster.network.cut |= links
        elif node.alive:
            cluster.kill(node, power=self._rng.random() < 0.5)

        def bring_back() -> None:
            if self._away.get(name) is bring_back:
                del self._away[name]
                self._trace.say(name, "silence over")
                cluster.network.cut -= links
                self._restart(node)

        self._trace.say(name, "silence", f"{'cut off' if links else 'down'} for {seconds:.1f} s")
        self._away[name] = bring_back
        cluster.schedule.after(seconds, bring_back)
