"""The processes of a run: nodes, proxies, clients and witness, each on its host.

Knows the command line of a node, and which processes should run. It tells which of them ended though nobody
killed them. Nodes can be killed, started, paused and resumed by name, as the faults want it.
"""

import signal
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

import psutil

from tests.lab.faults import PROXY
from tests.lab.files import read_whole
from tests.lab.hosts import FOUNDS_UNASKED, Host

ROOT = Path(__file__).resolve().parents[2]
CLIENT_PORT, PEER_PORT, WATCH_PORT = 7001, 7101, 7201
ETCD_PORT = 2379
LIFE = "ASSENT_LAB_LIFE"  # in the environment of a process: how often it was started
LOG_TAIL_LINES = 15
# How a node may end by itself, to be started again: exit code, words of its log, and the cause. A silent name
# server is no such cause: nodes wait for their own names.
EXPLAINED_ENDS: Final = ((13, "No space left on device", "a disk was full"),)
FRESH_SECONDS = 1.0  # how old a status may be
# Small, so that nodes take and send snapshots all the time.
NODE_FLAGS: Final = ("--snapshot-interval-entries", "3000", "--trailing-entries", "300")


@dataclass(slots=True)
class Supervised:
    """One process that runs again and again. Owned by a run."""

    host: Host
    arguments: list[str]
    log: Path
    life: int = 0  # how often it was started
    process: subprocess.Popen[bytes] | None = None  # None: it was killed
    is_paused: bool = False
    is_proxy: bool = False

    @property
    def name(self) -> str:
        return PROXY.format(self.host.name) if self.is_proxy else self.host.name

    def start(self, open_files: int | None = None) -> None:
        if self.process is None:
            self.life += 1
            environment = {"PYTHONPATH": str(ROOT), LIFE: str(self.life)}
            self.process = self.host.start(
                self.arguments, self.log, environment=environment, open_files=open_files
            )

    def kill(self) -> None:
        process, self.process = self.process, None
        self.is_paused = False
        if process is not None:
            process.kill()
            process.wait()

    def restart(self) -> None:
        self.kill()
        self.start()

    def pause(self) -> None:
        if self.process is not None:
            self.process.send_signal(signal.SIGSTOP)
            self.is_paused = True

    def resume(self) -> None:
        if self.process is not None:
            self.process.send_signal(signal.SIGCONT)
            self.is_paused = False

    def exit_code(self) -> int | None:
        """Of a process that ended by itself."""
        return None if self.process is None else self.process.poll()

    def cause_of_end(self) -> str | None:
        """Why a process ended that should run; None if nothing explains it."""
        log = self.log_tail()
        return next(
            (cause for code, words, cause in EXPLAINED_ENDS if code == self.exit_code() and words in log),
            None,
        )

    def measure(self, name: str) -> Iterator[tuple[str, int, dict[str, int]]]:
        """Yields the name, the id and the amounts of the process, and of each child that a node has."""
        if self.process is None or self.process.poll() is not None:
            return
        with suppress(psutil.Error):  # it has just ended, or the system does not show it to this user
            parent = psutil.Process(self.process.pid)
            for each in (parent, *parent.children()):
                role = [word for word in each.cmdline() if word in ("etcd", "http") and each is not parent]
                memory, descriptors, threads = each.memory_info().rss, each.num_fds(), each.num_threads()
                amounts = {"memory": memory, "descriptors": descriptors, "threads": threads}
                yield " ".join([name, *role]), each.pid, amounts

    def last_words(self) -> str:
        return f"{self.log.stem} ended by itself with {self.exit_code()}:\n{self.log_tail()}"

    def log_tail(self) -> str:
        lines = self.log.read_text(errors="replace").splitlines() if self.log.exists() else []
        return "\n".join(lines[-LOG_TAIL_LINES:])


class Nodes:
    """The nodes of the cluster."""

    def __init__(
        self,
        hosts: Sequence[Host],
        logs: Path,
        status: Path,
        *,
        has_names: bool = False,
        has_seeds: bool = False,
        program: str = "kvstore.cli",
        keys: Path | None = None,
        python: Sequence[str] = (sys.executable,),
        flags: Sequence[str] = NODE_FLAGS,
    ) -> None:
        self._status = status
        access = ["--insecure"] if keys is None else ["--keys", str(keys)]
        program_words = [*FOUNDS_UNASKED, *python, "-m", program, "node", *access, *flags]
        where = {host.name: host.name if has_names else host.address for host in hosts}
        if has_seeds:
            program_words += ["--seeds", ",".join(f"{place}:{PEER_PORT}" for place in where.values())]
        else:
            members = (f"{name}=tcp://{place}:{PEER_PORT}" for name, place in where.items())
            program_words += ["--cluster", ",".join(members)]
        self.by_name = {
            host.name: Supervised(
                host, [*program_words, *_flags(host, where[host.name])], logs / f"{host.name}.log"
            )
            for host in hosts
        }
        self.endpoints = {host.name: f"tcp://{host.address}:{CLIENT_PORT}" for host in hosts}

    def leader(self) -> str | None:
        """The node that says it leads; of two, the one with the higher term."""
        leaders = [status for status in self.statuses().values() if status and status["role"] == "leader"]
        return str(max(leaders, key=lambda status: int(status["term"]))["node"]) if leaders else None

    def statuses(self) -> dict[str, dict[str, Any] | None]:
        """What the witness was last told by each node. Nothing if that is old."""
        found = read_whole(self._status)
        if not found or time.monotonic() - found["asked_at"] > FRESH_SECONDS:
            return {}
        nodes: dict[str, dict[str, Any] | None] = found["nodes"]
        return nodes

    def complaints(self) -> list[str]:
        """What the witness found wrong in the statuses so far."""
        return list(read_whole(self._status).get("complaints", []))

    def agreed_revision(self, since: float) -> int | None:
        """The revision of all nodes, once they have the same one and the same leader. Each was asked after
        `since`."""
        found = read_whole(self._status)
        if not found or found["asked_at"] < since:
            return None
        known = [status for status in found["nodes"].values() if status is not None]
        agreed = {(status["leader"], status["revision"]) for status in known}
        if len(known) < len(self.by_name) or len(agreed) > 1:
            return None
        [(leader, revision)] = agreed
        return int(revision) if leader else None


def proxy_of(host: Host, logs: Path, program: str = "kvstore.cli") -> Supervised:
    """A proxy that is told only the node of its host. It is not that node's child, so each can fail alone."""
    flags = [f"--endpoints=tcp://{host.address}:{CLIENT_PORT}", f"--listen={host.address}:{ETCD_PORT}"]
    command = [sys.executable, "-m", program, "etcd", "--insecure", *flags]
    return Supervised(host, command, logs / f"{host.name}-proxy.log", is_proxy=True)


class Victims:
    """Nodes, proxies and clients, as the faults of a run know them: by name."""

    def __init__(self, nodes: Nodes, others: Sequence[Supervised]) -> None:
        self._by_name = nodes.by_name | {each.name: each for each in others}
        self.leader = nodes.leader

    def kill(self, name: str) -> None:
        self._by_name[name].kill()

    def start(self, name: str) -> None:
        self._by_name[name].start()

    def pause(self, name: str) -> None:
        self._by_name[name].pause()

    def resume(self, name: str) -> None:
        self._by_name[name].resume()


def _flags(host: Host, place: str) -> list[str]:
    """A host with a network of its own has several addresses, and clients use all of them."""
    any_address = "[::]" if host.pid else host.address
    flags = {
        "--name": host.name,
        "--data-dir": str(host.directory / "data"),
        "--peer": f"tcp://{place}:{PEER_PORT}",
        "--client": f"tcp://{any_address}:{CLIENT_PORT}",
        "--watch": f"tcp://{any_address}:{WATCH_PORT}",
    }
    return [word for flag in flags.items() for word in flag]
