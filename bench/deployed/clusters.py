"""Starts Assent as docs/deployment.md describes, and etcd likewise, and reads their processor time.

Knows the command lines of both. Every setting that is not an address or a file keeps its default.
"""

import contextlib
import os
import subprocess
import time
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

import psutil

from bench.deployed.hosts import Host, family

VOTERS = 3
USERS = ("heavy", "quiet")  # a load that runs alone is that of the first
CLIENT_PORT, PEER_PORT, WATCH_PORT, ETCD_PORT = 7001, 7101, 7201, 2379
_ETCD_PEER_PORT = 2380
_START_SECONDS = 60
_WAKE_SECONDS = 1.0  # for the members to find each other again, and perhaps to elect a leader


class Failed(Exception):
    """A server or a load did not do its part. The message says which."""


@dataclass(slots=True, frozen=True)
class Thread:
    number: int
    is_of_voter: bool  # of a voting node itself, not of its etcd proxy


class Cluster:
    """Servers on the first hosts. The last host is that of their clients."""

    def __init__(self, hosts: Sequence[Host], directory: Path, certificates: Path | None) -> None:
        *self.hosts, self.workstation = hosts
        self.directory = directory
        self.certificates = certificates  # None: no clients of etcd are served
        self._servers: list[subprocess.Popen[str]] = []
        self._stack = contextlib.ExitStack()

    def close(self) -> None:
        self._stack.close()

    def _start(self, number: int, command: Sequence[object]) -> None:
        with (self.directory / f"n{number}.log").open("w") as log:
            started = self.hosts[number - 1].running(
                command,
                # Unlike `assent cluster init`, this also founds the releases that are compared.
                env=os.environ | {"ASSENT_NO_FOUNDING": "false"},
                cwd=self.directory,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
            )
            self._servers.append(self._stack.enter_context(started))

    def _members(self, scheme: str, port: int) -> str:
        voters = enumerate(self.hosts[:VOTERS], 1)
        return ",".join(f"n{number}={scheme}://{host.address}:{port}" for number, host in voters)

    def processes(self) -> list[psutil.Process]:
        return [process for server in self._servers for process in family(server.pid)]

    def spent(self, processes: Sequence[psutil.Process]) -> dict[Thread, float]:
        """Returns the processor seconds of each thread so far."""
        voters = {server.pid for server in self._servers[:VOTERS]}
        try:
            return {
                Thread(number, process.pid in voters): seconds
                for process in processes
                for number, seconds in _threads(process)
            }
        except (psutil.Error, OSError) as error:
            raise Failed(f"a server has ended: {error}") from None

    def memory_mib(self) -> int:
        """Returns the memory of all servers, with shared pages counted once (PSS)."""
        memory = [each.memory_full_info() for each in self.processes()]
        return round(int(sum(getattr(each, "pss", each.uss) for each in memory)) / 2**20)

    def ends_of_logs(self) -> str:
        logs = sorted(self.directory.glob("n*.log"))
        return "\n".join(f"{log.name}: {line}" for log in logs for line in log.read_text().splitlines()[-5:])


def run_only(chosen: Cluster, clusters: Iterable[Cluster]) -> None:
    """Lets one cluster run, and stops the processes of the others."""
    for cluster in clusters:
        for process in cluster.processes() if cluster is not chosen else ():
            with contextlib.suppress(psutil.NoSuchProcess):  # its next trial reports it
                process.suspend()
    if stopped := [each for each in chosen.processes() if each.status() == psutil.STATUS_STOPPED]:
        for process in stopped:
            process.resume()
        time.sleep(_WAKE_SECONDS)


def _threads(process: psutil.Process) -> Iterator[tuple[int, float]]:
    if not Path("/proc/self/schedstat").exists():  # this counts nanoseconds; psutil has only clock ticks
        yield from ((each.id, each.user_time + each.system_time) for each in process.threads())
        return
    for task in Path(f"/proc/{process.pid}/task").iterdir():
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):  # the thread has just ended
            yield int(task.name), int((task / "schedstat").read_text().split()[0]) / 1e9


class Etcd(Cluster):
    """TLS between the members, and certificates of clients. It checks no rights."""

    def start(self, program: Path) -> None:
        tls = []
        for kind in ("--", "--peer-"):
            tls += [f"{kind}client-cert-auth", f"{kind}trusted-ca-file={self.certificates}/ca.pem"]
            tls += [f"{kind}cert-file={self.certificates}/server.pem"]
            tls += [f"{kind}key-file={self.certificates}/server-key.pem"]
        for number, host in enumerate(self.hosts[:VOTERS], 1):
            client, peer = (f"https://{host.address}:{port}" for port in (ETCD_PORT, _ETCD_PEER_PORT))
            flags = [f"--name=n{number}", f"--data-dir=n{number}"]
            flags += [f"--initial-cluster={self._members('https', _ETCD_PEER_PORT)}"]
            flags += [f"--listen-client-urls={client}", f"--advertise-client-urls={client}"]
            flags += [f"--listen-peer-urls={peer}", f"--initial-advertise-peer-urls={peer}"]
            self._start(number, [program, *flags, *tls, "--log-level=error"])


class Assent(Cluster):
    """Key files, users with rights, and an etcd proxy with TLS beside each voter."""

    program: Path
    learners = 0

    def start(self, program: Path) -> None:
        self.program = program
        self._command("keys", "new", "--endpoints", ",".join(self.endpoints(self.hosts[:VOTERS])))
        for number, host in enumerate(self.hosts[:VOTERS], 1):
            flags = [f"--cluster={self._members('tcp', PEER_PORT)}"]
            if self.certificates is not None:
                flags += [f"--etcd={host.address}:{ETCD_PORT}"]
                flags += [f"--etcd-tls-cert={self.certificates}/server.pem"]
                flags += [f"--etcd-tls-key={self.certificates}/server-key.pem"]
                flags += [f"--etcd-tls-client-ca={self.certificates}/ca.pem"]
            self._start_node(number, flags)
        for user in USERS:
            self._as_root("user", "add", user, "--write", "/")

    def add_learners(self, count: int) -> None:
        """Makes it `count` learners."""
        numbers = range(VOTERS + self.learners + 1, VOTERS + count + 1)
        peers = {number: f"tcp://{self.hosts[number - 1].address}:{PEER_PORT}" for number in numbers}
        for number, peer in peers.items():
            self._start_node(number, [f"--peer={peer}"])
        for number, peer in peers.items():
            self._as_root("member", "add", f"n{number}", peer, "--learner")
        self.learners = count

    @staticmethod
    def endpoints(hosts: Sequence[Host]) -> list[str]:
        return [f"tcp://{host.address}:{CLIENT_PORT}" for host in hosts]

    def _start_node(self, number: int, flags: Sequence[str]) -> None:
        address = self.hosts[number - 1].address
        own = [f"--name=n{number}", f"--data-dir=n{number}", "--keys=cluster.key"]
        own += [f"--client=tcp://{address}:{CLIENT_PORT}", f"--watch=tcp://{address}:{WATCH_PORT}"]
        self._start(number, [self.program, "node", *own, *flags])

    def _as_root(self, *words: str) -> None:
        self._command("--keys=root.key", f"--timeout={_START_SECONDS}", *words)

    def _command(self, *words: str) -> None:
        with self.workstation.running(
            [self.program, *words], cwd=self.directory, stdout=subprocess.PIPE, stderr=subprocess.STDOUT
        ) as process:
            said, _ = process.communicate(timeout=2 * _START_SECONDS)
        if process.returncode:
            raise Failed(f"`assent {' '.join(words)}` failed: {said.strip()}")


def make_certificates(directory: Path, hosts: Sequence[Host]) -> None:
    """Writes a certificate authority, one certificate for all servers, and one for each user."""

    def make(name: str, *options: str) -> None:
        key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", f"{name}-key.pem"]
        command = ["openssl", "req", "-x509", *key, "-subj", f"/CN={name}", "-out", f"{name}.pem", *options]
        done = subprocess.run(command, cwd=directory, capture_output=True, text=True, timeout=_START_SECONDS)
        if done.returncode:
            raise Failed(f"openssl 3 or newer is needed: {done.stderr.strip().splitlines()[0]}")

    signed = ("-CA", "ca.pem", "-CAkey", "ca-key.pem", "-addext", "basicConstraints=CA:FALSE")
    # On the loopback interface, etcd's members see each other come from 127.0.0.1.
    addresses = ",".join(f"IP:{address}" for address in ("127.0.0.1", *(host.address for host in hosts)))
    make("ca")
    make("server", *signed, "-addext", f"subjectAltName={addresses}")
    for user in USERS:
        make(user, *signed)
