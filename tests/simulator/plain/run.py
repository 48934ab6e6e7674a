"""Runs with clients that speak JSON: under all faults of the nemesis, or beside a node that ails."""

from collections import Counter
from dataclasses import replace
from random import Random

from tests.simulator.audience import Audience
from tests.simulator.model import StoreModel
from tests.simulator.oracles import Oracles
from tests.simulator.plain.followers import GUEST_KEY, QUIET, Administrator, Follower
from tests.simulator.plain.wait_oracle import WaitOracle
from tests.simulator.plain.writer import Writer
from tests.simulator.service.run import ServiceSimulation
from tests.simulator.simulation import CALM_SECONDS, FINISH_TIMEOUTS, Simulation
from tests.simulator.tracing import Violation
from tests.simulator.workload import Workload

WRITERS = "j1", "j2"


def add_json_clients(workload: Workload, rng: Random, widest_prefix: str) -> None:
    """They start and end with the workload."""
    cluster = workload.cluster
    one, some = (rng.choice(cluster.swarm.key_names).decode() for _ in range(2))
    followed = {
        "key follower": ({"key": one}, b""),
        "prefix follower": ({"prefix": widest_prefix}, b""),
        "guest": ({"prefix": some}, GUEST_KEY),
        "quiet guest": (QUIET, GUEST_KEY),
    }
    for name in WRITERS:
        workload.clients.append(Writer(workload, name, Random(rng.getrandbits(64))))
    for name, arguments in followed.items():
        workload.clients.append(Follower(workload, name, Random(rng.getrandbits(64)), *arguments))
    cluster.schedule.after(0.0, Administrator(workload, Random(rng.getrandbits(64))).act)
    cluster.schedule.after(0.0, WaitOracle(cluster, workload.oracles.model).look)


def check_applied_once(model: StoreModel) -> None:
    """No two writes have the same value."""
    puts = Counter((key, record[1].decode()) for _, key, record in model.changes if record is not None)
    for (key, value), count in puts.items():
        if count > 1 and value.startswith(WRITERS):
            raise Violation(f"the put of {value} to {key!r} was applied {count} times")


class JsonSimulation(Simulation):
    """A usual run, in which JSON clients and binary ones share their keys."""

    def _assemble(self, rng: Random) -> None:
        super()._assemble(rng)
        add_json_clients(self.workload, rng, widest_prefix="")  # so it sees the ends of leases, too

    def _check(self, oracles: Oracles, workload: Workload, audience: Audience) -> None:
        check_applied_once(oracles.model)
        super()._check(oracles, workload, audience)


class JsonService(ServiceSimulation):
    """The JSON clients cause little traffic, because a thin link is measured by that of the others."""

    def _assemble(self, rng: Random) -> None:
        self.swarm = replace(self.swarm, has_users=True, trees=True, keys=6, think_seconds=0.4, hedge=0.2)
        super()._assemble(rng)
        own = Random(rng.getstate()[1][0])  # leaves the seed its ailment
        self.workload = Workload(self.cluster, self.oracles, own)
        add_json_clients(self.workload, own, widest_prefix="/k")
        self.schedule.after(CALM_SECONDS, self.workload.start)

    def _dismiss_clients(self) -> None:
        super()._dismiss_clients()
        self.workload.is_closing = True

    def _run(self) -> None:
        super()._run()
        self._wait(FINISH_TIMEOUTS, self.workload.is_idle, "some requests in JSON are not answered")
        check_applied_once(self.oracles.model)
        self.workload.history.check(self.oracles.model)
        self.trace.counts["undecided histories"] += self.workload.history.undecided
