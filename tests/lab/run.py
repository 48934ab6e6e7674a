"""One run of the lab: round after round, clients work while faults come, then all is healed and judged.

Knows hosts, processes and faults; what was right or wrong is the verdict of `judge.py`. A run ends early if
the cluster does not recover, since nothing could be judged from then on.
"""

import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import asdict, dataclass, field
from functools import partial
from pathlib import Path
from random import Random
from typing import Final

from tests.harness.waiting import WaitedInVain
from tests.lab import clients
from tests.lab.clients import HEARD, LISTEN, SETTLE, WRITE, WRITTEN, Orders
from tests.lab.faults import GREEDY, MAX_AT_ONCE, Nemesis
from tests.lab.files import read_whole
from tests.lab.hosts import Host, Lab
from tests.lab.processes import CLIENT_PORT, ETCD_PORT, Supervised, Victims, proxy_of
from tests.lab.report import Report
from tests.lab.world import NODES, PYTHON, WITNESS, World

CLIENTS: Final = ("c1", "c2")
CALM_SECONDS = 2.0  # without faults: at the end of each round, and after each fault that comes alone
FREE_ROUNDS, SPARED_ROUNDS = 4, 36


@dataclass(frozen=True, slots=True)
class Settings:
    seed: int
    seconds: float
    round_seconds: float = 20.0  # of faults in each round
    isolated: bool | None = None
    pause_seconds: float = 0.05  # between the operations of a client's worker
    clients: str = "tests.lab.clients"  # the module of the client processes
    proxies: Mapping[str, str] = field(default_factory=dict)  # by host: another module than the command line


def spared(number: int) -> list[str]:
    """The hosts whose processes live on through this round.

    Nobody is spared in the first rounds. Then a node and a client live long enough to show what they lose.
    """
    turn, place = divmod(number - 1, FREE_ROUNDS + SPARED_ROUNDS)
    return [NODES[turn % len(NODES)], CLIENTS[turn % len(CLIENTS)]] if place >= FREE_ROUNDS else []


class Run(World):
    """Owns all processes of one lab, and its report."""

    look_seconds = 0.05  # each is also a step of the faults

    def __init__(self, lab: Lab, directory: Path, settings: Settings, say: Callable[[Report], None]) -> None:
        super().__init__(lab, directory, has_names=lab.is_isolated and settings.seed % 2 == 0)
        self._settings = settings
        self._say = say
        self._orders = directory / "orders.json"
        self.report = Report()
        self.is_isolated, self.reason = lab.is_isolated, lab.reason
        self._clients = [self._client(lab.hosts[name], number) for number, name in enumerate(CLIENTS)]
        proxies = [
            proxy_of(host, directory, settings.proxies.get(host.name, "kvstore.cli")) for host in self.hosts
        ]
        self._processes = [*self.nodes.by_name.values(), *proxies, *self._clients]
        self._greedy = self._greedy_client()  # runs only as a fault
        victims = Victims(self.nodes, [*proxies, *self._clients, self._greedy])
        random = Random(settings.seed)
        self.nemesis = Nemesis(
            lab, victims, random, servers=NODES, clients=CLIENTS, has_proxies=True, has_greedy_client=True
        )
        self._next_revision = 1
        for process in self._processes:
            process.start()
        self.witness("status")

    # -- processes -------------------------------------------------------------------------------------

    def _client(self, host: Host, number: int) -> Supervised:
        """A process with six clients, each of which finds the nodes in another way, and clients of etcd."""
        hosts = self.hosts
        places = [[each.address for each in hosts], [hosts[number].address]]
        if self.lab.is_isolated:
            places += [list(NODES), [f"[{each.address6}]" for each in hosts]]
        # Every second client blocks: so both kinds find them in all ways.
        places = (places * 3)[number : number + 4]
        plan = clients.Plan(
            name=host.name,
            seed=self._settings.seed,
            endpoints=[[f"tcp://{place}:{CLIENT_PORT}" for place in some] for some in places],
            proxies={each.name: f"{each.address}:{ETCD_PORT}" for each in hosts},
            directory=str(self.directory),
            orders=str(self._orders),
            answer=str(self._answer(host.name)),
            pause_seconds=self._settings.pause_seconds,
            nodes=[f"tcp://{each.address}:{CLIENT_PORT}" for each in hosts[number:] + hosts[:number]],
        )
        return self.program(
            host.name, host.name, *PYTHON, self._settings.clients, self.plan(host.name, **asdict(plan))
        )

    def _greedy_client(self) -> Supervised:
        proxies = ",".join(f"{host.address}:{ETCD_PORT}" for host in self.hosts)
        return self.program(GREEDY, GREEDY, *PYTHON, "tests.lab.greedy", self.endpoints, proxies)

    def _answer(self, name: str) -> Path:
        return self.directory / f"{name}.answer"

    # -- rounds ----------------------------------------------------------------------------------------

    def play(self) -> Report:
        try:
            self.agree()
            until = time.monotonic() + self._settings.seconds
            is_last = False
            while not is_last:
                left, whole = until - time.monotonic(), self._settings.round_seconds
                is_last = left < 1.5 * whole
                seconds = max(left, whole / 2) if is_last else whole
                self.play_round(partial(self._strike, seconds), is_last=is_last)
        except WaitedInVain as error:
            self.report.complaints.append(str(error))
        self._note_statuses()
        self.report.complaints += self.report.growth.complaints()
        return self.report

    def play_round(self, trouble: Callable[[], None], *, is_last: bool) -> None:
        """The clients work for as long as `trouble` takes."""
        number = self.report.rounds + 1
        base = f"/lab/{number}"
        orders = Orders(number, WRITE, base, self._next_revision)
        orders.give(self._orders)
        is_calm = number % 2 == 1  # one fault at a time, and time to recover
        self.nemesis.most_at_once = 1 if is_calm else MAX_AT_ONCE
        self.nemesis.rest_seconds = CALM_SECONDS if is_calm else 0.0
        self.nemesis.spared = spared(number)
        trouble()
        self.nemesis.heal()
        self.pass_time(CALM_SECONDS)
        Orders(number, SETTLE, base, self._next_revision).give(self._orders)
        self.until(lambda: self._have_answered(number, WRITTEN), "the last answers of all clients")
        heard = self.agree()
        Orders(number, LISTEN, base, self._next_revision, heard).give(self._orders)
        self.until(lambda: self._have_answered(number, HEARD), "the last events of all watches")
        for process in self._processes:
            for measured in process.measure(process.name):
                self.report.growth.add(*measured)
        self._judge(number, base, heard, is_last=is_last)
        self.report.rounds = number
        self._note_statuses()
        self._say(self.report)

    def _note_statuses(self) -> None:
        known = self.report.complaints
        known += [each for each in self.nodes.complaints() if each not in known]

    def _strike(self, seconds: float) -> None:
        until = time.monotonic() + seconds
        while time.monotonic() < until:
            self.nemesis.step()
            self.pass_time(self.look_seconds)

    def _have_answered(self, number: int, what: str) -> bool:
        for client in self._clients:
            found = read_whole(self._answer(client.host.name))
            if (found.get("round"), found.get("done")) != (number, what):
                return False
        return True

    def _judge(self, number: int, base: str, heard: int, *, is_last: bool) -> None:
        answer = self.directory / "judge.json"
        answer.unlink(missing_ok=True)
        process = self.witness(
            "judge",
            round=number,
            base=base,
            first_revision=self._next_revision,
            heard_revision=heard,
            is_last=is_last,
        )
        self.wait_for_end(process, "the judge")
        verdict = read_whole(answer)
        if not verdict:
            raise WaitedInVain(f"the judge gave no verdict:\n{process.log_tail()}")
        self.report.operations.update(verdict["counts"])
        for check, complaints in verdict["complaints"].items():
            self.report.complaints += [f"round {number}, {check}: {complaint}" for complaint in complaints]
        self._next_revision = verdict["next_revision"]
        faults, self.nemesis.records = self.nemesis.records, []
        self.report.add_faults(faults, verdict["silences"], one_at_a_time=self.nemesis.most_at_once == 1)
        if not self._next_revision:
            raise WaitedInVain(f"round {number} could not be ended")
        if not verdict["complaints"]:
            for path in self.directory.glob(f"{number:04}-*.history"):
                path.unlink()

    def supervise(self) -> None:
        """Processes that ended though nobody killed them. They are started again."""
        for process in (*self._processes, self._greedy):
            if process.exit_code() is None:
                continue
            if cause := process.cause_of_end():
                self.report.ends[cause] += 1
            else:
                self.report.complaints.append(process.last_words())
            process.restart()


@contextmanager
def lab_run(directory: Path, settings: Settings, say: Callable[[Report], None]) -> Iterator[Run]:
    names = [*NODES, *CLIENTS, WITNESS, GREEDY]
    with Lab(directory / "hosts", names, isolated=settings.isolated) as lab:
        yield Run(lab, directory, settings, say)
