"""Lets the stories of founding, and the campaign `chaos`, play in the lab's World.

Its nodes are encrypted, come and go, and are known to a name server. Each runs the line of the manual, and so
has its host's name and the usual ports.
"""

import json
import re
import socket
import time
from itertools import count, permutations
from pathlib import Path

from tests.lab import world
from tests.lab.hosts import FOUNDS_UNASKED, Host, Lab
from tests.lab.processes import Supervised
from tests.lab.world import ASSENT, PYTHON
from tests.simulator.forming.world import (
    NAMES,
    PATIENCE_SECONDS,
    SPARE_AFTER_SECONDS,
    THREE,
    Seen,
    World,
    spoiled,
)
from tests.simulator.tracing import Violation

FURTHER_HOSTS = ("h1", "h2", "h3")
STEP_SECONDS = 0.4


class SeededWorld(World):
    def __init__(self, seed: int, directory: Path) -> None:
        super().__init__(seed)
        self._directory = directory
        self._lab = Lab(directory / "lab", [*NAMES, *FURTHER_HOSTS, "c1"], isolated=True)
        self._hosts: dict[str, Host] = {name: self._lab.hosts[name] for name in NAMES}
        self._world = world.World(self._lab, directory, size=0, has_keys=True)
        self._world.patience_seconds = PATIENCE_SECONDS
        endpoints = ",".join(f"tcp://{name}.internal:7001" for name in THREE)
        self._world.environment.append(f"ASSENT_ENDPOINTS={endpoints}")
        self._running = self._world.nodes.by_name
        self._settings: dict[str, dict] = {}
        self._hidden: set[str] = set()
        self._numbers = count(1)
        self._acknowledged: list[str] = []
        self._revision = 0
        self._archiver: Supervised | None = None
        self._is_writing = True

    def __enter__(self) -> SeededWorld:
        (self._directory / "archive").mkdir()
        with socket.socket(socket.AF_UNIX) as listener:
            listener.bind(str(self._directory / "visitor"))
            listener.listen()
            listener.settimeout(PATIENCE_SECONDS)
            self._world.start("c1", "visitor", *PYTHON, "tests.lab.visitor", self._directory / "visitor")
            self._connection, _ = listener.accept()
        self._lines = self._connection.makefile("rw")
        return self

    def __exit__(self, *_: object) -> None:
        self._lines.close()
        self._connection.close()
        self._lab.close()

    def start(self, name: str, /, **settings: object) -> None:
        self._settings[name] = settings
        seeds = "all.internal" if self.is_one_name else ",".join(f"{each}.internal" for each in THREE)
        settings = {
            "keys": self._directory / "cluster.key",
            "data_dir": self._directory / name,
            "seeds": seeds,
            "founders": ",".join(self.founders),
            "restore_from": self._directory / "archive" if self.restores else "",
            "spare_after_seconds": SPARE_AFTER_SECONDS,
            **settings,
        }
        flags = {f"--{each.replace('_', '-')}": value for each, value in settings.items() if value}
        words = [flag if value is True else f"{flag}={value}" for flag, value in flags.items()]
        command = [*(FOUNDS_UNASKED if self.founds_unasked else ()), *ASSENT, "node", *words]
        self._running[name] = node = Supervised(self._hosts[name], command, self._directory / f"{name}.log")
        node.start()
        self._tell_names()

    def kill(self, name: str) -> None:
        self._running.pop(name).kill()
        self._tell_names()

    def swap_volume(self, name: str, volume: object = None) -> object:
        before = (self._directory / name).rename(self._directory / f"volume-{next(self._numbers)}")
        if volume is not None:
            volume.rename(self._directory / name)
        return before

    def damage(self, name: str) -> None:
        data = self._directory / name
        for path in spoiled(sorted(data.rglob("*")), data, self.rng):
            path.write_bytes(path.read_bytes()[:20])

    def move(self, name: str) -> None:
        """The node gets another host with another name, as a container does, and keeps its own."""
        hosts = (self._lab.hosts[each] for each in (*THREE, *FURTHER_HOSTS))
        self._hosts[name] = self.rng.choice([each for each in hosts if each not in self._hosts.values()])

    def cut_off(self, *names: str) -> None:
        self._lab.switch.heal()
        for source, target in permutations(NAMES, 2):
            if (source in names) != (target in names):
                self._lab.switch.cut(self._hosts[source].name, self._hosts[target].name)

    def hide(self, *names: str) -> None:
        self._hidden = {*names}
        self._tell_names()

    def _tell_names(self) -> None:
        known = {name: host.address for name, host in self._hosts.items() if name not in self._hidden}
        self._lab.name_server.tell("all.internal", *(known[name] for name in known if name in self._running))
        for name in NAMES:
            self._lab.name_server.tell(f"{name}.internal", *([known[name]] if name in known else []))

    def trouble(self) -> None:
        """Half of the time, a node is killed in the middle of what the story has begun."""
        if self.rng.random() < 0.5:
            self.wait(self.rng.uniform(0, 6))
            name = self.rng.choice(sorted(self._running))
            self.kill(name)
            self.start(name, **self._settings[name])

    def init(self, name: str) -> None:
        self._command("--endpoints", f"tcp://{name}.internal:7001", "cluster", "init")

    def try_init(self, name: str) -> None:
        self._world.run(
            "c1", *ASSENT, f"--endpoints=tcp://{self._hosts[name].address}:7001", "cluster", "init"
        )

    def want_voters(self, count: int) -> None:
        self._command("--timeout", "30", "cluster", "voters", str(count))

    def await_archive(self) -> None:
        """One archiver lives through all losses. Its supervisor starts it again if it ends."""
        archive, self._is_writing = str(self._directory / "archive"), False
        seconds = 0.0
        while self._archived_revision(archive) < self._revision:
            if self._archiver is None or self._archiver.exit_code() is not None:
                self._archiver = self._begin_command("snapshot", "schedule", archive, "--continuous")
            if (seconds := seconds + 2) > PATIENCE_SECONDS:
                raise Violation(f"the archive never got revision {self._revision}")
            self.wait(2)
        self._command("snapshot", "verify", archive)
        self._is_writing = True

    def _archived_revision(self, archive: str) -> int:
        listed = self._world.run("c1", *ASSENT, "-w", "json", "snapshot", "list", archive).output
        found = re.search(r'"newest_revision": ?(\d+)', listed)
        return int(found[1]) if found else 0

    def step(self) -> float:
        began = time.monotonic()
        if complaints := self._world.complaints_of_processes():
            raise Violation(complaints[0])
        self._write_once()
        time.sleep(max(0.0, began + STEP_SECONDS - time.monotonic()))
        return time.monotonic() - began

    def _write_once(self) -> None:
        key = f"/{next(self._numbers)}"
        if self._is_writing and self._running and (revision := self._ask("put", self._endpoints(), key)):
            if revision <= self._revision:
                raise Violation(f"the revision went from {self._revision} to {revision}")
            self._acknowledged.append(key)
            self._revision = revision

    def look(self) -> dict[str, Seen]:
        found = zip(self._running, self._ask("statuses", self._endpoints()))
        return {
            name: Seen.of(status)._replace(voters=frozenset()) if status["refused_by"] else Seen.of(status)
            for name, status in found
            if status is not None
        }

    def check_writes(self) -> None:
        before = len(self._acknowledged)
        self.until("a write is acknowledged", lambda _: len(self._acknowledged) > before)
        if lost := {*self._acknowledged} - {*self._ask("keys", self._endpoints())}:
            raise Violation(f"{len(lost)} acknowledged writes are lost, such as {min(lost)}")

    def forget_writes(self) -> None:
        self._acknowledged, self._revision = [], 0

    def _endpoints(self) -> list[str]:
        return [f"tcp://{self._hosts[name].address}:7001" for name in self._running]

    def _ask(self, *words: object):
        print(json.dumps(words), file=self._lines, flush=True)
        return json.loads(self._lines.readline())

    def _begin_command(self, *words: str) -> Supervised:
        return self._world.start("c1", "client", *ASSENT, *words)

    def _command(self, *words: str) -> None:
        self._world.output_of("c1", *ASSENT, *words)
