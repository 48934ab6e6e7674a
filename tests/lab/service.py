"""`python -m tests.lab.service --minutes 5 --seed 7`: judges service and diagnosis on real nodes.

Each seed has a new cluster, in which one node ails for a while and is healed. The logs of a failure stay.
"""

import argparse
import json
import shutil
import sys
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from random import Random, SystemRandom

from kvstore.health.doctor_results import CheckResult
from tests.harness import ailments
from tests.harness.ailments import Ailment, Habits
from tests.harness.waiting import wait_for
from tests.lab.customers import FED_BYTES
from tests.lab.faces import TIMEOUT_SECONDS
from tests.lab.files import read_whole, write_whole
from tests.lab.hosts import Lab
from tests.lab.processes import CLIENT_PORT, ETCD_PORT, PEER_PORT, WATCH_PORT, Nodes, Supervised
from tests.lab.run import NODES, WITNESS
from tests.lab.switch import Settings

CLIENT = "c1"  # the host of the clients, their proxy and `doctor`
PORTS = {"peer": PEER_PORT, "client": CLIENT_PORT, "watch": WATCH_PORT}
SLACK_SECONDS = 15.0  # more than in the simulator: TCP backs off, and the machine has other work


class Trial:
    """Owns the processes of one seed."""

    def __init__(self, lab: Lab, directory: Path, seed: int) -> None:
        self._lab, self._directory, self._rng = lab, directory, Random(seed)
        hosts, status = [lab.hosts[name] for name in NODES], directory / "status.json"
        self._nodes = Nodes(hosts, directory, status, has_names=False, program="tests.lab.ailing_node")
        self._running = list(self._nodes.by_name.values())
        for node in self._running:
            node.start()
        self._start(WITNESS, "witness", "tests.lab.witness", "status", self._plan("status", directory=""))
        self._leaders: dict[str | None, float] = {}  # when each was last seen to lead
        self.title = ""

    def _plan(self, name: str, **fields: object) -> str:
        path, answer = self._directory / f"{name}.plan", self._directory / f"{name}.json"
        write_whole(path, {"endpoints": self._nodes.endpoints, "answer": str(answer), **fields})
        return str(path)

    def _start(self, host: str, name: str, *words: str) -> Supervised:
        log = self._directory / f"{name}.log"
        process = Supervised(self._lab.hosts[host], [sys.executable, "-m", *words], log)
        process.start()
        return process

    def play(self) -> Iterator[str]:
        """Yields complaints."""
        wait_for(lambda: self._nodes.agreed_revision(0.0) is not None, "a cluster")
        self._start_clients()
        leader = wait_for(self._nodes.leader, "a leader")
        ailment = ailments.draw_ailment(self._rng, NODES, leader)
        self.title = f"{ailment}, begun under {leader}"
        self._begin(ailment)
        yield from self._judge(ailment, ailment.grace_seconds)
        self._lab.switch.heal()
        self._nodes.by_name[ailment.node].resume()
        self._slow_disk(ailment.node, 0.0)
        yield from (f"after the healing, {each}" for each in self._judge(None, ailments.RECOVERY_SECONDS))
        for each in self._running:
            if each.exit_code() is not None:
                yield f"{each.log.stem} ended by itself:\n{each.log_tail()}"
        yield from self._nodes.complaints()

    def _start_clients(self) -> None:
        rng, proxy = self._rng, f"{self._lab.hosts[CLIENT].address}:{ETCD_PORT}"
        habits = [*ailments.draw_habits(rng, NODES), Habits("etcd put", [], TIMEOUT_SECONDS)]
        plan = self._plan("served", proxy=proxy, clients=[(each, rng.random() < 0.5) for each in habits])
        flags = "--insecure", f"--listen={proxy}", f"--endpoints={self._nodes.endpoints[rng.choice(NODES)]}"
        self._running += [
            self._start(CLIENT, "proxy", "kvstore.cli", "etcd", *flags),
            self._start(CLIENT, "clients", "tests.lab.customers", plan),
        ]
        wait_for(lambda: self._clients() and not self._unserved(None), "service before the fault")

    def _begin(self, ailment: Ailment) -> None:
        node = ailment.node
        if ailment.kind == "hang":
            self._nodes.by_name[node].pause()
        elif ailment.kind == "slow disk":
            self._slow_disk(node, ailment.sync_seconds)
        else:
            settings = {
                "one direction": Settings(loss=1.0),
                "one port": Settings(closed_port=PORTS[ailment.port]),
                "large packets": Settings(largest_bytes=ailments.LARGEST_BYTES),
                "thin link": Settings(bytes_per_second=ailment.share * FED_BYTES / ailments.PAUSE_SECONDS),
            }[ailment.kind]
            for other in {*NODES, *([] if ailment.spares_clients else [CLIENT])} - {node}:
                for way in ("in",) if settings.closed_port else ailment.ways:
                    self._lab.switch.change(*((other, node) if way == "in" else (node, other)), settings)

    def _slow_disk(self, node: str, seconds: float) -> None:
        host = self._lab.hosts[node]
        write_whole(host.outside(host.directory / "slow"), {"seconds": seconds})

    def _judge(self, ailment: Ailment | None, grace_seconds: float) -> Iterator[str]:
        began = time.monotonic()
        time.sleep(ailments.SPAN_SECONDS + (grace_seconds / 2 if ailment else 0))
        yield from _by(began + grace_seconds + ailments.SPAN_SECONDS, lambda: self._unserved(ailment))
        yield from _by(began + ailments.LAG_SECONDS, lambda: self._misdiagnosed(ailment))

    def _recent_leaders(self) -> list[str | None]:
        self._leaders[self._nodes.leader()] = now = time.monotonic()
        return [name for name, at in self._leaders.items() if now - at <= ailments.SPAN_SECONDS]

    def _clients(self) -> list:
        told = read_whole(self._directory / "served.json").get("clients", [])
        return [(Habits(*fields), attempts) for fields, attempts in told]

    def _unserved(self, ailment: Ailment | None) -> list[str]:
        if ailment is not None and ailment.slows_all(self._recent_leaders()):
            self.title += "; service is not judged, since that node leads"
            return []
        return list(ailments.unserved(self._clients(), ailment, time.monotonic()))

    def _misdiagnosed(self, ailment: Ailment | None) -> Iterator[str]:
        """The timings of the last minutes blame nobody wrongly here: all hosts share the processors."""
        flags = "--endpoints", ",".join(self._nodes.endpoints.values()), "--write-out", "json"
        doctor = self._start(CLIENT, f"doctor-{time.monotonic():.0f}", "kvstore.cli", *flags, "doctor")
        wait_for(lambda: doctor.exit_code() is not None, "the end of doctor")
        results = [CheckResult(**each) for each in json.loads(doctor.log.read_text())["findings"]]
        sick = ailment and ailment.node
        due = [
            each for each in results if each.check not in ailments.RECENT or sick in ailments.blamed_by(each)
        ]
        return ailments.misdiagnosed(due, ailment, self._recent_leaders())


def _by(deadline: float, look: Callable[[], Iterable[str]]) -> list[str]:
    """Returns the complaints that have not ended in time."""
    while (complaints := list(look())) and time.monotonic() < deadline + SLACK_SECONDS:
        time.sleep(0.5)
    return complaints


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.lab.service", description=__doc__)
    parser.add_argument("--minutes", type=float, default=5.0, help="0 runs one seed; by default %(default)g")
    parser.add_argument("--seed", type=int, default=SystemRandom().randrange(1_000_000), help="the first one")
    options = parser.parse_args()
    seed, until, failures = options.seed, time.monotonic() + options.minutes * 60, 0
    while seed == options.seed or time.monotonic() < until:
        directory = Path(tempfile.mkdtemp(prefix=f"assent-service-{seed}-"))
        with Lab(directory / "hosts", [*NODES, CLIENT, WITNESS], isolated=True, disk_bytes=1 << 30) as lab:
            trial = Trial(lab, directory, seed)
            complaints = list(trial.play())
        print(f"seed {seed}: {trial.title}", *complaints, sep="\n  ", flush=True)
        if complaints:
            print(f"  logs: {directory}\n  again: {parser.prog} --minutes 0 --seed {seed}", flush=True)
        else:
            shutil.rmtree(directory)
        seed, failures = seed + 1, failures + bool(complaints)
    print(f"{seed - options.seed} seeds, {failures} failures")
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
