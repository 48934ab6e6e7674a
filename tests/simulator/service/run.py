"""One run that judges service and diagnosis: one node ails for a while, and is healed.

The clients are the library's engine, and the diagnosis comes from the checks of `assent doctor`.
"""

from collections.abc import Iterable
from functools import partial
from random import Random

from kvstore.client.engine.watching.manager import Watch
from kvstore.client.ops import kv
from kvstore.client.ops.call import Call
from kvstore.health.doctor_checks import check
from kvstore.health.doctor_results import AskedNode, CheckResult, SeenCluster
from tests.harness import ailments
from tests.harness.ailments import PAUSE_SECONDS, SPAN_SECONDS, Habits
from tests.simulator.audience import Client
from tests.simulator.cluster import DATE, Cluster
from tests.simulator.oracles import Oracles
from tests.simulator.service.sickness import KernelWire, Sickness
from tests.simulator.simulation import CALM_SECONDS, Simulation
from tests.simulator.tracing import Violation

FED_BYTES = 4000
ALARM_SECONDS = 50.0  # some ailments last this much longer, so that alarms come
FORGET_SECONDS = 140.0  # until `doctor` has forgotten slow syncs and round trips
DOCTOR_SECONDS = 2.5  # for each question, as with the command's default


class Customer:
    """A client with habits. Owned by a run."""

    def __init__(self, run: ServiceSimulation, habits: Habits) -> None:
        self.habits = habits
        self.is_done = False
        self.attempts: list[ailments.Attempt] = []
        self._schedule, self._fed = run.schedule, run.fed
        self._client = run.client(habits.nodes)
        self._client.core.links.reads_near = habits.reads == "near"
        if habits.work == "watch":
            self._watch = Watch(b"/fed", b"", 1, progress=False, previous=False, puts=True, deletes=True)
            self._client.watches.start(self._watch, self._schedule.now)
        self._work()

    def _work(self) -> None:
        work, now = self.habits.work, self._schedule.now
        if work == "watch":
            while self._client.watches.take(self._watch, now):
                pass
            self._note(ailments.has_kept_up(self._watch.revision, self._fed, now))
        else:
            if work.endswith("get"):
                call = kv.get_call("/small", "linearizable" if work == "get" else "local")
            else:
                call = kv.put_call(*(("/fed", bytes(FED_BYTES)) if work == "feed" else ("/small", "")), False)
            call.deadline, call.callback = now + self.habits.deadline_seconds, self._on_end
            self._client.core.submit(call, now)
        self._client.turn()

    def _on_end(self, call: Call) -> None:
        if self.habits.work == "feed" and call.error is None:
            self._fed.append((self._schedule.now, call.value.revision))
        self._note(call.error is None)

    def _note(self, is_served: bool) -> None:
        self.attempts.append((self._schedule.now, is_served))
        if not self.is_done:
            self._schedule.after(PAUSE_SECONDS, self._work)


class ServiceSimulation(Simulation):
    """The ailment lasts for `seconds`, and at least until `doctor` must know of it."""

    def _assemble(self, rng: Random) -> None:
        self._rng = rng
        oracles = self.oracles = Oracles(self.trace)
        self.cluster = Cluster(self.schedule, Random(rng.getrandbits(64)), self.swarm, self.trace, oracles)
        oracles.cluster = self.cluster
        self.fed: list[tuple[float, int]] = []
        self._sickness = Sickness(self.cluster, FED_BYTES / PAUSE_SECONDS)
        self._customers: list[Customer] = []
        self._phase = ""
        self._leaders: set[str] = set()  # in the last span

    def client(self, nodes: Iterable[str]) -> Client:
        return Client(self.cluster, self._rng, lambda: None, nodes, partial(KernelWire, self._sickness))

    def _run(self) -> None:
        rng, schedule, names = self._rng, self.schedule, list(self.cluster.nodes)
        for node in self.cluster.nodes.values():
            self.cluster.start(node)
        schedule.run_until(2 * CALM_SECONDS)
        self._customers = [Customer(self, habits) for habits in ailments.draw_habits(rng, names)]
        schedule.run_until(schedule.now + rng.uniform(1, 3))
        ailment = ailments.draw_ailment(rng, names, leader := self.cluster.leader().name)
        self._phase = f"with {ailment}, begun under {leader}"
        self.trace.say(ailment.node, f"ailment {ailment.kind}", str(ailment))
        self._sickness.begin(ailment)
        until = schedule.now + max(self.seconds, ailments.LAG_SECONDS) + rng.choice([0, 0, ALARM_SECONDS])
        unserved = self._unserved(ailment.grace_seconds)
        while schedule.now < until and not unserved:
            unserved = self._unserved()
        self._refuse([*unserved, *ailments.misdiagnosed(self._doctor(), ailment, self._leaders)])

        self._phase = f"after {ailment}"
        self.trace.say(ailment.node, "healed")
        self._sickness.heal()
        until = schedule.now + FORGET_SECONDS
        self._refuse(self._unserved(ailments.RECOVERY_SECONDS))
        self._dismiss_clients()
        while any(ailments.misdiagnosed(results := self._doctor(), None)):
            due = [each for each in results if each.check not in ailments.RECENT or schedule.now > until]
            self._refuse(ailments.misdiagnosed(due, None))
            schedule.run_until(schedule.now + SPAN_SECONDS)

    def _dismiss_clients(self) -> None:
        """An idle cluster is cheaper to simulate."""
        for each in self._customers:
            each.is_done = True

    def _unserved(self, grace_seconds: float = 0.0) -> list[str]:
        """Lets the grace and one span pass, and judges the span."""
        self.schedule.run_until(self.schedule.now + grace_seconds)
        leaders = self._leaders = set()
        for _ in range(100):
            leaders |= {node.name for node in self.cluster.nodes.values() if node.leads}
            self.schedule.run_until(self.schedule.now + SPAN_SECONDS / 100)
        if self._sickness.ailment and self._sickness.ailment.slows_all(leaders):
            self.trace.counts["spans under a slow leader"] += 1
            return []
        self.trace.counts["spans of service"] += 1
        clients = [(each.habits, each.attempts) for each in self._customers]
        return list(ailments.unserved(clients, self._sickness.ailment, self.schedule.now))

    def _refuse(self, complaints: Iterable[str]) -> None:
        if found := "; ".join(complaints):
            raise Violation(f"at {self.schedule.now:.0f} s, {self._phase}: {found}")

    def _doctor(self) -> list[CheckResult]:
        client, nodes = self.client(self.cluster.nodes), []

        def ask(call: Call, endpoint: str = "") -> Call:
            call.deadline, call.callback = self.schedule.now + DOCTOR_SECONDS, lambda _: None
            if endpoint:
                client.core.links.pin_call(call, endpoint)
            client.core.submit(call, self.schedule.now)
            client.turn()
            self.schedule.run_until(call.deadline + 1, lambda: call.done)
            return call

        for name in self.cluster.nodes:
            status = ask(kv.status_call(), endpoint := self.cluster.client_endpoint(name))
            metrics = None if status.error else ask(kv.metrics_call(), endpoint).value
            nodes.append(AskedNode(endpoint, name, status.value, metrics or {}, status.error))
        error = ask(kv.get_call("/", "linearizable")).error
        client.close()
        results = list(check(SeenCluster(nodes, error, has_keys=False, now_seconds=DATE + self.schedule.now)))
        for each in results:
            self.trace.say("doctor", f"doctor {each.result}", f"{each.check}: {each.found}")
        return results
