"""One run that judges the return: outages and restarts harm no holder, subscriber or reader."""

from random import Random

from tests.simulator.returns.bystanders import LOOK_SECONDS, Bystander
from tests.simulator.returns.holders import GRACE_SECONDS, TTLS, Holder, LeaseJudge
from tests.simulator.returns.outages import Outages
from tests.simulator.simulation import CALM_SECONDS, Simulation

HOLDERS = 5
LENGTH = 3  # times the seconds of other runs, because outages are long and cost little


class Returns(Simulation):
    """The world is sound apart from the outages, so that the judge knows when the cluster can answer."""

    def _assemble(self, rng: Random) -> None:
        super()._assemble(rng)
        self.seconds *= LENGTH
        self.lessees.clients = [
            Holder(self.lessees, self.workload, f"h{number}", Random(rng.getrandbits(64)))
            for number in range(1, HOLDERS + 1)
        ]
        self._judge = LeaseJudge(self.cluster, self.oracles)
        self._bystanders = {name: Bystander(self.cluster, node) for name, node in self.cluster.nodes.items()}
        self._outages = Outages(
            self.cluster,
            Random(rng.getrandbits(64)),
            lambda node, is_clean: self._bystanders[node.name].stopping(is_clean=is_clean),
        )
        self.schedule.after(CALM_SECONDS, self._outages.start)
        self.schedule.after(LOOK_SECONDS, self._look)

    def _look(self) -> None:
        self._judge.look(LOOK_SECONDS, is_stuck=self._outages.is_stuck)
        for bystander in self._bystanders.values():
            bystander.look()
        self.schedule.after(LOOK_SECONDS, self._look)

    def _heal(self) -> None:
        self._outages.end()
        self._lease_seconds = max(TTLS) + 3 * GRACE_SECONDS  # the judge is more exact
        super()._heal()
