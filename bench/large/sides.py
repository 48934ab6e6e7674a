"""Three nodes of Assent and of etcd behind the same few calls.

Both have their defaults, except that etcd has a larger quota and Assent has etcd's election timeout.
"""

import contextlib
import json
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Protocol

import psutil

from bench.large.logs import Logs
from bench.peers.etcd_cluster import EtcdCluster, call
from kvstore.testing.ports import free_ports
from tests.harness.process_cluster import ROOT, ClusterFailed, ProcessCluster

PATIENCE_SECONDS = 1800.0
ELECTION_TIMEOUT_MS = 1000  # three nodes share one disk here, whose stalls often exceed the default
_ETCD_QUOTA = "--quota-backend-bytes=8589934592"


class Side(Protocol):
    names: list[str]

    def etcd_endpoints(self) -> list[str]: ...
    def leader(self) -> str | None: ...
    def term(self) -> int: ...
    def own_revision(self, name: str) -> int: ...
    def resident_bytes(self, name: str) -> int: ...
    def kill(self, name: str) -> None: ...
    def start(self, name: str) -> None: ...
    def save(self, file: Path) -> None: ...


def work(program: Path, endpoints: list[str], **job: object) -> dict[str, Any]:
    """Runs fill.go, and returns what it says."""
    command = [str(program), json.dumps({"endpoints": endpoints, **job})]
    done = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE_SECONDS)
    if done.returncode:
        raise ClusterFailed(f"the load {job} failed: {done.stderr.strip()[-500:]}")
    said: dict[str, Any] = json.loads(done.stdout)
    return said


class Etcd(EtcdCluster):
    def __init__(self, binary: Path, directory: Path, load: Path) -> None:
        super().__init__(binary, directory, arguments=[_ETCD_QUOTA])
        self._load = load

    def etcd_endpoints(self) -> list[str]:
        return list(self.urls.values())

    def term(self) -> int:
        return int(call(self.etcd_endpoints()[0], "maintenance/status", {}, 60.0)["raftTerm"])

    def own_revision(self, name: str) -> int:
        with contextlib.suppress(OSError, ValueError, KeyError):
            return int(call(self.urls[name], "maintenance/status", {}, 1.0)["header"]["revision"])
        return 0

    def save(self, file: Path) -> None:
        work(self._load, self.etcd_endpoints()[:1], work="save", file=str(file))


class Assent(ProcessCluster):
    def __init__(self, directory: Path, checkout: Path = ROOT) -> None:
        super().__init__(directory)
        self._checkout = checkout
        self._proxies = {name: f"127.0.0.1:{port}" for name, port in zip(self.names, free_ports(3))}
        self._program = directory / "program"  # the checkout's packages, beside this tree's timed_node.py
        self._program.mkdir(parents=True)
        for package in ("actors", "raft", "kvstore", "assentd"):
            (self._program / package).symlink_to(checkout.resolve() / package)
        shutil.copy(Path(__file__).with_name("timed_node.py"), self._program)

    def module_of(self, name: str) -> str:
        return "timed_node"

    def program_of(self, name: str) -> Path:
        return self._program

    def start(self, name: str) -> None:
        self.arguments = [f"--etcd={self._proxies[name]}", f"--election-timeout-ms={ELECTION_TIMEOUT_MS}"]
        super().start(name)

    def kill(self, name: str) -> None:
        proxies = psutil.Process(self.pid(name)).children()
        super().kill(name)
        for proxy in proxies:
            with contextlib.suppress(psutil.NoSuchProcess):
                proxy.kill()

    def etcd_endpoints(self) -> list[str]:
        return list(self._proxies.values())

    def term(self) -> int:
        return max(self.terms().values())

    def own_revision(self, name: str) -> int:
        return int((self.status(name, 1.0) or {}).get("revision", 0))

    def stored_bytes(self, name: str) -> int:
        """The size of keys, values and history."""
        status = self.wait_for(f"the status of {name}", lambda: self.status(name))
        return int(status["store_bytes"] + status["history_bytes"])

    def logs(self) -> Logs:
        return Logs.parse({name: self.log(name).read_text(errors="replace") for name in self.names})

    def save(self, file: Path) -> None:
        with self._command("snapshot", "save", str(file)):
            pass

    @contextlib.contextmanager
    def rebuilding(self, name: str) -> Iterator[None]:
        """Starts a node on an empty disk, and gives it its place back."""
        self.kill(name)
        shutil.rmtree(self.data_directory(name))
        self.start(name)
        self.wait_for(f"{name} to answer", lambda: self.status(name))
        with self._command(f"--timeout={PATIENCE_SECONDS}", "member", "replace", name):
            yield

    @contextlib.contextmanager
    def _command(self, *words: str) -> Iterator[None]:
        command = [sys.executable, "-m", "kvstore.cli", f"--endpoints={','.join(self.endpoints)}", *words]
        with subprocess.Popen(
            command, cwd=self._checkout, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
        ) as process:
            try:
                yield
                said, _ = process.communicate(timeout=PATIENCE_SECONDS)
            finally:
                process.kill()
        if process.returncode:
            raise ClusterFailed(f"`assent {' '.join(words)}` failed: {said.strip()}")
