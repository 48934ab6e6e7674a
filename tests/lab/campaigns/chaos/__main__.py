"""`python -m tests.lab.campaigns.chaos`: five real nodes meet faults in any order and overlap.

At most one node lacks its data at a time, unless all are restored, and no volume is ever copied.

With `--cluster`, an operator does what the nodes' alarms and exit codes ask for.
"""

import sys
import threading
import time
from collections import Counter
from collections.abc import Callable
from functools import partial
from pathlib import Path
from random import Random
from signal import SIGCONT, SIGKILL, SIGSTOP

from kvstore.protocol.remedies import REMEDIES
from tests.lab.campaigns.chaos.world import NODES, JudgedWorld
from tests.lab.command import Command
from tests.simulator.forming.world import PATIENCE_SECONDS, SPARE_AFTER_SECONDS
from tests.simulator.tracing import Violation

EVENTS = {
    "joined",
    "rebuild_begun",
    "rebuild_done",
    "votes_moved",
    "data_moved_aside",
    "promised",
    "restored",
    "disk_lost",
    "refused_by",
}
DISK_FAULTS = ("wipe", "damage", "vanish", "return", "vanish while running", "appear while running")
FAULTS = (*DISK_FAULTS, "kill", "kill", "cut", "cut", "silence", "address", "voters", "command")
ROUND_SECONDS = 60
EXITS_OF_BAD_DATA, EXIT_OF_FAILED_DISK = (11, 12), 13  # docs/reference/exit-codes.md


class Campaign(JudgedWorld):
    """The nodes have seeds."""

    faults = FAULTS
    restore_chance = 0.25  # in each round

    def __init__(self, seed: int, directory: Path) -> None:
        super().__init__(seed, directory)
        self.founds_unasked = True  # the harder case: nothing but the rules of a founding prevents a twin
        self.counts: Counter[str] = Counter()
        self._due: dict[str, tuple[float, Callable[[], None]]] = {}  # what ends each fault, by its subject
        self._hurt: set[str] = set()  # the nodes that may lack their data
        self._away: dict[str, Path] = {}  # the volume that is not mounted
        self._blows, self._strikes = Random(seed), False
        self._ask_again_at = 0.0

    def tell(self, fault: str, detail: str) -> None:
        self.counts[fault] += 1
        print(time.strftime("%H:%M:%S", time.gmtime()), fault, detail, flush=True)

    def later(self, subject: str, seconds: float, action: Callable[[], None]) -> None:
        self._due[subject] = time.monotonic() + seconds, action

    def stop_for(self, name: str, seconds: float) -> None:
        if name in self._running:
            self.kill(name)
        self.later(name, seconds, lambda: self.start(name))

    def operate(self, *words: str) -> None:
        """The command may fail, because the cluster is in trouble."""
        self._begin_command("--timeout", "10", *words)

    def strike(self, name: str, event: str) -> None:
        """Runs in the thread that reads the logs, and so only sends a signal."""
        if self._strikes and event in EVENTS and self._blows.random() < 0.4:
            victim, signal = self._blows.choice([name, self.leader]), self._blows.choice([SIGKILL, SIGSTOP])
            if (node := self._running.get(victim)) and (process := node.process):
                process.send_signal(signal)
                self.later(f"pause {victim}", self._blows.uniform(1, 8), lambda: process.send_signal(SIGCONT))
                self.tell("blow", f"{signal.name} for {victim}, at {event} on {name}")

    def step(self) -> float:
        began = time.monotonic()
        for name in self.ended():
            self.stop_for(name, self._blows.uniform(0, 8))
        for subject, (at, action) in list(self._due.items()):
            if at <= began:
                del self._due[subject]
                action()
        self.judge()
        self._hurt = {name for name in self._hurt if not self.is_whole(name)}
        if began > self._ask_again_at and (words := self.answer_alarm()):
            self._ask_again_at = began + 10
            self.tell("answer to an alarm", " ".join(words))
            self.operate(*words)
        time.sleep(max(0.0, began + 0.2 - time.monotonic()))
        return time.monotonic() - began

    def answer_alarm(self) -> list[str]:
        """Returns the words of the command that the operator is asked for, if any."""
        return ["member", "replace", *self._hurt] if len(self._hurt) == 1 and self.asks_for_operator() else []

    def fault(self) -> None:
        fault, name, seconds = self.rng.choice(self.faults), self.rng.choice(NODES), self.rng.uniform(0, 8)
        others = self.rng.sample(NODES, self.rng.randint(1, 2))
        if fault in DISK_FAULTS:
            if fault in ("return", "appear while running") and self._away:
                name = self.rng.choice(sorted(self._away))
            if self._hurt - {name} or (fault == "damage" and not self.is_whole(name)):
                return
            self.disk_fault(fault, name, seconds)
        elif fault == "cut":
            self.cut_off(*others)
            self.later("cut", 3 * seconds, self.cut_off)
            name = ",".join(others)
        elif fault == "voters":
            self.operate("cluster", "voters", name := self.rng.choice("345"))
        elif fault == "command":
            verb = self.rng.choice(["promote", "replace"]) if name in self._hurt else "promote"
            words = self.rng.choice([("member", verb, name), ("move-leader", name)])
            self.operate(*words)
            name = " ".join(words)
        else:
            self.stop_for(name, seconds + (SPARE_AFTER_SECONDS + 3) * (fault == "silence"))
            if fault == "address":
                self.move(name)
        self.tell(fault, name)

    def disk_fault(self, fault: str, name: str, seconds: float) -> None:
        self._hurt.add(name)
        self.statuses.pop(name, None)
        if "running" not in fault:
            self.stop_for(name, seconds)
        if fault == "damage":
            self.damage(name)
        elif fault == "wipe":
            self.swap_volume(name)
        else:
            self._away[name] = self.swap_volume(name, None if "vanish" in fault else self._away.get(name))

    def start(self, name: str, /, **settings: object) -> None:
        super().start(name, name=name, **settings)

    def heal(self) -> None:
        """Ends all faults. Then each node has to get its place, and the cluster must have all writes."""
        self._strikes = False
        deadline = time.monotonic() + PATIENCE_SECONDS
        while True:
            self._due = {subject: (0.0, action) for subject, (_, action) in list(self._due.items())}
            self.step()
            if not self._due and all(map(self.is_whole, NODES)):
                break
            if time.monotonic() > deadline:
                fields = "role", "leader", "members", "waits_for", "refused_by", "rebuilding", "alarms"
                seen = [f"{name}: {[it[each] for each in fields]}" for name, it in self.statuses.items()]
                raise Violation("\n".join(["the cluster did not heal:", *seen]))
        self.check_writes()
        print(f"healed, with all {len(self._acknowledged)} acknowledged writes", flush=True)

    def restore(self) -> None:
        self.await_archive()
        self.lose_all(NODES)
        self.restores, self._hurt, self._away = True, {*NODES}, {}
        self.tell("restore", "after the loss of all disks")
        for name in NODES:
            self.stop_for(name, self.rng.uniform(0, 3))

    def play(self, seconds: float) -> None:
        end = time.monotonic() + seconds
        self.founders = NODES[:3]
        self.start_in_any_order(NODES)
        self.heal()
        while time.monotonic() < end:
            if self.rng.random() < self.restore_chance:
                self.restore()
            self._strikes, round_end = True, min(end, time.monotonic() + ROUND_SECONDS)
            while time.monotonic() < round_end:
                self.fault()
                self.wait(self.rng.uniform(0, 5))
            self.heal()


class ListedCampaign(Campaign):
    """The nodes have --cluster. The operator does what their alarms and exit codes ask for, and no more."""

    faults = tuple(fault for fault in FAULTS if fault not in ("address", "voters"))
    restore_chance = 0.0

    def start(self, name: str, /, **settings: object) -> None:
        members = ",".join(f"{each}=tcp://{each}.internal:7101" for each in NODES)
        ports = {"client": f"tcp://{name}.internal:7001", "watch": f"tcp://{name}.internal:7201"}
        super().start(name, seeds="", founders="", cluster=members, **ports, **settings)

    def is_whole(self, name: str) -> bool:
        return super().is_whole(name) and self.statuses[name]["is_counted"]

    def is_excused(self, name: str, code: int) -> bool:
        return name in self._hurt and code in (*EXITS_OF_BAD_DATA, EXIT_OF_FAILED_DISK)

    def ended(self) -> list[str]:
        names = super().ended()
        for name in names:
            if (code := self._running[name].exit_code()) in EXITS_OF_BAD_DATA:
                self.tell("answer to an exit", f"an empty directory for {name}, after code {code}")
                self.swap_volume(name)
        return names

    def answer_alarm(self) -> list[str]:
        """Only a node whose disk was struck may need an operator."""
        for name in self._hurt & self.statuses.keys():
            for alarm, subject, *_ in self.statuses[name]["alarms"]:
                if subject == name and alarm in ("fenced", "refused"):
                    if alarm == "fenced":
                        self.disk_fault("wipe", name, 0)
                    return REMEDIES[alarm].command.format(subject=name).split()[1:]
        return []


def play(kind: type[Campaign], seconds: float, seed: int, directory: Path) -> list[str]:
    is_over = threading.Event()

    def read_logs() -> None:
        while not is_over.wait(0.02):
            campaign.read_logs(campaign.strike)

    with kind(seed, directory) as campaign:
        (reader := threading.Thread(target=read_logs)).start()
        try:
            campaign.play(seconds)
        except Violation as violation:
            return [str(violation)]
        finally:
            is_over.set()
            reader.join()
    print(f"no violation, after {campaign.counts.total()} faults: {dict(campaign.counts)}")
    return []


def main() -> int:
    command = Command("tests.lab.campaigns.chaos", __doc__, minutes=5)
    command.add_argument("--cluster", action="store_true", help="start the nodes with a list, and no seeds")
    options = command.parse_args()
    kind = ListedCampaign if options.cluster else Campaign
    return command.play(partial(play, kind, 60 * options.minutes), options.seed)


if __name__ == "__main__":
    sys.exit(main())
