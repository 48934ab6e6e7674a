"""Runs in which three kinds of contenders share locks: under the drawn faults, or on nodes with seeds."""

from random import Random
from typing import Any

from kvstore import protocol
from tests.simulator.cluster import SimulatedNode
from tests.simulator.locks.in_json import Guest, JsonContender
from tests.simulator.locks.judge import Judge
from tests.simulator.locks.programs import NAMES, Process, Program
from tests.simulator.locks.turn_oracle import TurnOracle
from tests.simulator.plain.followers import Administrator
from tests.simulator.seeded.eras import Era
from tests.simulator.seeded.run import TIMES_LONGER, SeededSimulation
from tests.simulator.simulation import Simulation
from tests.simulator.tracing import Violation
from tests.simulator.workload import Workload
from tests.unit.kvstore.state_machine.plain_locks import key_in

THREADS = ("watches", 2), ("WAIT", 3), ("WAIT", 1)  # of each process
MEDDLING_SECONDS = 3.0  # the mean time between two acts
LOOK_SECONDS = 0.25
SERVED_SECONDS = 90.0  # until each contender has had a turn. Leases of the dead, and their grace, come first


class Contest:
    """The contenders of one cluster, and an operator who meddles with their keys."""

    def __init__(self, workload: Workload, rng: Random) -> None:
        self._workload, self._cluster, self._rng = workload, workload.cluster, rng
        judge = self.judge = Judge(workload.cluster, workload.oracles.model)
        self.clients = [JsonContender(workload, judge, name, self._own_rng()) for name in ("j1", "j2")]
        for way, count in THREADS:
            process = Process(workload, self._own_rng())
            self.clients += [Program(workload, judge, process, way, self._own_rng()) for _ in range(count)]
        workload.clients += self.clients
        self._is_healed = False
        self._cluster.schedule.after(rng.expovariate(1 / MEDDLING_SECONDS), self._meddle)

    def _own_rng(self) -> Random:
        return Random(self._rng.getrandbits(64))

    def _meddle(self) -> None:
        if self._is_healed:
            return
        rng, attempts = self._rng, self.judge.waiting + self.judge.holders
        if attempts and (leader := self._cluster.leader()):
            attempt = rng.choice(attempts)
            key = key_in(attempt.name, attempt.folder, attempt.lease)
            acts = {
                "key deleted": protocol.delete_body(0, 0, 0, key, b""),
                "key overwritten": protocol.put_body(0, 0, 0, key, b""),
                "keys wiped": protocol.delete_body(0, 0, 0, b"/m/", b"/m0"),
                "given a foreign key": protocol.put_body(0, 0, 0, NAMES[0] + b"/setting", b""),
            }
            act = rng.choice(list(acts))
            self._cluster.trace.say("*", f"lock {act}", repr(key))
            link = self._cluster.network.memory.connect_client(self._cluster.client_endpoint(leader.name))
            link.send(protocol.encode_request(protocol.WRITE, 1, 1000, [acts[act]]))
            self._cluster.schedule.after(1.0, link.close)
        self._cluster.schedule.after(rng.expovariate(1 / MEDDLING_SECONDS), self._meddle)

    def see_all_served(self) -> None:
        """Called when the healed cluster has a leader."""
        self._is_healed = True
        schedule, before = self._cluster.schedule, {each: each.turns for each in self.clients}
        deadline = schedule.now + SERVED_SECONDS
        while unserved := [each.way for each, turns in before.items() if each.turns == turns]:
            if schedule.now > deadline:
                raise Violation(f"{SERVED_SECONDS:.0f} s after healing, {unserved} have had no turn")
            self.judge.look_for_stalls()
            schedule.run_until(schedule.now + LOOK_SECONDS)


class LockSimulation(Simulation):
    """A usual run with contenders, and with a guest whose right comes and goes."""

    def _assemble(self, rng: Random) -> None:
        super()._assemble(rng)
        self._contest = Contest(self.workload, Random(rng.getrandbits(64)))
        self.workload.clients.append(Guest(self.workload, self._contest.judge, Random(rng.getrandbits(64))))
        self.schedule.after(0.0, Administrator(self.workload, Random(rng.getrandbits(64))).act)
        self.schedule.after(0.0, TurnOracle(self.cluster).look)

    def _finish(self, spared: list[SimulatedNode]) -> None:
        self._contest.see_all_served()
        super()._finish(spared)


class Restoring(SeededSimulation):
    """Each cluster gets a group of clients. All volumes are lost once, so many runs have a restore."""

    def _assemble(self, rng: Random) -> None:
        super()._assemble(rng)
        self._groups: dict[Era, Any] = {}
        self._own_rng = Random(rng.getrandbits(64))
        self.schedule.after(0.0, self._add_groups)

    def _new_group(self, era: Era) -> Any:
        """Returns what has `clients` and see_all_served()."""
        raise NotImplementedError("a subclass has either locks or recipes")

    def _add_groups(self) -> None:
        for era in self.cluster.led_eras():
            if era not in self._groups:
                self._begin_group(era)
        self.schedule.after(LOOK_SECONDS, self._add_groups)

    def _lose_all(self) -> None:
        self.nemesis._disaster()
        for node in self.cluster.nodes.values():
            node.shelf.clear()

    def _begin_group(self, era: Era) -> None:
        if not self._groups:
            self.nemesis._later(self._own_rng.uniform(0.2, 0.7) * TIMES_LONGER * self.seconds, self._lose_all)
        self._groups[era] = self._new_group(era)
        for client in self._groups[era].clients:
            client.begin()

    def _finish(self, spared: list[SimulatedNode]) -> None:
        era = self.cluster.leader().era
        if era not in self._groups:
            self._begin_group(era)
        self._groups[era].see_all_served()
        super()._finish(spared)


class SeededLockSimulation(Restoring):
    def _assemble(self, rng: Random) -> None:
        super()._assemble(rng)
        self.schedule.after(0.0, TurnOracle(self.cluster).look)

    def _new_group(self, era: Era) -> Contest:
        contest = Contest(era.workload, self._own_rng)
        if era.restored_from in self._groups:  # tokens rise through a restore, too
            self.trace.counts["lock restored"] += 1
            contest.judge.tokens |= self._groups[era.restored_from].judge.tokens
        return contest
