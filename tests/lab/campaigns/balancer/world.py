"""Three nodes, the balancer and the programs on hosts of the lab, and the faults.

Each fault gets new programs and a new balancer, so that it finds their connections at the node that fails.
"""

import shutil
import time
from pathlib import Path

from tests.lab.campaigns.balancer import judge
from tests.lab.campaigns.balancer.haproxy import IDLE_SECONDS, SETUPS, Balancer
from tests.lab.notes import of_kind, read_notes
from tests.lab.world import ASSENT, NODES, PYTHON, WITNESS, World

HOSTS = ("balancer", "clients")
FAULTS = [f"{role}-{harm}" for harm in ("killed", "frozen", "cut-off") for role in ("leader", "follower")]
FAULTS += ["balancer-restarted", "idle", "rolling-restart", "follower-removed"]
WATCHED_SECONDS = 14  # longer than a lock's TTL


def notes(process):
    return read_notes(process.log, process.name)


class Scenario(World):
    """Owns the processes of one cluster."""

    patience_seconds = 120

    def __init__(self, lab, directory, installed, rng, *, has_keys):
        super().__init__(lab, directory, has_keys=has_keys, flags=("--http", "0.0.0.0:7301", "--http-public"))
        self._rng = rng
        self._script = shutil.copy(Path(__file__).with_name("worker.mjs"), installed)
        self._programs = {}  # of the present fault, by client and setup

    def supervise(self):
        """Starts the programs again that have ended, as a supervisor would. The judge sees that."""
        for each in self._programs.values():
            if each.exit_code() not in (None, 0):
                each.restart()

    def heal(self):
        super().heal()
        for name in NODES:
            self.lab.switch.cut("clients", name)
        self._wait_for_nodes()

    def _wait_for_nodes(self):
        """Returns when each node follows one leader, and has what that leader had before."""

        def revisions():
            found = self.nodes.statuses().values()
            agree = found and all(found) and len({each["leader"] for each in found}) == 1
            return agree and self.nodes.leader() and [each["revision"] for each in found]

        self.pass_time(1)  # an older status would still show a node that has just ended
        newest = max(self.until(revisions, "three nodes with one leader"))
        self.until(lambda: min(revisions() or [0]) >= newest, "the nodes to catch up")

    def play(self, fault):
        """Returns a result for each program."""
        (directory := self.directory / fault).mkdir()
        self.heal()
        leader = self.leader()
        victim = leader if "leader" in fault else self._rng.choice(sorted(set(NODES) - {leader}))
        module = "tests.lab.campaigns.balancer.witness"
        witness = self.start(WITNESS, f"{fault}/witness", *PYTHON, module, directory, self.endpoints)
        balancer = self._begin(directory, victim)
        self.until(lambda: len(of_kind("waiting", notes(witness))) == len(self._programs), "all rivals")
        assert self.nodes.leader() == leader, "an election came before the fault: is the machine idle?"
        balancer.release(victim)
        began = self._strike(fault, victim, balancer, directory)
        self.pass_time(WATCHED_SECONDS)
        self._wait_for_service(began + judge.RANDOM_SECONDS + 1)
        ended = time.monotonic()
        programs = self._end(directory, witness)
        balancer.process.kill()
        history, results = of_kind("put", seen := notes(witness)), []
        for (client, setup), program in programs.items():
            rival = [each for each in of_kind("work", seen) if each["name"] == program.log.stem]
            results.append(judge.judge(client, setup, notes(program), rival, history, began, ended))
        return results

    def _begin(self, directory, victim):
        kinds = dict(enumerate([(client, setup) for client in judge.CLIENTS for setup in SETUPS], 8000))
        host, setups = self.lab.hosts["balancer"], {port: setup for port, (_, setup) in kinds.items()}
        balancer = Balancer(host, directory, setups, [each.address for each in self.hosts])
        balancer.start()
        balancer.gather(victim)
        for port, (client, setup) in kinds.items():
            worker = [*PYTHON, "tests.lab.campaigns.balancer.worker", client]
            name, words = f"{client}-{setup.name}", ["node", self._script] if client == "node" else worker
            words += [directory, f"tcp://{host.address}:{port}", name]
            program = self._programs[client, setup] = self.start(
                "clients", f"{directory.name}/{name}", *words
            )
            # One after the other, because twelve starts at once could cause an election.
            self.until(lambda program=program: of_kind("work", notes(program)), f"the lock of {name}")
        self._wait_for_service(time.monotonic() + self.patience_seconds)
        return balancer

    def _wait_for_service(self, deadline):
        """Returns when each program has had a new put and a new event, or at the deadline."""
        since = time.monotonic() - 1

        def is_served(program):
            new = [each for each in notes(program) if each["at"] > since]
            return of_kind("event", new) and any(each.get("outcome") == "ok" for each in new)

        self.until(
            lambda: time.monotonic() > deadline or all(map(is_served, self._programs.values())), "service"
        )

    def _strike(self, fault, victim, balancer, directory):
        """Returns the time from which the programs' delays count."""
        node = self.nodes.by_name[victim]
        if fault == "idle":
            (directory / "idle").touch()
            self.pass_time(IDLE_SECONDS + 2)
            (directory / "idle").unlink()
        began = time.monotonic()
        if "killed" in fault:
            node.kill()
        elif "frozen" in fault:
            node.pause()
        elif "cut-off" in fault:
            self.cut_from_nodes(victim)
        elif "removed" in fault:
            self.output_of(WITNESS, *ASSENT, "member", "remove", victim, "--endpoints", self.endpoints)
        elif fault == "balancer-restarted":
            balancer.process.kill()
            balancer.start()
        elif fault == "rolling-restart":
            for each in self.nodes.by_name.values():
                assert self.terminate(each) == 0, each.log_tail()
                each.start()
                self._wait_for_nodes()
        return began

    def _end(self, directory, witness):
        """Lets the programs finish their writes, and the rivals get the locks. Returns the programs."""
        programs, self._programs = self._programs, {}
        (directory / "stop").touch()
        for each in programs.values():
            each.process.wait(self.patience_seconds)
        (directory / "ended").touch()
        self.until(lambda: of_kind("end", notes(witness)), "the whole history")
        self.until(lambda: len(of_kind("work", notes(witness))) == len(programs), "the rivals' turns")
        witness.kill()
        return programs
