"""One run with seeds. After the troubles, all nodes must be members of one cluster, with hardly any help.

The only excuse for a loss is that a majority has lost its data. Then the nodes get empty volumes, and must
restore or found a cluster.
"""

from random import Random
from unittest.mock import patch

from kvstore.protocol.member_notes import is_auto, note_of, wanted_voters
from raft.disk import scrub
from tests.simulator.cluster import SimulatedNode
from tests.simulator.seeded.cluster import SeededCluster
from tests.simulator.seeded.nemesis import SeededNemesis
from tests.simulator.seeded.operator import Operator
from tests.simulator.simulation import Simulation
from tests.simulator.tracing import Violation

TIMES_LONGER = 3  # than other runs: a founding or a rebuild takes seconds
FOUNDING_SECONDS = 40.0
REPAIRING_SECONDS = 90.0
SCRUB_REST_STEPS = 5


class SeededSimulation(Simulation):
    """Its oracles and clients are those of the cluster that is left at the end."""

    cluster: SeededCluster

    def _assemble(self, rng: Random) -> None:
        self.cluster = SeededCluster(self.schedule, Random(rng.getrandbits(64)), self.swarm, self.trace)
        self._rng = Random(rng.getrandbits(64))
        self._operator = Operator(self.cluster, self._rng)
        self.nemesis = SeededNemesis(self.cluster, Random(rng.getrandbits(64)), self._operator)
        self.cluster.died = self.nemesis.see_to_restart

    def _run(self) -> None:
        cluster, counts = self.cluster, self.trace.counts
        with patch.object(scrub, "REST_STEPS", SCRUB_REST_STEPS):
            for node in cluster.nodes.values():
                cluster.start(node)
            if self._rng.random() < 0.7:
                self.schedule.run_until(FOUNDING_SECONDS, lambda: bool(cluster.led_eras()))
            self.nemesis.start()
            self.schedule.run_until(self.schedule.now + TIMES_LONGER * self.seconds)
            self._repair()
            self._count_phase("after", lambda: self._finish(list(cluster.nodes.values())))
        for era in cluster.led_eras():
            self._check(era.oracles, era.workload, era.audience)
        counts["runs with seeds"] += 1
        counts["runs with writes after"] += self._acknowledged["after"] > 0

    def _repair(self) -> None:
        cluster = self.cluster
        self.nemesis.end(list(cluster.nodes.values()))
        kept, before = self._operator.keep_one_cluster(), cluster.led_eras()
        self._operator.stand_by()
        deadline = self.schedule.now + REPAIRING_SECONDS
        while lacks := self._lacks():
            if self.schedule.now > deadline:
                raise Violation(f"{REPAIRING_SECONDS:.0f} s after healing: {lacks}")
            self.schedule.run_until(self.schedule.now + 0.5)
        era = cluster.leader().era
        if era is not kept and (kept is not None or era in before):
            raise Violation(f"cluster {era.number} serves in the end")
        self.oracles, self.workload = era.oracles, era.workload
        self.audience, self.lessees = era.audience, era.lessees

    def _lacks(self) -> str:
        """What is not yet as it should be."""
        leader = self.cluster.leader()
        if leader is None or not self._has_leader(list(self.cluster.nodes.values())):
            return "there is no leader"
        now = leader.era.configuration
        if now.is_joint or leader.core.configuration != now:
            return "the members are still changing"
        for name, node in self.cluster.nodes.items():
            note = note_of(now.addresses.get(name, ""))
            is_member = (
                node.serves and now.storage_ids.get(name) == node.storage_id and node.era is leader.era
            )
            is_whole = is_member and node.core.configuration == now and not (note.retired or note.rebuilding)
            if name not in now.removed and not (is_whole and node.disk is node.mounted):
                return f"{name} is no member in good order of {now}"
        eligible = now.voters | {name for name in now.members if is_auto(now.addresses[name])}
        wanted = min(wanted_voters(now.addresses, now.voters), len(eligible))
        return "" if len(now.voters) == wanted else f"{wanted} should vote in {now}"

    def _members(self, spared: list[SimulatedNode]) -> list[SimulatedNode]:
        return super()._members([node for node in spared if node.serves])
