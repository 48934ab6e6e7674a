"""Runs in which programs share a counter, rate limits, a queue, a semaphore and keys with a TTL."""

from __future__ import annotations

from random import Random

from tests.simulator.audience import Audience
from tests.simulator.cluster import DATE, SimulatedNode
from tests.simulator.locks.run import LOOK_SECONDS, SERVED_SECONDS
from tests.simulator.oracles import Oracles
from tests.simulator.recipes.judges import CounterJudge, HoldJudge, RateJudge
from tests.simulator.recipes.node_oracle import NodeOracle
from tests.simulator.recipes.programs import Adder, Contender, Expiring, Limited, Producer, Sender, Worker
from tests.simulator.simulation import CALM_SECONDS, Simulation
from tests.simulator.tracing import Violation
from tests.simulator.workload import Workload

PROCESSES = (
    (Adder, Limited, Producer, Worker, Contender, Contender),
    (Adder, Limited, Expiring, Worker, Worker, Contender, Contender),
)
STEP_SECONDS = 1.5  # the mean time between two steps of dates
ERRORS_SECONDS = 0.0, 0.3, -0.3, 4.0, 4.0, -4.0, 3600.0, -3600.0  # nodes tolerate 5 s


class RecipeSimulation(Simulation):
    """A usual run with these programs. If it has steps of single dates, all dates step together, too."""

    def _assemble(self, rng: Random) -> None:
        super()._assemble(rng)
        cluster, model, trusts_dates = self.cluster, self.oracles.model, not self.swarm.date_jumps
        self._counter, self._holds = CounterJudge(), HoldJudge(cluster, model)
        self._rates = RateJudge(cluster, model, trusts_dates=trusts_dates)
        self._programs, self._is_healed = [], False
        for kinds in PROCESSES:
            process = Sender(self.workload, Random(rng.getrandbits(64)))
            for kind in kinds:
                judge = {Adder: self._counter, Limited: self._rates}.get(kind, self._holds)
                self._programs.append(kind(self.workload, process, judge, Random(rng.getrandbits(64))))
        self.workload.clients += self._programs
        self._own_rng = Random(rng.getrandbits(64))
        self.schedule.after(0.0, NodeOracle(cluster, trusts_dates=trusts_dates).look)
        self.schedule.after(CALM_SECONDS, self._keep_stepping)

    def _keep_stepping(self) -> None:
        if not self._is_healed:
            self._step_dates(self._own_rng.choice(ERRORS_SECONDS))
            self.schedule.after(self._own_rng.expovariate(1 / STEP_SECONDS), self._keep_stepping)

    def _step_dates(self, seconds: float) -> None:
        if self.swarm.date_jumps:
            self.trace.say("*", "all dates step", f"seconds={seconds:g}")
            for node in self.cluster.nodes.values():
                node.date_at_start += seconds

    def _finish(self, spared: list[SimulatedNode]) -> None:
        self._is_healed = True
        before, deadline = {each: each.served for each in self._programs}, self.schedule.now + SERVED_SECONDS
        # A member that has been silent from the start keeps the cluster at its first version.
        may_have_recipes = self.oracles.model.version >= 6 or len(spared) == len(self.cluster.nodes)
        while may_have_recipes and (unserved := [each for each in before if each.served == before[each]]):
            if self.schedule.now > deadline:
                names = [type(each).__name__ for each in unserved]
                raise Violation(f"{SERVED_SECONDS:.0f} s after healing, {names} are not served")
            self._holds.look_for_stalls()
            self.schedule.run_until(self.schedule.now + LOOK_SECONDS)
        super()._finish(spared)

    def _check(self, oracles: Oracles, workload: Workload, audience: Audience) -> None:
        self._counter.check_end(oracles.model)
        self._rates.check_end()
        self._holds.check_end()
        counts = self.trace.counts
        unlogged = counts["recipe turn refused"] - oracles.model.recipes.refused_rates
        counts["recipe turn refused by a read"] += max(0, unlogged)
        super()._check(oracles, workload, audience)


class WrongDateSimulation(RecipeSimulation):
    """The date of the first leader steps. The other voters outvote it, so limits hold in true time."""

    _wrong: SimulatedNode | None = None

    def _step_dates(self, seconds: float) -> None:
        if self._wrong is None:  # it begins with an error that nodes tolerate, since no other run checks that
            self._wrong, seconds = self.cluster.leader(), 4.0
        if (node := self._wrong) is None:
            return
        self.trace.say(node.name, "date is wrong", f"seconds={seconds:g}")
        self.trace.counts["recipe leader with a wrong date"] += node.leads and seconds != 0
        node.date_at_start = DATE + seconds
