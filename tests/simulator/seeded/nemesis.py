"""What befalls nodes with seeds, beside all that befalls any node.

Troubles begin at random times, and also right at events such as the beginning of a rebuild: those windows are
so short that chance seldom meets them. Most troubles leave a majority its data, so that the run goes on. Now
and then one does not, or all volumes go at once.
"""

from random import Random

from kvstore.protocol import admin
from tests.simulator.cluster import SimulatedNode
from tests.simulator.seeded.cluster import FOUNDERS, SPARE_AFTER_SECONDS, SeededCluster, SeededNode
from tests.simulator.seeded.operator import Operator, can_decide
from tests.simulator.seeded.volumes import Volume
from tests.simulator.strikes import StrikingNemesis

# The events at which troubles strike, and how often at most. That is also how often a strike ends silences.
EVENTS = {
    "joined": 0.9,
    "data given up": 0.5,
    "restore begun": 0.5,
    "transfer begun": 0.3,
    "configuration logged": 0.2,
    "configuration": 0.2,
    "snapshot installed": 0.1,
    "waits": 0.1,
    "leader": 0.05,
}
MAX_NODES = 6
RECKLESS = 0.03  # so often a loss may take the majority
DAY_SECONDS = 86_400


class SeededNemesis(StrikingNemesis):
    """Owned by one simulation. Its own times are in seconds, as those of seeds are."""

    _cluster: SeededCluster

    def __init__(self, cluster: SeededCluster, rng: Random, operator: Operator) -> None:
        super().__init__(cluster, rng, EVENTS, SPARE_AFTER_SECONDS)
        self._operator = operator
        # Each kind with the share of the runs that have it, and the mean of the seconds between two.
        kinds = [
            (0.7, 12.0, self._wipe),
            (0.5, 15.0, self._unmount),
            (0.8, 10.0, self._remount),
            (0.4, 20.0, self._damage),
            (0.4, 20.0, self._move),
            (0.3, 20.0, self._hide),
            (0.5, 12.0, self._command),
            (0.2, 40.0, self._add_node),
            (0.3, 50.0, self._disaster),
        ]
        # Under many kinds at once, a cluster seldom gets far with its repairing. So half of the runs have
        # few.
        density = rng.choice([0.15, 1.0])
        self._own = [(12.0, self._silence), (10.0, self._pass_days)]
        self._own += [(mean, begin) for share, mean, begin in kinds if rng.random() < share * density]
        self._kinds = [kind for kind in self._kinds if rng.random() < density]
        unit = cluster.swarm.calm * self._timeout
        self._kinds += [(mean / unit, begin) for mean, begin in self._own]
        self._events = {
            name: most * rng.choice([0.5, 1.0, 1.0])
            for name, most in EVENTS.items()
            if rng.random() < max(most, 0.8 * density)
        }

    def end(self, spared: list[SimulatedNode]) -> None:
        self._cluster.hidden.clear()
        for node in self._cluster.nodes.values():
            for volume in (node.mounted, *node.shelf):
                volume.clear_ambush()
        super().end(spared)

    # -- silence and addresses -------------------------------------------------------------------------

    def _silence(self) -> None:
        """A node is silent until a learner gets its vote, or until it is retired."""
        rng = self._rng
        if not self._away or rng.random() < 0.2:
            seconds = SPARE_AFTER_SECONDS * rng.uniform(1, 9)
            self._take_away(self._victim(), seconds)
            # What it misses makes it dangerous, so something happens while it is away.
            missed = rng.choice([self._wipe, self._wipe, self._unmount, self._move, self._command])
            self._later(seconds * rng.uniform(0.3, 0.7), missed)

    def _move(self) -> None:
        """One node, two that swap their addresses, or all."""
        cluster, rng = self._cluster, self._rng
        nodes = list(cluster.nodes.values())
        nodes = rng.sample(nodes, rng.choice([1, 1, 2, len(nodes)]))
        for node in nodes:
            self._crash(node, power=False)
            self._trace.say(node.name, "new address")
        for movers in [nodes] if len(nodes) == 2 else [[node] for node in nodes]:
            cluster.move(*movers)

    def _hide(self) -> None:
        hidden, name = self._cluster.hidden, self._victim().name
        self._trace.say(name, "name unknown")
        hidden.add(name)
        self._cluster.schedule.after(self._rng.uniform(1, 15), lambda: hidden.discard(name))

    def _pass_days(self) -> None:
        """A node is rebuilt only once in a day."""
        self._trace.say("*", "days pass")
        for node in self._cluster.nodes.values():
            node.date_at_start += 2 * DAY_SECONDS

    # -- volumes ---------------------------------------------------------------------------------------

    def _may_lose(self, node: SeededNode) -> bool:
        """Do the others still have a majority of the voters and of the founders, without its volume?"""
        data = node.mounted.data
        if data is None or self._rng.random() < RECKLESS:
            return True
        others = {each.name: each.mounted for each in self._cluster.nodes.values() if each is not node}
        founders = [name for name in FOUNDERS if name in others and others[name].data is not None]
        return 2 * len(founders) > len(FOUNDERS) and can_decide(data.era, others)

    def _swap(self, node: SeededNode, volume: Volume, what: str, *, is_down: bool) -> None:
        if is_down:
            self._crash(node, power=self._rng.random() < 0.5)
        self._trace.say(node.name, f"{what} under a running node" if node.alive else what)
        self._cluster.mount(node, volume)

    def _wipe(self) -> None:
        if self._may_lose(node := self._victim()):
            self._swap(node, Volume(node), "volume wiped", is_down=True)
            node.shelf.pop()

    def _unmount(self) -> None:
        if self._may_lose(node := self._victim()):
            self._swap(node, Volume(node), "volume vanishes", is_down=self._rng.random() < 0.5)

    def _remount(self) -> None:
        nodes = [node for node in self._cluster.nodes.values() if node.shelf]
        if nodes and self._may_lose(node := self._rng.choice(nodes)):
            volume = self._rng.choice(node.shelf[-2:])
            self._swap(node, volume, "volume returns", is_down=self._rng.random() < 0.3)

    def _damage(self) -> None:
        node = self._victim()
        if node.mounted.data is not None and self._may_lose(node):
            if self._rng.random() < 0.6:
                self._crash(node, power=False)
            self._trace.say(node.name, "damage", node.mounted.damage(self._rng))

    def _disaster(self) -> None:
        """All start without their volumes. Those are lost, or are mounted later."""
        rng, is_for_good = self._rng, self._rng.random() < 0.4
        late_seconds, spread = rng.choice([1, 3, 10, 20]) * rng.uniform(1, 2), rng.choice([0, 0, 1, 10])
        self._trace.say("*", "all volumes lost" if is_for_good else "all volumes late")
        for node in self._cluster.nodes.values():
            volume = node.mounted
            self._swap(node, Volume(node), "volume vanishes", is_down=True)
            if is_for_good:
                node.shelf.clear()
            else:
                self._mount_later(node, volume, late_seconds + spread * rng.random())

    def _mount_later(self, node: SeededNode, volume: Volume, seconds: float) -> None:
        def mount() -> None:
            if volume in node.shelf:
                self._swap(node, volume, "volume returns", is_down=False)

        self._later(seconds, mount)

    # -- operators -------------------------------------------------------------------------------------

    def _add_node(self) -> None:
        if len(self._cluster.nodes) < MAX_NODES:
            node = self._cluster.recruit()
            self._trace.say(node.name, "new node")
            self.see_to_restart(node)

    def _command(self) -> None:
        rng, nodes = self._rng, self._cluster.nodes
        name = rng.choice(list(nodes))
        requests = [
            *(admin.WantVoters(count) for count in (1, 3, 3, 4, 5)),
            admin.ReplaceMember(name, name, ""),
            admin.MoveLeader(name),
            admin.PromoteMember(name),
            admin.DemoteMember(name, False),
        ]
        if name not in FOUNDERS:  # their names are in the settings of all
            requests.append(admin.RemoveMember(name, False))
        self._operator.ask(self._cluster.leader() or self._victim(), rng.choice(requests))
