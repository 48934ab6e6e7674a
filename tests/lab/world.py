"""The world of each scenario: nodes on hosts of a lab, a witness of what they say, and programs beside them.

    with open_lab(directory, "apps") as lab:
        world = World(lab, directory)
        world.begin()
        world.start("apps", "writer", *PYTHON, "some.module", world.endpoints)
        world.nodes.by_name[world.leader()].kill()

A scenario derives from `World`, and adds its own programs, faults and checks. Each process appends its
output to NAME.log in the directory, which all hosts see.
"""

import shlex
import shutil
import sys
import time
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any, Final, NamedTuple

from kvstore.system.key_files import ClusterKeys, new_pair, write_client_keys, write_cluster_keys
from tests.harness.waiting import WaitedInVain, What
from tests.lab.clock import Clock
from tests.lab.files import write_whole
from tests.lab.hosts import Lab
from tests.lab.processes import Nodes, Supervised

NODES: Final = ("n1", "n2", "n3")
WITNESS: Final = "witness"  # a host that no fault hits
PYTHON: Final = (sys.executable, "-m")
ASSENT: Final = (*PYTHON, "kvstore.cli")


class Ended(NamedTuple):
    code: int
    output: str
    errors: str


def open_lab(directory: Path, *hosts: str, isolated: bool | None = True, disk_bytes: int = 1 << 30) -> Lab:
    """Returns a lab with hosts for the nodes, for the witness, and for these programs.

    The scenario's own process reaches the nodes only if the hosts are not isolated.
    """
    return Lab(directory / "hosts", [*NODES, *hosts, WITNESS], isolated=isolated, disk_bytes=disk_bytes)


class World:
    """Owns one cluster. `options` are those of `Nodes`. With keys, each program is root."""

    patience_seconds = 90.0  # for anything that has to come; it only ends a run that hangs
    look_seconds = 0.2

    def __init__(
        self, lab: Lab, directory: Path, *, size: int = 3, has_keys: bool = False, **options: Any
    ) -> None:
        self.lab, self.directory = lab, directory
        self.hosts = [lab.hosts[name] for name in NODES[:size]]
        self.clock, self._looked_at = Clock(), time.monotonic()
        self.environment: list[str] = []  # of programs, as NAME=VALUE
        if has_keys:
            keys, options["keys"] = ClusterKeys(new_pair()), directory / "cluster.key"
            write_cluster_keys(options["keys"], keys)
            write_client_keys(directory / "root.key", keys.root_client())
            self.environment.append(f"ASSENT_KEYS={directory / 'root.key'}")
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
        command = ["env", *self.environment, *map(str, words)]
        return Supervised(self.lab.hosts[host], command, self.directory / f"{name}.log")

    def start(self, host: str, name: str, *words: object) -> Supervised:
        program = self.program(host, name, *words)
        program.start()
        return program

    def run(self, host: str, *words: object, typed: str = "/dev/null") -> Ended:
        """Runs a command to its end, with the file `typed` as its input. `commands.log` gets what it said."""
        output, line = self.directory / "command.out", shlex.join(map(str, words))
        redirected = f"exec {line} <{shlex.quote(typed)} >{shlex.quote(str(output))}"
        command = self.start(host, "command", "sh", "-c", redirected)
        code = self.wait_for_end(command, line)
        ended = Ended(code, output.read_text(errors="replace"), command.log.read_text(errors="replace"))
        command.log.unlink()
        with (self.directory / "commands.log").open("a") as log:
            log.write(f"{time.strftime('%FT%TZ', time.gmtime())} {line}: {code}\n")
            log.write(f"{ended.output[:4000]}{ended.errors}\n")
        return ended

    def output_of(self, host: str, *words: object, typed: str = "/dev/null") -> str:
        """Runs a command that has to succeed."""
        ended = self.run(host, *words, typed=typed)
        if ended.code:
            raise WaitedInVain(f"`{' '.join(map(str, words))}` ended with {ended.code}: {ended.errors}")
        return ended.output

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

    def terminate(self, program: Supervised) -> int:
        """Sends SIGTERM to a node or program, and returns its exit code."""
        program.process.terminate()
        return self.wait_for_end(program, f"{program.log.stem} after SIGTERM")

    def data_of(self, node: str) -> Path:
        host = self.lab.hosts[node]
        return host.outside(host.directory / "data")

    def lose_disk(self, node: str) -> None:
        """The node stays down."""
        self.nodes.by_name[node].kill()
        shutil.rmtree(self.data_of(node))

    def slow_disk(self, node: str, **slowness: float) -> None:
        """Needs the program ailing_node.py, which explains the fields. Without any, the disk is well."""
        write_whole(self.data_of(node).with_name("slow"), slowness)

    def heal(self) -> None:
        """Ends all faults of the network, and lets all nodes run."""
        if self.lab.is_isolated:
            self.lab.switch.heal()
        for node in self.nodes.by_name.values():
            node.resume()
            node.start()

    # -- waiting ---------------------------------------------------------------------------------------

    def supervise(self) -> None:
        """Runs at each look of a wait. A scenario restarts its programs here."""

    def pass_time(self, seconds: float) -> None:
        until = self._read_clock() + seconds
        while self.clock.now < until:
            time.sleep(min(seconds, self.look_seconds))
            self._read_clock()
            self.supervise()

    def _read_clock(self) -> float:
        before, self._looked_at = self._looked_at, time.monotonic()
        self.clock.advance(self._looked_at - before)
        return self.clock.now

    def until[T](
        self, condition: Callable[[], T | None], what: What, *, seconds: float = 0, pause_seconds: float = 0
    ) -> T:
        """Returns the first true result of `condition`. Raises WaitedInVain after `seconds`, or the patience.

        A condition that is dear gets a longer pause between its calls.
        """
        seconds = seconds or self.patience_seconds
        give_up_at = self._read_clock() + seconds
        self.pass_time(self.look_seconds)
        while not (result := condition()):
            if self.clock.now > give_up_at:
                raise WaitedInVain(f"waited {seconds:g} s in vain for {what() if callable(what) else what}")
            self.pass_time(pause_seconds or self.look_seconds)
        return result

    def wait_for_end(self, program: Supervised, what: str) -> int:
        """Returns the exit code. Nobody takes this end for a fault."""
        process, program.process = program.process, None
        self.until(lambda: process.poll() is not None, f"the end of {what}")
        return process.returncode

    def leader(self) -> str:
        return self.until(self.nodes.leader, "a leader")

    def agree(self) -> int:
        """Waits until all nodes have the same leader and revision, and returns the revision."""
        since = time.monotonic()

        def agreed() -> list[int]:
            revision = self.nodes.agreed_revision(since)
            return [] if revision is None else [revision]  # which is 0 in an empty store

        return self.until(agreed, "equal revisions of all nodes")[0]
