"""One run that judges the promise for a slow cluster: it is only slow, and soon is as before.

A call succeeds if its timeout is five times the delay. A watch is no later, and a lease of that TTL stays.
"""

from dataclasses import replace
from functools import partial
from random import Random

from tests.simulator.audience import Client
from tests.simulator.cluster import Cluster
from tests.simulator.oracles import Oracles
from tests.simulator.service.patients import Caller, Fed, Follower, Holder, Patient
from tests.simulator.service.slowness import Brake, Slowness, SlowWire, draw_slowness
from tests.simulator.simulation import CALM_SECONDS, Simulation
from tests.simulator.tracing import Violation

SLOW_EVERY = 4  # of the seeds of the shape `service`, the multiples of this are such runs
DELAYS_IN_TIMEOUT = 5
LEAST_DELAYS = 12  # for which the slowness lasts
RECOVERY_SECONDS = 10.0
NORMAL_SECONDS = 1.0  # the timeout of all programs after the recovery
SEGMENT_BYTES = 1 << 20  # as the first one of a real node, so that few turns have to begin another
PROGRAMS = {"put": Caller, "get": Caller, "local get": Caller, "watch": Follower, "lease": Holder}


class SlowSimulation(Simulation):
    """The programs are connected before the slowness begins."""

    def _assemble(self, rng: Random) -> None:
        self._rng = rng
        # `slow_sync` tells the oracles that leases may end late. Only the brake makes a sync slow.
        self.swarm = replace(self.swarm, size=self._draw_size(), segment_bytes=SEGMENT_BYTES, slow_sync=1.0)
        oracles = Oracles(self.trace)
        self.cluster = Cluster(self.schedule, Random(rng.getrandbits(64)), self.swarm, self.trace, oracles)
        oracles.cluster, self.cluster.slow_sync = self.cluster, 0.0
        self._brake = Brake(self.cluster)
        self._fed: Fed = []
        self._programs: list[Patient] = []

    def _draw_size(self) -> int:
        return self._rng.choice([1, self.swarm.size, self.swarm.size])

    def _draw_slowness(self) -> Slowness:
        return draw_slowness(self._rng, list(self.cluster.nodes), self.cluster.leader().name)

    def _run(self) -> None:
        for node in self.cluster.nodes.values():
            self.cluster.start(node)
        self.schedule.run_until(2 * CALM_SECONDS)
        slowness = self._draw_slowness()
        for name in PROGRAMS:
            self._start(name, DELAYS_IN_TIMEOUT * slowness.seconds)
        self._judge(self._rng.uniform(1, 6), "before the slowness")

        self.trace.say("*", slowness.kind, str(slowness))
        self._brake.set(slowness)
        term = self.cluster.leader().core.term
        self._judge(max(self.seconds, LEAST_DELAYS * slowness.seconds), f"with {slowness}")
        self.trace.counts["terms in a slowness"] += max(n.core.term for n in self.cluster.living()) - term

        self.trace.say("*", "healed")
        self._brake.set(None)
        self._judge(RECOVERY_SECONDS, f"just after {slowness}")
        for program in self._programs:
            program.timeout_seconds = NORMAL_SECONDS
        # Longer than the former timeout, so that a call that still hangs is noticed.
        self._judge(DELAYS_IN_TIMEOUT * slowness.seconds, f"{RECOVERY_SECONDS:g} s after {slowness}")

    def _start(self, name: str, timeout_seconds: float) -> None:
        client = Client(self.cluster, self._rng, lambda: None, wire=partial(SlowWire, self._brake))
        program = PROGRAMS[name](name, self.schedule, client, timeout_seconds)
        self._programs.append(program)
        program.start(self._fed)

    def _judge(self, seconds: float, phase: str) -> None:
        self.schedule.run_until(self.schedule.now + seconds)
        if found := [each.complaints[0] for each in self._programs if each.complaints]:
            raise Violation(f"among {self.swarm.size} nodes, {phase}: {'; '.join(found)}")
