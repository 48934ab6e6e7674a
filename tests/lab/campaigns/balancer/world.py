"""Three nodes, the balancer and the programs on hosts of the lab, and the faults.

Each fault gets new programs and a new balancer, so that it finds their connections at the node that fails.
"""

import json
import shutil
import sys
import time
from pathlib import Path

from tests.harness.waiting import wait_for
from tests.lab.campaigns.balancer import judge
from tests.lab.campaigns.balancer.haproxy import IDLE_SECONDS, SETUPS, Balancer
from tests.lab.campaigns.zeromq.judge import of_kind
from tests.lab.files import write_whole
from tests.lab.processes import Nodes, Supervised
from tests.lab.run import NODES, WITNESS
from tests.promises.release.packages import run

HOSTS = (*NODES, "balancer", "clients", WITNESS)
FAULTS = [f"{role}-{harm}" for harm in ("killed", "frozen", "cut-off") for role in ("leader", "follower")]
FAULTS += ["balancer-restarted", "idle", "rolling-restart", "follower-removed"]
WATCHED_SECONDS = 14  # longer than a lock's TTL
PATIENCE_SECONDS = 120
PYTHON = (sys.executable, "-m")


def notes(process):
    lines = process.log.read_text().split("\n")[:-1]
    return [{"host": process.name, **json.loads(line)} for line in lines if line.startswith('{"kind"')]


class World:
    """Owns the processes of one cluster."""

    def __init__(self, lab, directory, installed, rng, *, has_keys):
        self._lab, self._directory, self._rng = lab, directory, rng
        self._script = shutil.copy(Path(__file__).with_name("worker.mjs"), installed)
        self._hosts, status = [lab.hosts[name] for name in NODES], directory / "status.json"
        self._keys = directory / "root.key" if has_keys else ""
        keys = directory / "cluster.key" if has_keys else None
        flags = "--http", "0.0.0.0:7301", "--http-public"
        self.nodes = Nodes(self._hosts, directory, status, has_names=False, keys=keys, flags=flags)
        self._endpoints = ",".join(self.nodes.endpoints.values())
        if has_keys:
            run(*PYTHON, "assentd", "keys", "new", "--endpoints", self._endpoints, cwd=directory)
        write_whole(
            plan := directory / "plan.json", {"endpoints": self.nodes.endpoints, "answer": str(status)}
        )
        self._start(WITNESS, directory / "status.log", *PYTHON, "tests.lab.witness", "status", plan)
        self._programs = {}  # of the present fault, by client and setup

    def _start(self, host, log, *words):
        words = ["env", f"ASSENT_KEYS={self._keys}", *words]
        process = Supervised(self._lab.hosts[host], list(map(str, words)), log)
        process.start()
        return process

    def _until(self, condition, what):
        """Meanwhile starts the programs again that have ended, as a supervisor would. The judge sees that."""

        def look():
            for each in self._programs.values():
                if each.exit_code() not in (None, 0):
                    each.kill()
                    each.start()
            time.sleep(0.2)
            return condition()

        return wait_for(look, what, seconds=PATIENCE_SECONDS)

    def _pass(self, seconds):
        until = time.monotonic() + seconds
        self._until(lambda: time.monotonic() >= until, "time to pass")

    def _heal(self):
        self._lab.switch.heal()
        for name, node in self.nodes.by_name.items():
            self._lab.switch.cut("clients", name)
            node.resume()
            node.start()
        self._wait_for_nodes()

    def _wait_for_nodes(self):
        """Returns when each node follows one leader, and has what that leader had before."""

        def revisions():
            found = self.nodes.statuses().values()
            agree = found and all(found) and len({each["leader"] for each in found}) == 1
            return agree and self.nodes.leader() and [each["revision"] for each in found]

        self._pass(1)  # an older status would still show a node that has just ended
        newest = max(self._until(revisions, "three nodes with one leader"))
        self._until(lambda: min(revisions() or [0]) >= newest, "the nodes to catch up")

    def play(self, fault):
        """Returns a result for each program."""
        (directory := self._directory / fault).mkdir()
        self._heal()
        leader = self._until(self.nodes.leader, "a leader")
        victim = leader if "leader" in fault else self._rng.choice(sorted(set(NODES) - {leader}))
        module = "tests.lab.campaigns.balancer.witness"
        witness = self._start(WITNESS, directory / "witness.log", *PYTHON, module, directory, self._endpoints)
        balancer = self._begin(directory, victim)
        self._until(lambda: len(of_kind("waiting", notes(witness))) == len(self._programs), "all rivals")
        assert self.nodes.leader() == leader, "an election came before the fault: is the machine idle?"
        balancer.release(victim)
        began = self._strike(fault, victim, balancer, directory)
        self._pass(WATCHED_SECONDS)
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
        host, setups = self._lab.hosts["balancer"], {port: setup for port, (_, setup) in kinds.items()}
        balancer = Balancer(host, directory, setups, [each.address for each in self._hosts])
        balancer.start()
        balancer.gather(victim)
        for port, (client, setup) in kinds.items():
            worker = [*PYTHON, "tests.lab.campaigns.balancer.worker", client]
            name, words = f"{client}-{setup.name}", ["node", self._script] if client == "node" else worker
            words += [directory, f"tcp://{host.address}:{port}", name]
            program = self._programs[client, setup] = self._start(
                "clients", directory / f"{name}.log", *words
            )
            # One after the other, because twelve starts at once could cause an election.
            self._until(lambda program=program: of_kind("work", notes(program)), f"the lock of {name}")
        self._wait_for_service(time.monotonic() + PATIENCE_SECONDS)
        return balancer

    def _wait_for_service(self, deadline):
        """Returns when each program has had a new put and a new event, or at the deadline."""
        since = time.monotonic() - 1

        def is_served(program):
            new = [each for each in notes(program) if each["at"] > since]
            return of_kind("event", new) and any(each.get("outcome") == "ok" for each in new)

        self._until(
            lambda: time.monotonic() > deadline or all(map(is_served, self._programs.values())), "service"
        )

    def _strike(self, fault, victim, balancer, directory):
        """Returns the time from which the programs' delays count."""
        node = self.nodes.by_name[victim]
        if fault == "idle":
            (directory / "idle").touch()
            self._pass(IDLE_SECONDS + 2)
            (directory / "idle").unlink()
        began = time.monotonic()
        if "killed" in fault:
            node.kill()
        elif "frozen" in fault:
            node.pause()
        elif "cut-off" in fault:
            for other in set(NODES) - {victim}:
                self._lab.switch.cut(victim, other)
                self._lab.switch.cut(other, victim)
        elif "removed" in fault:
            words = "assentd", "member", "remove", victim, "--endpoints", self._endpoints
            removal = self._start(WITNESS, directory / "removal.log", *PYTHON, *words)
            assert removal.process.wait(PATIENCE_SECONDS) == 0, removal.log_tail()
        elif fault == "balancer-restarted":
            balancer.process.kill()
            balancer.start()
        elif fault == "rolling-restart":
            for each in self.nodes.by_name.values():
                each.process.terminate()
                assert each.process.wait(PATIENCE_SECONDS) == 0, each.log_tail()
                each.kill()
                each.start()
                self._wait_for_nodes()
        return began

    def _end(self, directory, witness):
        """Lets the programs finish their writes, and the rivals get the locks. Returns the programs."""
        programs, self._programs = self._programs, {}
        (directory / "stop").touch()
        for each in programs.values():
            each.process.wait(PATIENCE_SECONDS)
        (directory / "ended").touch()
        self._until(lambda: of_kind("end", notes(witness)), "the whole history")
        self._until(lambda: len(of_kind("work", notes(witness))) == len(programs), "the rivals' turns")
        witness.kill()
        return programs
