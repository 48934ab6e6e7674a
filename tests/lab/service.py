"""`python -m tests.lab.service --minutes 5 --seed 7`: judges service and diagnosis on real nodes.

Each seed has a new cluster, in which one node ails for a while and is healed. The logs of a failure stay.
`--minutes 0` plays one seed.
"""

import json
import sys
import time
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from random import Random

from kvstore.health.doctor_results import CheckResult
from tests.harness import ailments
from tests.harness.ailments import Ailment, Habits
from tests.lab.command import Command
from tests.lab.customers import FED_BYTES
from tests.lab.faces import TIMEOUT_SECONDS
from tests.lab.files import read_whole
from tests.lab.hosts import Lab
from tests.lab.processes import CLIENT_PORT, ETCD_PORT, PEER_PORT, WATCH_PORT, Supervised
from tests.lab.switch import Settings
from tests.lab.world import ASSENT, NODES, PYTHON, World, open_lab

CLIENT = "c1"  # the host of the clients, their proxy and `doctor`
PORTS = {"peer": PEER_PORT, "client": CLIENT_PORT, "watch": WATCH_PORT}
SLACK_SECONDS = 15.0  # more than in the simulator: TCP backs off, and the machine has other work


class Trial(World):
    """Owns the processes of one seed."""

    def __init__(self, lab: Lab, directory: Path, seed: int) -> None:
        super().__init__(lab, directory, program="tests.lab.ailing_node")
        self._rng = Random(seed)
        self._programs: list[Supervised] = []
        self._leaders: dict[str | None, float] = {}  # when each was last seen to lead
        self.title = ""

    def play(self) -> Iterator[str]:
        """Yields complaints."""
        self.begin()
        self._start_clients()
        leader = self.leader()
        ailment = ailments.draw_ailment(self._rng, NODES, leader)
        self.title = f"{ailment}, begun under {leader}"
        self._begin(ailment)
        yield from self._judge(ailment, ailment.grace_seconds)
        self.heal()
        self.slow_disk(ailment.node)
        yield from (f"after the healing, {each}" for each in self._judge(None, ailments.RECOVERY_SECONDS))
        yield from self.complaints_of_processes(self._programs)

    def _start_clients(self) -> None:
        rng, proxy = self._rng, f"{self.lab.hosts[CLIENT].address}:{ETCD_PORT}"
        habits = [*ailments.draw_habits(rng, NODES), Habits("etcd put", [], TIMEOUT_SECONDS)]
        plan = self.plan("served", proxy=proxy, clients=[(each, rng.random() < 0.5) for each in habits])
        flags = "--insecure", f"--listen={proxy}", f"--endpoints={self.nodes.endpoints[rng.choice(NODES)]}"
        self._programs += [
            self.start(CLIENT, "proxy", *ASSENT, "etcd", *flags),
            self.start(CLIENT, "clients", *PYTHON, "tests.lab.customers", plan),
        ]
        self.until(lambda: self._clients() and not self._unserved(None), "service before the fault")

    def _begin(self, ailment: Ailment) -> None:
        node = ailment.node
        if ailment.kind == "hang":
            self.nodes.by_name[node].pause()
        elif ailment.kind == "slow disk":
            self.slow_disk(node, seconds=ailment.sync_seconds)
        else:
            settings = {
                "one direction": Settings(loss=1.0),
                "one port": Settings(closed_port=PORTS[ailment.port]),
                "large packets": Settings(largest_bytes=ailments.LARGEST_BYTES),
                "thin link": Settings(bytes_per_second=ailment.share * FED_BYTES / ailments.PAUSE_SECONDS),
            }[ailment.kind]
            for other in {*NODES, *([] if ailment.spares_clients else [CLIENT])} - {node}:
                for way in ("in",) if settings.closed_port else ailment.ways:
                    self.lab.switch.change(*((other, node) if way == "in" else (node, other)), settings)

    def _judge(self, ailment: Ailment | None, grace_seconds: float) -> Iterator[str]:
        began = time.monotonic()
        time.sleep(ailments.SPAN_SECONDS + (grace_seconds / 2 if ailment else 0))
        yield from _by(began + grace_seconds + ailments.SPAN_SECONDS, lambda: self._unserved(ailment))
        yield from _by(began + ailments.LAG_SECONDS, lambda: self._misdiagnosed(ailment))

    def _recent_leaders(self) -> list[str | None]:
        self._leaders[self.nodes.leader()] = now = time.monotonic()
        return [name for name, at in self._leaders.items() if now - at <= ailments.SPAN_SECONDS]

    def _clients(self) -> list:
        told = read_whole(self.directory / "served.json").get("clients", [])
        return [(Habits(*fields), attempts) for fields, attempts in told]

    def _unserved(self, ailment: Ailment | None) -> list[str]:
        if ailment is not None and ailment.slows_all(self._recent_leaders()):
            self.title += "; service is not judged, since that node leads"
            return []
        return list(ailments.unserved(self._clients(), ailment, time.monotonic()))

    def _misdiagnosed(self, ailment: Ailment | None) -> Iterator[str]:
        """The timings of the last minutes blame nobody wrongly here: all hosts share the processors."""
        flags = "--endpoints", self.endpoints, "--write-out", "json"
        doctor = self.run(CLIENT, *ASSENT, *flags, "doctor")
        results = [CheckResult(**each) for each in json.loads(doctor.output)["findings"]]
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


def play(seed: int, directory: Path) -> list[str]:
    with open_lab(directory, CLIENT) as lab:
        trial = Trial(lab, directory, seed)
        complaints = list(trial.play())
    print(f"  {trial.title}")
    return complaints


def main() -> int:
    command = Command("tests.lab.service", __doc__, minutes=5)
    options = command.parse_args()
    return command.play_seeds(play, options.seed, options.minutes)


if __name__ == "__main__":
    sys.exit(main())
