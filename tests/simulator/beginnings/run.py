"""One run of several short lives of clusters without seeds. Each draws how its cluster begins.

After the troubles, a cluster whose majority has its data must go on by itself. Otherwise the operator
recovers it, or founds it anew. In the end, all members must count and have the same state.
"""

from collections.abc import Callable
from math import ceil
from random import Random

from tests.simulator.beginnings.cluster import ListedCluster
from tests.simulator.beginnings.nemesis import YoungNemesis
from tests.simulator.beginnings.offline import leave_old_data
from tests.simulator.beginnings.operator import Operator
from tests.simulator.beginnings.replicas import LibraryCluster
from tests.simulator.clocks import Schedule
from tests.simulator.cluster import SimulatedNode
from tests.simulator.rules.ledger import are_majority, counts
from tests.simulator.shapes import begun, embedded
from tests.simulator.simulation import Simulation
from tests.simulator.swarm import Swarm, draw
from tests.simulator.tracing import Trace, Violation

LIST, LATE, GROWN, OLD = "a list", "a late founder", "one node", "an earlier release"
RECOVERED, RESTORED = "a recovery", "a restore"
RIVALS, OUTGROWN, LONGER = "rival first leaders", "a part of the nodes", "a longer list"
OF_THE_LIBRARY = (LIST, LATE, GROWN, OLD, RECOVERED, RIVALS, OUTGROWN, LONGER)
OF_THE_SERVICE = (*OF_THE_LIBRARY, RESTORED)
LIFE_SECONDS = 8.0  # of trouble
LIVES_PER_SECOND = 0.25  # of the trouble of other runs, which then cost about as much
SETTLE_SECONDS = 3.0
REPAIR_SECONDS = 30.0
LOOK_SECONDS = 0.2


class Beginnings(Simulation):
    """Its swarm is that of the present life."""

    share_of_library = 0.3  # of the lives

    def _assemble(self, rng: Random) -> None:
        self._rng = rng

    def _run(self) -> None:
        for _ in range(ceil(self.seconds * LIVES_PER_SECOND)):
            rng = Random(self._rng.getrandbits(64))
            drawn, is_library = draw(rng), rng.random() < self.share_of_library
            self.swarm = embedded(drawn) if is_library else begun(drawn)
            Life(self.schedule, rng, self.swarm, self.trace, is_library=is_library).run()
            self.schedule.clear()
        self.trace.counts["runs with writes after"] += 1


class LibraryBeginnings(Beginnings):
    share_of_library = 1.0


class Life:
    """Of one set of machines."""

    def __init__(
        self, schedule: Schedule, rng: Random, swarm: Swarm, trace: Trace, *, is_library: bool
    ) -> None:
        self._schedule, self._rng, self._trace = schedule, rng, trace
        self._how = rng.choice(OF_THE_LIBRARY if is_library else OF_THE_SERVICE)
        trace.heard = lambda node, what: None
        trace.say("*", f"{'library' if is_library else 'service'} from {self._how}", swarm.describe())
        self._cluster = cluster = (LibraryCluster if is_library else ListedCluster)(
            schedule, rng, swarm, trace
        )
        self._operator = Operator(cluster, Random(rng.getrandbits(64)))
        self._nemesis = YoungNemesis(cluster, Random(rng.getrandbits(64)))
        cluster.died = self._nemesis.see_to_restart
        self._think_seconds = rng.choice([0.03, 0.1, 0.3])
        self._is_healed = False

    def run(self) -> None:
        with self._cluster.bounded():
            self._suffer()
            self._repair()
            self._cluster.check_service()

    def _suffer(self) -> None:
        self._operator.stand_by()
        self._use()
        self._begin()
        self._schedule.run_until(self._schedule.now + self._rng.choice([0.0, 0.0, 1.0, 2.0]))
        self._nemesis.start()
        if self._rng.random() < 0.15:
            self._schedule.after(self._rng.uniform(0, LIFE_SECONDS), self._start_over)
        elif self._rng.random() < 0.3:
            self._schedule.after(self._rng.uniform(0.3, 0.7) * LIFE_SECONDS, self._nemesis.lose_most)
        self._schedule.run_until(self._schedule.now + LIFE_SECONDS)

    def _begin(self) -> None:
        cluster, how, rng = self._cluster, self._how, self._rng
        nodes = list(cluster.nodes.values())
        if how in (GROWN, OUTGROWN, LONGER) or (how in (RECOVERED, RESTORED) and rng.random() < 0.3):
            count = len(nodes) // 2 + 1 if how == OUTGROWN else 1
            cluster.listed = cluster.addresses_of(node.name for node in nodes[:count])
            for node in nodes[count:]:
                node.is_founder = False
        if how == RIVALS or rng.random() < 0.2:
            self._nemesis.rivals = rng.randint(1, 3)
        if how == LONGER:
            self._lengthen_list(nodes)
        if how == OLD:
            leave_old_data(cluster, rng)
        if how in (RECOVERED, RESTORED):
            self._wait(lambda: "" if cluster.leader() else "no cluster is founded")
            self._schedule.run_until(self._schedule.now + rng.random())
            self._start_over(how)
            return
        late = rng.sample(nodes, (len(nodes) - 1) // 2) if how == LATE else []
        for node in nodes:
            if node in late:
                self._nemesis.keep_away(node)
            self._nemesis.see_to_restart(node)

    def _lengthen_list(self, nodes: list[SimulatedNode]) -> None:
        """It is rolled out to the new nodes first. The old one restarts, and the operator is late."""
        cluster, operator, rng = self._cluster, self._operator, self._rng
        cluster.start(nodes[0])
        self._schedule.run_until(self._schedule.now + REPAIR_SECONDS, lambda: not self._lacks_leader())
        operator.is_away = True
        cluster.listed = cluster.addresses_of(cluster.nodes)
        for node in nodes[1:]:
            node.is_founder = True
            cluster.start(node)
        self._schedule.run_until(self._schedule.now + rng.random())
        self._nemesis.keep_away(nodes[0])
        self._schedule.run_until(self._schedule.now + rng.uniform(1, 4))
        operator.is_away = False

    def _start_over(self, how: str = "") -> None:
        if (survivor := self._survivor()) is not None:
            if (how or self._rng.choice([RECOVERED, RESTORED])) == RECOVERED or not self._cluster.has_store:
                self._operator.recover(survivor, forgets=0.2)
            else:
                self._operator.restore(survivor)
        for node in self._cluster.nodes.values():
            self._nemesis.see_to_restart(node)

    def _survivor(self) -> SimulatedNode | None:
        found = [node for node in self._cluster.members() if node.witness.is_bound and not node.is_fenced]
        return self._rng.choice(found) if found else None

    def _use(self) -> None:
        rng = self._rng
        for node in self._cluster.living():
            self._cluster.use(node, rng)
        if not self._is_healed:
            self._schedule.after(rng.expovariate(1 / self._think_seconds), self._use)

    # -- after the troubles ----------------------------------------------------------------------------

    def _wait(self, lacks: Callable[[], str], seconds: float = REPAIR_SECONDS, *, must: bool = True) -> None:
        cluster, deadline = self._cluster, self._schedule.now + seconds
        while (lack := lacks()) and self._schedule.now < deadline:
            for node in cluster.nodes.values():
                if not node.alive:
                    cluster.start(node)
            self._schedule.run_until(self._schedule.now + LOOK_SECONDS)
        if lack and must:
            raise Violation(f"after {seconds:.0f} s without trouble: {lack}")

    def _repair(self) -> None:
        cluster, operator = self._cluster, self._operator
        self._is_healed = operator.is_away = True
        self._nemesis.end(list(cluster.nodes.values()))
        self._schedule.run_until(self._schedule.now + 3 * cluster.swarm.election_seconds)
        self._wait(self._lacks_leader, SETTLE_SECONDS, must=False)
        if self._lacks_leader() and self._is_excused():
            if (survivor := self._survivor()) is not None:
                operator.recover(survivor)
            else:
                operator.found_anew()
                self._schedule.run_until(self._schedule.now + SETTLE_SECONDS)  # until old frames are gone
        self._wait(self._lacks_leader)
        self._wait(
            lambda: ", ".join(f"the twin {each.data} serves" for each in cluster.meetings.serving_twins())
        )
        operator.is_away = False
        self._wait(self._lacks_members)
        self._wait(self._lacks_state)

    def _is_excused(self) -> bool:
        """Have so many disks been lost that no majority is left whose logs have their own ids?"""
        cluster, main = self._cluster, self._cluster.main
        if main is None:
            return cluster.has_lost_disks
        sound = [node for node in cluster.members() if not node.is_fenced]
        if not cluster.has_lost_disks and sound == cluster.members():
            return False
        able = [node.data for node in sound if counts(node.witness.configuration(), node.data)]
        # A lost leader's last entries may have reached only a learner. It cannot lead, and votes for nobody.
        voters = [node for node in sound if node.name in node.witness.configuration().electorate]
        best = max(map(_end_of, voters), default=(0, 0))
        able = [each for each in able if _end_of(cluster.nodes[each.name]) <= best]
        return not all(are_majority(each, able) for each in main.deciding())

    def _lacks_leader(self) -> str:
        leader = self._cluster.leader()
        return "" if leader and leader.core.commit_index == leader.core.last_index else "no leader commits"

    def _lacks_members(self) -> str:
        cluster, leader = self._cluster, self._cluster.leader()
        if lack := self._lacks_leader():
            return lack
        now = leader.core.configuration
        for node in cluster.living():
            if self._is_stray(node, leader):
                self._operator.join_anew(node)
        for name in sorted(now.members | {*self._operator.wanted} - now.removed):
            if now.storage_ids.get(name) != cluster.nodes[name].storage_id or name in now.incoming:
                return f"{name} has no place in {now.encode()}"
        return ""

    def _is_stray(self, node: SimulatedNode, leader: SimulatedNode) -> bool:
        """Must a person empty its directory? A sole founder of the service needs only to be replaced."""
        if node.is_fenced:
            return not self._cluster.has_store or node.name not in leader.core.configuration.storage_ids
        if node.system._prefixes._cluster_id != leader.system._prefixes._cluster_id:
            return True
        return node.witness.is_bound and node.data.founding is not leader.data.founding

    def _lacks_state(self) -> str:
        cluster, leader = self._cluster, self._cluster.leader()
        if lack := self._lacks_members():
            return lack
        if b"last" not in (contents := cluster.contents_of(leader)):
            cluster.write(leader, b"last", b"")
            return "nothing is written"
        members = [cluster.nodes[name] for name in sorted(leader.core.configuration.members)]
        others = [node.name for node in members if not node.alive or cluster.contents_of(node) != contents]
        return f"{others} have another state than the leader" if others else ""


def _end_of(node: SimulatedNode) -> tuple[int, int]:
    return node.core.log.last_term, node.core.log.last_index
