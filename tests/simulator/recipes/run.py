"""Runs in which programs share a counter, rate limits, a queue, a semaphore and keys with a TTL."""

from random import Random

from kvstore import protocol
from kvstore.base.codes import READS, TREE, WRITES
from kvstore.protocol.users import Right
from tests.harness.bodies import set_quota_body
from tests.simulator.audience import Audience
from tests.simulator.cluster import DATE, SimulatedNode
from tests.simulator.locks.run import LOOK_SECONDS, SERVED_SECONDS, Restoring
from tests.simulator.oracles import Oracles
from tests.simulator.plain.followers import Administrator
from tests.simulator.recipes.deployments import Deployment
from tests.simulator.recipes.in_json import JsonWorker
from tests.simulator.recipes.judges import QUEUE, ROOT, CounterJudge, HoldJudge, RateJudge
from tests.simulator.recipes.node_oracle import NodeOracle
from tests.simulator.recipes.programs import Adder, Contender, Expiring, Limited, Producer, Sender, Worker
from tests.simulator.recipes.simulated_threads import simulated_threads
from tests.simulator.seeded.eras import Era
from tests.simulator.simulation import CALM_SECONDS, Simulation
from tests.simulator.tracing import Violation
from tests.simulator.workload import Workload
from tests.unit.kvstore.state_machine.plain_quotas import is_in_tree

PROCESSES = (
    (Adder, Limited, Producer, Worker, Deployment, Contender, Contender),
    (Adder, Limited, Producer, Expiring, Worker, Deployment, Contender, Contender),
)
QUEUE_ALONE = ((Producer, Worker, Deployment), (Producer, Deployment))  # such a run costs far less
STEP_SECONDS = 1.5  # the mean time between two steps of dates
ERRORS_SECONDS = 0.0, 0.3, -0.3, 4.0, 4.0, -4.0, 3600.0, -3600.0  # nodes tolerate 5 s
QUOTA_SECONDS = 0.8  # the mean time between two changes of the quotas


class Programs:
    """Those of one cluster, with their judges, and an operator who sets quotas that are about full."""

    def __init__(self, workload: Workload, rng: Random, *, trusts_dates: bool, has_all: bool = False) -> None:
        cluster, model = self._cluster, self._model = workload.cluster, workload.oracles.model
        self._counter, self._holds = CounterJudge(model), HoldJudge(cluster, model)
        self._rates = RateJudge(cluster, model, trusts_dates=trusts_dates)
        self.clients = [JsonWorker(workload, self._holds, Random(rng.getrandbits(64)))]
        for kinds in PROCESSES if has_all else rng.choice([PROCESSES, QUEUE_ALONE]):
            process = Sender(workload, Random(rng.getrandbits(64)))
            for kind in kinds:
                judge = {Adder: self._counter, Limited: self._rates}.get(kind, self._holds)
                self.clients.append(kind(workload, process, judge, Random(rng.getrandbits(64))))
        workload.clients += self.clients
        self._rng, self._is_healed = Random(rng.getrandbits(64)), False
        cluster.schedule.after(CALM_SECONDS, self._change_quotas)

    def _change_quotas(self) -> None:
        cluster, model, rng = self._cluster, self._model, self._rng
        bodies = [set_quota_body(0, 0, 0, path, 0, 0) for path in model.quotas]
        if not (bodies or self._is_healed) and model.version >= 6 and rng.random() < 0.6:
            path = rng.choice([ROOT, QUEUE])
            sizes = [len(key) + len(each[1]) for key, each in model.records.items() if is_in_tree(key, path)]
            bounds = rng.choice([(sum(sizes) + 1, 0), (0, len(sizes) + 1), (1, 1)])
            bodies = [set_quota_body(0, 0, 0, path, *bounds)]
        if bodies and (leader := cluster.leader()):
            link = cluster.network.memory.connect_client(cluster.client_endpoint(leader.name))
            link.send(protocol.encode_request(protocol.WRITE, 1, 1000, bodies))
            cluster.schedule.after(1.0, link.close)
        cluster.schedule.after(rng.expovariate(1 / QUOTA_SECONDS), self._change_quotas)

    def see_all_served(self, *, has_all_members: bool = True) -> None:
        """Called when the healed cluster has a leader."""
        self._is_healed, schedule = True, self._cluster.schedule
        before, deadline = {each: each.served for each in self.clients}, schedule.now + SERVED_SECONDS
        # A member that has been silent from the start keeps the cluster at its first version.
        may_have_recipes = self._model.version >= 7 or has_all_members
        while may_have_recipes and (unserved := [each for each in before if each.served == before[each]]):
            if schedule.now > deadline:
                names = [type(each).__name__ for each in unserved]
                raise Violation(f"{SERVED_SECONDS:.0f} s after healing, {names} are not served")
            self._holds.look_for_stalls()
            schedule.run_until(schedule.now + LOOK_SECONDS)

    def check_end(self) -> None:
        self._counter.check_end()
        self._rates.check_end()
        self._holds.check_end()


class RecipeSimulation(Simulation):
    """A usual run with these programs. If it has steps of single dates, all dates step together, too."""

    def _assemble(self, rng: Random) -> None:
        super()._assemble(rng)
        trusts_dates = not self.swarm.date_jumps
        self._programs, self._is_healed = Programs(self.workload, rng, trusts_dates=trusts_dates), False
        self._own_rng = Random(rng.getrandbits(64))
        if self.swarm.has_users:
            right = Right(READS | WRITES, TREE, ROOT, b"")
            self.schedule.after(0.0, Administrator(self.workload, Random(rng.getrandbits(64)), right).act)
        self.schedule.after(0.0, NodeOracle(self.cluster, trusts_dates=trusts_dates).look)
        self.schedule.after(CALM_SECONDS, self._keep_stepping)

    def _run(self) -> None:
        with simulated_threads(self.schedule):
            super()._run()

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
        self._programs.see_all_served(has_all_members=len(spared) == len(self.cluster.nodes))
        super()._finish(spared)

    def _check(self, oracles: Oracles, workload: Workload, audience: Audience) -> None:
        self._programs.check_end()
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


class SeededRecipeSimulation(Restoring):
    """A restored cluster goes on with the jobs, claims, counter, limits and quotas of its archive.

    Its nodes may have begun with a wrong date.
    """

    def _assemble(self, rng: Random) -> None:
        super()._assemble(rng)
        self.schedule.after(0.0, NodeOracle(self.cluster, trusts_dates=False).look)

    def _run(self) -> None:
        with simulated_threads(self.schedule):
            super()._run()
        for programs in self._groups.values():
            programs.check_end()

    def _new_group(self, era: Era) -> Programs:
        is_restored = era.restored_from in self._groups
        self.trace.counts["recipe restored"] += is_restored
        return Programs(era.workload, self._own_rng, trusts_dates=False, has_all=is_restored)
