"""A cluster of real nodes, each a process of its own on loopback, for benchmarks and tests.

Nodes can be killed, paused and started again. This module knows the command line of a node and its status,
and nothing of its inside. Rules: every wait has a deadline. Every process is ended by its own process id,
even when a run fails. After a failure, the ends of the logs are printed.
"""

import contextlib
import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from types import TracebackType
from typing import Any, Self

import psutil

from kvstore.loadgen.status import node_status
from kvstore.protocol.endpoints import spans_machines
from kvstore.system.key_files import ClientKeys
from kvstore.testing.ports import free_ports
from tests.harness.waiting import WAIT_SECONDS, WaitedInVain, wait_for

ROOT = Path(__file__).resolve().parents[2]
STOP_SECONDS = 5.0  # at the end, between SIGTERM and SIGKILL
LOG_TAIL_LINES = 30
_STATUS_SECONDS = 3.0  # a node that runs answers within this time, even on a machine that stalls
_GLANCE_SECONDS = 0.3  # for those who ask again and again


class ClusterFailed(Exception):
    """The cluster did not reach the expected state in time, or a node ended by itself."""


class ProcessCluster:
    """Owns its node processes from `__enter__` to `__exit__`.

    Data and logs are below `directory`, and stay there. Nodes are called n1, n2, …; `endpoints` are their
    client endpoints. Every node is started with `arguments`. The cluster also has `absent` members, which
    count for the quorum and never start.
    """

    working_directory: Path | None = None  # of the nodes; by default, their program's

    def __init__(
        self, directory: Path, size: int = 3, *, absent: int = 0, arguments: Sequence[str] = ()
    ) -> None:
        ports = iter(free_ports(3 * size + absent))
        self.directory = directory
        members = [f"n{number}" for number in range(1, size + absent + 1)]
        self.names = members[:size]
        self.absent = members[size:]
        self.peer_endpoints = {name: f"tcp://127.0.0.1:{next(ports)}" for name in members}
        self.client_endpoints = {name: f"tcp://127.0.0.1:{next(ports)}" for name in self.names}
        self.watch_endpoints = {name: f"tcp://127.0.0.1:{next(ports)}" for name in self.names}
        self.arguments = list(arguments)  # of every node that is started from now on
        self._processes: dict[str, subprocess.Popen[bytes]] = {}  # those started and not ended by us

    @property
    def endpoints(self) -> list[str]:
        return list(self.client_endpoints.values())

    def __enter__(self) -> Self:
        self.directory.mkdir(parents=True, exist_ok=True)
        try:
            for name in self.names:
                self.start(name)
            self.wait_for_leader(WAIT_SECONDS)
        except BaseException:
            self.print_logs()
            self.stop()
            raise
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if kind is not None:
            self.print_logs()
        self.stop()

    # ---- one node

    def start(self, name: str) -> None:
        """Starts a node, and does not wait until it serves."""
        assert name not in self._processes, f"{name} is running"
        flags = {
            "--name": name,
            "--data-dir": str(self.data_directory(name)),
            "--peer": self.peer_endpoints[name],
            "--client": self.client_endpoints[name],
            "--watch": self.watch_endpoints[name],
            **self.membership_flags(),
        }
        command = [
            sys.executable,
            "-m",
            self.module_of(name),
            "node",
            *(word for pair in flags.items() for word in pair),
        ]
        # What is set for a node of the developer's own must not reach these.
        environment = {key: value for key, value in os.environ.items() if not key.startswith("ASSENT_")}
        if spans_machines(self.peer_endpoints.values()):  # as host names may, so the nodes would wait
            environment["ASSENT_NO_FOUNDING"] = "false"
        program = self.program_of(name)
        environment["PYTHONPATH"] = str(program)
        with self.log(name).open("ab") as log:
            self._processes[name] = subprocess.Popen(
                [*command, *self.arguments], cwd=self.working_directory or program, env=environment,
                stdin=subprocess.DEVNULL, stdout=log, stderr=log,
            )  # fmt: skip

    def module_of(self, name: str) -> str:
        """The module to run as the node. Tests replace it."""
        return "kvstore.cli"

    def program_of(self, name: str) -> Path:
        """The directory with the packages that the node runs. Tests replace it."""
        return ROOT

    def membership_flags(self) -> dict[str, str]:
        """The flags that tell a node the members. Here all begin together and know each other."""
        return {"--cluster": ",".join(f"{peer}={where}" for peer, where in self.peer_endpoints.items())}

    def kill(self, name: str) -> None:
        """Sends SIGKILL, and returns when the process has ended."""
        process = self._processes.pop(name)
        process.kill()
        process.wait(WAIT_SECONDS)

    def terminate(self, name: str, timeout_seconds: float = WAIT_SECONDS) -> int:
        """Sends SIGTERM and returns the exit code. Raises ClusterFailed if the node does not end in time."""
        process = self._processes.pop(name)
        process.terminate()
        try:
            return process.wait(timeout_seconds)
        except subprocess.TimeoutExpired:
            process.kill()
            process.wait(WAIT_SECONDS)
            raise ClusterFailed(f"{name} did not end within {timeout_seconds} s of SIGTERM") from None

    def ask_to_end(self, name: str) -> None:
        """Sends SIGTERM and does not wait. `terminate` waits for the end."""
        self._processes[name].terminate()

    def restart(self, name: str) -> None:
        """Starts a node again, with the same data and ports. Ends it first if it runs."""
        if name in self._processes:
            self.terminate(name)
        self.start(name)

    def restart_all(self, timeout_seconds: float = WAIT_SECONDS) -> None:
        """Restarts all nodes. Returns when each has caught up with a leader that all know."""
        for name in [name for name in self.names if name in self._processes]:
            self.terminate(name)
        for name in self.names:
            self.start(name)
        self.wait_for_leader(timeout_seconds)
        for name in self.names:
            self.wait_until_caught_up(name, timeout_seconds)

    def pause(self, name: str) -> None:
        self._processes[name].send_signal(signal.SIGSTOP)

    def resume(self, name: str) -> None:
        self._processes[name].send_signal(signal.SIGCONT)

    def is_running(self, name: str) -> bool:
        process = self._processes.get(name)
        return process is not None and process.poll() is None

    def pid(self, name: str) -> int:
        return self._processes[name].pid

    def resident_bytes(self, name: str) -> int:
        return int(psutil.Process(self.pid(name)).memory_info().rss)

    def cpu_seconds(self, name: str) -> float:
        """Returns a node's processor time since its start. Asks the system, as a busy node answers late."""
        times = psutil.Process(self.pid(name)).cpu_times()
        return float(times.user + times.system)

    def data_directory(self, name: str) -> Path:
        return self.directory / name

    def log(self, name: str) -> Path:
        return self.directory / f"{name}.log"

    # ---- what the nodes say

    def client_keys(self) -> ClientKeys | None:
        """What a client needs to be let in."""
        return None

    def status(self, name: str, timeout_seconds: float = _STATUS_SECONDS) -> dict[str, Any] | None:
        """The node's status, or None if it does not answer."""
        if not self.is_running(name):
            return None
        return node_status(self.client_endpoints[name], timeout_seconds, self.client_keys())

    def leader(self) -> str | None:
        """The node that says it leads. If two do, the one with the higher term."""
        answers = [status for name in self.names if (status := self.status(name))]
        leaders = [status for status in answers if status["role"] == "leader"]
        return str(max(leaders, key=lambda status: int(status["term"]))["node"]) if leaders else None

    def terms(self) -> dict[str, int]:
        """The term of each node that answers."""
        return {name: int(status["term"]) for name in self.names if (status := self.status(name))}

    def wait_for_leader(self, timeout_seconds: float = WAIT_SECONDS) -> str:
        """Waits until a quorum answers and all that answer name the same leader. Returns its name."""

        def agreed() -> str | None:
            answers = [status for name in self.names if (status := self.status(name, _GLANCE_SECONDS))]
            leaders = {status["leader"] for status in answers}
            if 2 * len(answers) <= len(self.peer_endpoints) or len(leaders) != 1:
                return None
            [leader] = leaders
            return leader if leader and self.is_running(leader) else None

        return str(self._wait("a leader that all agree on", timeout_seconds, agreed))

    def wait_until_caught_up(self, name: str, timeout_seconds: float = WAIT_SECONDS) -> None:
        """Waits until the node has applied all that was committed anywhere at the time of the call."""
        reached = [status["commit_index"] for other in self.names if (status := self.status(other))]
        target = max(reached, default=0)

        def caught_up() -> bool:
            status = self.status(name)
            return status is not None and status["applied_index"] >= target

        self._wait(f"{name} to apply index {target}", timeout_seconds, caught_up)

    def wait_for_storage_ids(self, timeout_seconds: float = WAIT_SECONDS) -> None:
        """Waits until the log names each member's data directory. From then on, no other one is accepted."""

        def are_known() -> bool:
            return all((self.status(name) or {}).get("storages_known") for name in self.names)

        self._wait("storage ids", timeout_seconds, are_known)

    def wait_for(self, what: str, ready: Callable[[], Any], timeout_seconds: float = WAIT_SECONDS) -> Any:
        """Waits until `ready` returns a true value. Raises ClusterFailed if time is up or a node ends."""
        return self._wait(what, timeout_seconds, ready)

    def _wait(self, what: str, timeout_seconds: float, ready: Callable[[], Any]) -> Any:
        def look() -> Any:
            # Looked at first, because `ready` may be waiting for just that end.
            has_ended = any(process.poll() is not None for process in self._processes.values())
            if not (answer := ready()) and has_ended:
                self._check_processes()
            return answer

        try:
            return wait_for(look, what, seconds=timeout_seconds)
        except WaitedInVain as error:
            raise ClusterFailed(f"{error}; logs in {self.directory}") from None

    def _check_processes(self) -> None:
        for name, process in self._processes.items():
            if process.poll() is not None:
                raise ClusterFailed(
                    f"{name} ended by itself with {process.returncode}: {self.log_tail(name)}"
                )

    # ---- the end

    def stop(self) -> None:
        """Ends every process with SIGTERM, then with SIGKILL. May be called twice."""
        processes = list(self._processes.values())
        self._processes.clear()
        for process in processes:
            process.send_signal(signal.SIGCONT)  # a paused one could not be asked
            process.terminate()
        deadline = time.monotonic() + STOP_SECONDS
        for process in processes:
            with contextlib.suppress(subprocess.TimeoutExpired):
                process.wait(max(0.0, deadline - time.monotonic()))
        for process in processes:
            if process.poll() is None:
                process.kill()
                process.wait(WAIT_SECONDS)

    def log_tail(self, name: str, lines: int = LOG_TAIL_LINES) -> str:
        """The last lines of the node's log, of at most 64 KiB."""
        if not self.log(name).exists():
            return ""
        with self.log(name).open("rb") as log:
            log.seek(max(0, log.seek(0, os.SEEK_END) - 65_536))
            return b"\n".join(log.read().splitlines()[-lines:]).decode(errors="replace")

    def print_logs(self) -> None:
        for name in self.names:
            print(f"---- {self.log(name)}\n{self.log_tail(name)}", file=sys.stderr)
