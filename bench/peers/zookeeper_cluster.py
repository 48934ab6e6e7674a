"""Three ZooKeeper servers on free loopback ports, for a run beside Assent and etcd.

Knows ZooKeeper's settings and its command `srvr`, and nothing of Assent. The servers are those of Debian's
package `zookeeper`, with its defaults. Each process that is started is ended by its own process id.
"""

from __future__ import annotations

import contextlib
import shutil
import signal
import socket
import subprocess
import time
from pathlib import Path
from types import TracebackType

from kvstore.testing.ports import free_ports

JARS = Path("/usr/share/java")
START_SECONDS = 60.0
STOP_SECONDS = 10.0
SHOWN_LOG_LINES = 20
_SETTINGS = """\
tickTime=2000
initLimit=10
syncLimit=5
maxClientCnxns=0
admin.enableServer=false
dataDir={directory}
clientPortAddress=127.0.0.1
clientPort={client}
{servers}
"""


class ZooKeeperFailed(Exception):
    """ZooKeeper did not do what a benchmark needs; the message says what, and where its log is."""


def zookeeper_version() -> str | None:
    """Returns text such as "ZooKeeper 3.8.0", or None if the package is not installed."""
    found = sorted(JARS.glob("zookeeper-[0-9]*.jar"))
    if not found or shutil.which("java") is None:
        return None
    return "ZooKeeper " + found[-1].stem.removeprefix("zookeeper-")


def ends_of_logs(directory: Path) -> str:
    """Returns the last lines that each server wrote, without the frames of Java's stack traces."""
    shown = []
    for log in sorted(directory.glob("*.log")):
        lines = [line for line in log.read_text(errors="replace").splitlines() if not line.startswith("\t")]
        shown += [f"{log.name}: {line}" for line in lines[-SHOWN_LOG_LINES:]]
    return "\n".join(shown)


class ZooKeeperCluster:
    """Owns its server processes from `__enter__` to `__exit__`; data and logs live in `directory`."""

    def __init__(self, directory: Path, size: int = 3) -> None:
        ports = free_ports(3 * size)
        self.directory = directory
        self.names = [f"z{number}" for number in range(1, size + 1)]
        self.addresses = {name: ("127.0.0.1", port) for name, port in zip(self.names, ports)}
        pairs = zip(ports[size : 2 * size], ports[2 * size :])
        self._servers = "\n".join(
            f"server.{number}=127.0.0.1:{peer}:{election}"
            for number, (peer, election) in enumerate(pairs, start=1)
        )
        self._processes: dict[str, subprocess.Popen[bytes]] = {}

    def __enter__(self) -> ZooKeeperCluster:
        self.directory.mkdir(parents=True, exist_ok=True)
        try:
            for name in self.names:
                self.start(name)
            self.wait_for_leader(START_SECONDS)
        except BaseException:
            self.stop()
            raise
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.stop()

    def start(self, name: str) -> None:
        directory = self.directory / name
        directory.mkdir(exist_ok=True)
        (directory / "myid").write_text(name.removeprefix("z"))
        client = self.addresses[name][1]
        settings = directory / "zoo.cfg"
        settings.write_text(_SETTINGS.format(directory=directory, client=client, servers=self._servers))
        main = "org.apache.zookeeper.server.quorum.QuorumPeerMain"
        path = f"{JARS / 'zookeeper.jar'}:{JARS / 'slf4j-simple.jar'}"
        quiet = "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn"
        command = ["java", quiet, "-cp", path, main, str(settings)]
        with (self.directory / f"{name}.log").open("ab") as log:
            self._processes[name] = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=log, stderr=log
            )

    def stop(self) -> None:
        processes = list(self._processes.values())
        self._processes.clear()
        for process in processes:
            process.send_signal(signal.SIGTERM)
        deadline = time.monotonic() + STOP_SECONDS
        for process in processes:
            try:
                process.wait(max(0.0, deadline - time.monotonic()))
            except subprocess.TimeoutExpired:
                process.kill()
                process.wait(STOP_SECONDS)

    def wait_for_leader(self, timeout_seconds: float = 10.0) -> str:
        """Returns the name of the leader, once all servers follow it."""
        deadline = time.monotonic() + timeout_seconds
        while time.monotonic() < deadline:
            modes = {name: self._mode(name) for name in self._processes}
            leaders = [name for name, mode in modes.items() if mode == "leader"]
            if leaders and all(mode in ("leader", "follower") for mode in modes.values()):
                return leaders[0]
            time.sleep(0.1)
        raise ZooKeeperFailed(f"no leader after {timeout_seconds:.0f} s: see {self.directory}/*.log")

    def _mode(self, name: str) -> str:
        """Returns what a server says it is, or "" if it does not serve."""
        answer = b""
        with (
            contextlib.suppress(OSError),
            socket.create_connection(self.addresses[name], timeout=1.0) as connection,
        ):
            connection.sendall(b"srvr")
            while part := connection.recv(4096):
                answer += part
        found = [line for line in answer.decode().splitlines() if line.startswith("Mode: ")]
        return found[0].removeprefix("Mode: ") if found else ""
