"""The processes of one trial on hosts of the lab, and the slowness that befalls them."""

import math
import os
import re
import signal
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import asdict, dataclass
from pathlib import Path

from bench.deployed.programs import go_load
from tests.harness.balancer import Balancer
from tests.harness.waiting import WaitedInVain, wait_for
from tests.lab.campaigns.slow import judge, quota
from tests.lab.campaigns.slow.draw import STALL_SECONDS, Trial
from tests.lab.campaigns.slow.judge import CROWD, SETTLED
from tests.lab.campaigns.slow.plan import BASE, PASSWORD, Plan
from tests.lab.files import read_whole, write_whole
from tests.lab.hosts import ROOT, Host, Lab
from tests.lab.processes import ETCD_PORT, WATCH_PORT, Supervised
from tests.lab.records import Round, read_round
from tests.lab.switch import Settings
from tests.lab.world import PYTHON, WITNESS, World, open_lab
from tests.promises.docs.zeromq_programs import EXAMPLE, pointed_at

APPS = "apps"  # the host of all programs and proxies
HOLDS = {"blocking": 3, "async": 3, "go": 3, "plain": 2, CROWD: 1, SETTLED: 1}  # of each client, throughout
SETTLED_CLIENTS = 20
NORMAL_SPAN_SECONDS = 6.0  # for which the programs go on once they must be back to normal


@dataclass(frozen=True, slots=True)
class Product:
    """The code under test: nodes, proxies and all clients. The tests are always those of this tree."""

    tree: Path = ROOT
    python: str = sys.executable

    def words(self, directory: Path) -> list[str]:
        """Returns the command that starts its Python."""
        (directory / "path").mkdir()
        (directory / "path/tests").symlink_to(ROOT / "tests")
        unwritten = [] if self.tree == ROOT else ["PYTHONDONTWRITEBYTECODE=1"]
        return ["env", f"PYTHONPATH={directory / 'path'}:{self.tree}", *unwritten, self.python, "-P"]


@dataclass(slots=True)
class Outcome:
    summary: str
    promise: list[str]  # complaints
    safety: list[str]


def play(trial: Trial, product: Product, directory: Path) -> Outcome:
    # Late packets need the lab's own network. The relays that delay answers run here, so they need loopback.
    isolated = {"network": True, "delay": False}.get(trial.kind)
    with ExitStack() as relays, open_lab(directory, APPS, isolated=isolated) as lab:
        world = Scenario(lab, directory, trial, product, relays)
        try:
            world.play()
        except WaitedInVain as error:
            world.outcome.safety.append(f"[the trial ends] {error}")
        world.note_ends()
        world.note_load()
    return world.outcome


class Scenario(World):
    """Owns the processes of one trial."""

    def __init__(self, lab: Lab, directory: Path, trial: Trial, product: Product, relays: ExitStack) -> None:
        self._trial = trial
        self._python = product.words(directory)
        flags = ["--memory-mib=600"] if trial.kind == "read" else []
        if trial.election_timeout_ms:
            flags.append(f"--election-timeout-ms={trial.election_timeout_ms}")
        options = {"program": "tests.lab.ailing_node", "python": self._python, "flags": flags}
        super().__init__(lab, directory, size=trial.nodes, has_keys=trial.is_encrypted, **options)
        self._relays: dict[str, list[Balancer]] = {}  # by node: before its client port and its watch port
        places = [self._place_of(each, relays) for each in self.hosts]
        self._endpoints = [client for client, _ in places]
        example = (product.tree / EXAMPLE.relative_to(ROOT)).read_text() if "plain" in trial.programs else ""
        (directory / EXAMPLE.name).write_text(pointed_at(places, example))
        self._go = go_load(Path(__file__).with_name("slow_program.go")) if "go" in trial.programs else None
        self._proxies: list[Supervised] = []
        self._programs: dict[str, Supervised] = {}
        self._holds: dict[str, int] = {}
        self._first_revision = 0
        self.outcome = Outcome("not finished", [], [])

    def _place_of(self, host: Host, relays: ExitStack) -> tuple[str, str]:
        """Returns the endpoints at which programs reach a node, and makes the node advertise them."""
        client, watch = self.nodes.endpoints[host.name], f"tcp://{host.address}:{WATCH_PORT}"
        if self._trial.kind == "delay":
            ways = [relays.enter_context(Balancer([each], host=host.address)) for each in (client, watch)]
            self._relays[host.name] = ways
            client, watch = (way.endpoint for way in ways)
            flags = "--advertise-client", client, "--advertise-watch", watch
            self.nodes.by_name[host.name].arguments += flags
        return client, watch

    def play(self) -> None:
        trial = self._trial
        self.begin()
        if trial.has_logins:
            self._errand("logins")
        slow, lagging = self._choose_nodes()
        if trial.kind == "read":
            self.nodes.by_name[lagging].kill()
        self._first_revision = self._errand("fill" if trial.kind == "read" else "begin")
        self._settle()
        term, began = self._term(), time.monotonic()
        with ExitStack() as stack:
            for name in slow:
                stack.enter_context(self._slowed(name))
            self.nodes.by_name[lagging].start()
            self._arrive(slow)
            time.sleep(max(0.0, began + trial.seconds - time.monotonic()))
        healed = time.monotonic()
        write_whole(self.directory / "times.json", {"began": began, "healed": healed, "slow": slow})
        time.sleep(judge.RECOVERY_SECONDS + NORMAL_SPAN_SECONDS)
        elections = self._term() - term
        try:
            self._order("written", stop=1)
            last_revision = self._errand("end")
            self._order("heard", stop=1, last_revision=last_revision)
        finally:
            facts = judge.Facts(self._round(), began, healed, trial.patience_of, self._holds, elections)
            self.outcome.promise += judge.complaints_of(facts)
            self.outcome.summary = self._summary(facts)
        self._judge_safety(last_revision)

    # ---- processes

    def _finish(self, process: Supervised) -> None:
        wait_for(lambda: process.exit_code() is not None, f"the end of {process.log.stem}", seconds=300)
        if process.exit_code():
            raise WaitedInVain(f"{process.log.stem} failed:\n{process.log_tail()}")

    def _errand(self, name: str) -> int:
        words = *PYTHON, "tests.lab.campaigns.slow.errands", name, *self._endpoints
        self._finish(process := self.start(WITNESS, name, *words))
        return int(process.log_tail().split()[-1])

    def _start_proxy(self, name: str) -> str:
        address = f"{self.lab.hosts[APPS].address}:{ETCD_PORT + len(self._proxies)}"
        flags = "--insecure", f"--listen={address}", f"--endpoints={','.join(self._endpoints)}"
        self._proxies.append(self.start(APPS, name, *self._python, "-m", "kvstore.cli", "etcd", *flags))
        return address

    def _run(self, name: str, kind: str, endpoints: Sequence[str], clients: int = 1) -> Supervised:
        trial, path = self._trial, self.directory / f"{name}.plan"
        pause_seconds = 1.0 if trial.kind in ("quota", "crowd") else 0.4
        known = name, kind, trial.seed, list(endpoints), str(self.directory), self._first_revision
        password = PASSWORD if trial.has_logins else ""
        write_whole(path, asdict(Plan(*known, trial.patience_of(name), pause_seconds, clients, password)))
        if kind == "go":
            return self.start(APPS, name, self._go, path)
        module = "plain_program" if kind == "plain" else "own_program"
        return self.start(APPS, name, *self._python, "-m", f"tests.lab.campaigns.slow.{module}", path)

    def _add(self, kind: str, prefix: str = "", clients: int = 1) -> None:
        name, endpoints = prefix + kind, self._endpoints
        if kind == "go":
            endpoints = [self._start_proxy(f"{prefix}proxy")]
        self._programs[name] = self._run(name, kind, endpoints, clients)
        self._holds[name] = HOLDS[kind] * clients

    def _settle(self) -> None:
        """Starts the programs that are there before the slowness, and waits until they have their holds."""
        trial = self._trial
        for kind in trial.programs:
            self._add(kind)
        if trial.crowd:
            self._add(SETTLED, clients=SETTLED_CLIENTS)
        self._wait_for_holds()
        if trial.arrival == "reconnects":
            self._add(CROWD, clients=trial.crowd)
            self._wait_for_holds()

    def _wait_for_holds(self) -> None:
        def unsettled() -> list[str]:
            found = self._round()
            held = judge.holds_at(found, time.monotonic())
            watches = [each.name for each in found.watches if each.registered is None]
            return [name for name, wanted in self._holds.items() if held[name] < wanted] + watches

        def are_settled() -> bool:
            time.sleep(0.3)  # each look reads all notebooks
            return not unsettled()

        self.until(are_settled, lambda: f"{unsettled()} to settle")

    def _arrive(self, slow: Sequence[str]) -> None:
        trial = self._trial
        for kind in trial.programs if trial.has_latecomers else ():
            self._add(kind, "late-")
        if trial.arrival == "starts":
            self._add(CROWD, clients=trial.crowd)
            history = self.directory / f"0001-{CROWD}.history"
            wait_for(lambda: history.exists() and history.stat().st_size, "the first call of the crowd")
        elif trial.arrival == "reconnects" and (process := self._programs[CROWD].process):
            process.send_signal(signal.SIGUSR1)
        if trial.has_stall:
            with ExitStack() as stack:
                for name in slow:
                    stack.enter_context(quota.stalled(self._pid(name)))
                time.sleep(STALL_SECONDS)

    def _order(self, answer: str, **orders: int) -> None:
        def silent() -> list[str]:
            running = [name for name, each in self._programs.items() if each.exit_code() is None]
            return [name for name in running if not (self.directory / f"{name}.{answer}").exists()]

        write_whole(self.directory / "orders.json", orders)
        self.until(lambda: not silent(), lambda: f"{silent()} to have {answer} all")

    # ---- nodes and their slowness

    def _term(self) -> int:
        def terms() -> list[int]:
            return [status["term"] for status in self.nodes.statuses().values() if status]

        return max(wait_for(terms, "the status of a node"))

    def _pid(self, name: str) -> int:
        process = self.nodes.by_name[name].process
        assert process is not None, f"{name} does not run"
        return process.pid

    def _choose_nodes(self) -> tuple[list[str], str]:
        """Returns the nodes that are to be slow, and a follower if there is one."""
        leader = self.leader()
        follower = next((name for name in self.nodes.by_name if name != leader), leader)
        places = {"all": list(self.nodes.by_name), "leader": [leader], "follower": [follower]}
        return places[self._trial.place], follower

    @contextmanager
    def _slowed(self, name: str) -> Iterator[None]:
        kind, size = self._trial.kind, self._trial.size
        with ExitStack() as stack:
            if kind == "delay":
                for relay in self._relays[name]:
                    relay.delay_seconds = size
                    stack.callback(setattr, relay, "delay_seconds", 0.0)
            elif kind == "network":
                for link in (APPS, name), (name, APPS):
                    self.lab.switch.change(*link, Settings(delay_seconds=size / 2))
                    stack.callback(self.lab.switch.change, *link)
            elif kind in ("sync", "read"):
                slowness = {"seconds": size} if kind == "sync" else {"read_bytes_per_second": size * 2**20}
                self.slow_disk(name, **slowness)
                stack.callback(self.slow_disk, name)
            else:
                stack.enter_context(quota.limited(self._pid(name), size))
            yield

    # ---- the verdict

    def _round(self) -> Round:
        return read_round(self.directory.glob("0001-*.history"))

    def _summary(self, facts: judge.Facts) -> str:
        done = [call.seen for call in facts.round.calls if call.seen.is_done]
        slowest = max((each.returned - each.called for each in done if each.kind == "put"), default=math.nan)
        return f"{len(done)} calls, slowest put {slowest:.1f} s, {facts.elections} elections"

    def note_load(self) -> None:
        self.outcome.summary += f"; load {os.getloadavg()[0]:.1f}"
        for name, program in self._programs.items():
            if pauses := re.findall(r"held up for (\S+) s", program.log.read_text(errors="replace")):
                self.outcome.summary += f", {name} held up for {max(map(float, pauses))} s"

    def _judge_safety(self, heard_revision: int) -> None:
        for program in self._programs.values():
            if program.exit_code() is None:
                program.kill()
        fields = {"round": 1, "base": BASE, "first_revision": self._first_revision}
        self._finish(self.witness("judge", heard_revision=heard_revision, **fields))
        for check, complaints in read_whole(self.directory / "judge.json")["complaints"].items():
            self.outcome.safety += [f"[safety: {check}] {each[:400]}" for each in complaints]
        self.outcome.safety += [f"[safety: nodes] {each}" for each in self.nodes.complaints()]

    def note_ends(self) -> None:
        for each in (*self.nodes.by_name.values(), *self._proxies, *self._programs.values()):
            if (code := each.exit_code()) is not None:
                last_words = each.log_tail().rpartition("\n")[2]
                self.outcome.promise.append(
                    f"[processes stay] {each.log.stem}: exit code {code}: {last_words}"
                )
