"""The world of each scenario: nodes on hosts of a lab, a witness of what they say, and programs beside them.

    with open_lab(directory, "apps") as lab:
        world = World(lab, directory)
        world.begin()
        world.start("apps", "writer", *PYTHON, "some.module", world.endpoints)
        world.nodes.by_name[world.leader()].kill()

A scenario derives from `World`, and adds its own programs, faults and checks. Each process appends its
output to NAME.log in the directory, which all hosts see.
"""

import sys
import time
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any, Final

from kvstore.system.key_files import ClusterKeys, new_pair, write_client_keys, write_cluster_keys
from tests.harness.waiting import What, wait_for
from tests.lab.files import write_whole
from tests.lab.hosts import Lab
from tests.lab.processes import Nodes, Supervised

NODES: Final = ("n1", "n2", "n3")
WITNESS: Final = "witness"  # a host that no fault hits
PYTHON: Final = (sys.executable, "-m")
ASSENT: Final = (*PYTHON, "kvstore.cli")
LOOK_SECONDS: Final = 0.2


def open_lab(directory: Path, *hosts: str, isolated: bool | None = True) -> Lab:
    """Returns a lab with hosts for the nodes, for the witness, and for these programs.

    The scenario's own process reaches the nodes only if the hosts are not isolated.
    """
    return Lab(directory / "hosts", [*NODES, *hosts, WITNESS], isolated=isolated, disk_bytes=1 << 30)


class World:
    """Owns one cluster. `options` are those of `Nodes`. With keys, each program is root."""

    patience_seconds = 90.0  # for anything that has to come; it only ends a run that hangs

    def __init__(
        self, lab: Lab, directory: Path, *, size: int = 3, has_keys: bool = False, **options: Any
    ) -> None:
        self.lab, self.directory = lab, directory
        self.hosts = [lab.hosts[name] for name in NODES[:size]]
        self._before_programs: list[str] = []
        if has_keys:
            keys, options["keys"] = ClusterKeys(new_pair()), directory / "cluster.key"
            write_cluster_keys(options["keys"], keys)
            write_client_keys(directory / "root.key", keys.root_client())
            self._before_programs = ["env", f"ASSENT_KEYS={directory / 'root.key'}"]
        self.nodes = Nodes(self.hosts, directory, directory / "status.json", **options)
        self.endpoints = ",".join(self.nodes.endpoints.values())

    def begin(self) -> None:
        """Starts the nodes and their witness, and waits until they are a cluster."""
        for node in self.nodes.by_name.values():
            node.start()
        self.witness("status")
        self.agree()

    # -- programs --------------------------------------------------------------------------------------

    def program(self, host: str, name: str, *words: object) -> Supervised:
        """Returns a program that does not run yet."""
        command = [*self._before_programs, *map(str, words)]
        return Supervised(self.lab.hosts[host], command, self.directory / f"{name}.log")

    def start(self, host: str, name: str, *words: object) -> Supervised:
        program = self.program(host, name, *words)
        program.start()
        return program

    def plan(self, name: str, /, **fields: object) -> Path:
        """Writes a file of orders for a program, which answers in NAME.json."""
        path, answer = self.directory / f"{name}.plan", self.directory / f"{name}.json"
        write_whole(path, {"endpoints": self.nodes.endpoints, "answer": str(answer), **fields})
        return path

    def witness(self, task: str, **fields: object) -> Supervised:
        """Starts a task of witness.py: "status" or "judge"."""
        plan = self.plan(task, directory=str(self.directory), **fields)
        return self.start(WITNESS, task, *PYTHON, "tests.lab.witness", task, plan)

    def complaints_of_processes(self, programs: Iterable[Supervised] = ()) -> list[str]:
        """Returns what the witness has found wrong, and which nodes and programs have ended by themselves."""
        ended = [each for each in (*self.nodes.by_name.values(), *programs) if each.exit_code() is not None]
        return [*self.nodes.complaints(), *(each.last_words() for each in ended)]

    # -- faults ----------------------------------------------------------------------------------------

    def cut_from_nodes(self, host: str) -> None:
        """Cuts both ways between a host and each other node. Clients still reach a node that is cut off."""
        for node in self.nodes.by_name.keys() - {host}:
            self.lab.switch.cut(host, node)
            self.lab.switch.cut(node, host)

    def heal(self) -> None:
        """Ends all faults of the network, and lets all nodes run."""
        self.lab.switch.heal()
        for node in self.nodes.by_name.values():
            node.resume()
            node.start()

    # -- waiting ---------------------------------------------------------------------------------------

    def supervise(self) -> None:
        """Runs at each look of a wait. A scenario restarts its programs here."""

    def until[T](self, condition: Callable[[], T | None], what: What) -> T:
        """Returns the first true result of `condition`. Raises WaitedInVain once the patience is used up."""

        def look() -> T | None:
            self.pass_time(LOOK_SECONDS)
            return condition()

        return wait_for(look, what, seconds=self.patience_seconds)

    def pass_time(self, seconds: float) -> None:
        until = time.monotonic() + seconds
        while time.monotonic() < until:
            time.sleep(min(seconds, LOOK_SECONDS))
            self.supervise()

    def leader(self) -> str:
        return self.until(self.nodes.leader, "a leader")

    def agree(self) -> int:
        """Waits until all nodes have the same leader and revision, and returns the revision."""
        since = time.monotonic()

        def agreed() -> list[int]:
            revision = self.nodes.agreed_revision(since)
            return [] if revision is None else [revision]  # which is 0 in an empty store

        return self.until(agreed, "equal revisions of all nodes")[0]
