"""The person who looks after a cluster without seeds: adds members, replaces them, recovers and restores."""

from itertools import count
from random import Random

from raft.actor_messages import ChangeConfiguration
from raft.changes import Verb
from tests.simulator.beginnings import offline
from tests.simulator.beginnings.cluster import ListedCluster
from tests.simulator.cluster import DATE, SimulatedNode

LOOK_SECONDS = 0.3
WRONG_CLOCK_SECONDS = 3600.0


class Operator:
    """Owned by one life of a cluster."""

    def __init__(self, cluster: ListedCluster, rng: Random) -> None:
        self._cluster = cluster
        self._rng = rng
        self._tickets = count(1 << 41)  # beyond those of the nemesis
        self.wanted = list(cluster.nodes)  # as members, unless they are removed
        self.is_away = False

    def stand_by(self) -> None:
        cluster, leader = self._cluster, self._cluster.leader()
        if leader is not None and leader.runs and not self.is_away and (due := self._due(leader)):
            verb, name = self._rng.choice(due)
            addresses = cluster.addresses_of([name])
            cluster.trace.say(leader.name, f"change {verb}", name)
            cluster.post(
                leader,
                "replication",
                ChangeConfiguration(next(self._tickets), verb, [name], addresses, False),
            )
        cluster.schedule.after(self._rng.uniform(0, 2 * LOOK_SECONDS), self.stand_by)

    def _due(self, leader: SimulatedNode) -> list[tuple[Verb, str]]:
        now, living = leader.core.configuration, self._cluster.living()
        new = [
            each for each in living if each.name in self.wanted and each.name not in now.members | now.removed
        ]
        lost = [each for each in living if now.storage_ids.get(each.name, each.storage_id) != each.storage_id]
        lost += [
            each
            for each in living
            if each.name in now.members - now.storage_ids.keys()
            and leader.system.refused_storage_of(each.name)
        ]
        return [(Verb.ADD_VOTER, each.name) for each in new] + [(Verb.RENEW, each.name) for each in lost]

    def join_anew(self, node: SimulatedNode) -> None:
        self._cluster.trace.say(node.name, "emptied to join")
        self._cluster.empty(node)
        node.is_founder = False

    def recover(self, survivor: SimulatedNode, *, forgets: float = 0.0) -> None:
        """The others are emptied, but for the share that the operator `forgets`."""
        cluster = self._cluster
        cluster.kill(survivor)
        cluster.trace.say(survivor.name, "recovery")
        if cluster.has_store:
            self._begin_anew(offline.recover_from(survivor))
        else:
            self._begin_anew(0)
            cluster.recover(survivor, [survivor.name, *self._rng.choice([[], self.wanted])])
        survivor.is_founder &= self._rng.random() < 0.3  # its settings may stay as they were
        for node in cluster.nodes.values():
            if node is not survivor and self._rng.random() >= forgets:
                self.join_anew(node)

    def restore(self, source: SimulatedNode) -> None:
        """By hand, on all nodes. One of them may have a wrong clock."""
        cluster, rng = self._cluster, self._rng
        nodes = [cluster.nodes[name] for name in self.wanted]
        for node in cluster.living():
            cluster.kill(node)
        cluster.trace.say(source.name, "restore by hand")
        self._begin_anew(offline.restore_from(source, nodes, f"{rng.getrandbits(32)}"))
        for node in nodes:
            node.is_founder &= rng.random() < 0.3
        rng.choice(nodes).date_at_start += rng.choice([-1, 0, 1]) * WRONG_CLOCK_SECONDS

    def found_anew(self) -> None:
        """No data is left that could be recovered."""
        self._cluster.trace.say("*", "all emptied")
        self._begin_anew(0)
        for node in self._cluster.nodes.values():
            self._cluster.empty(node)
            node.is_founder = node.name in self._cluster.listed

    def _begin_anew(self, root_index: int) -> None:
        cluster = self._cluster
        cluster.given_up, cluster.root_index = len(cluster.ledger.foundings), root_index
        cluster.has_lost_disks, cluster.meetings.restored_at = False, cluster.now()
        for node in cluster.nodes.values():
            node.date_at_start = DATE
