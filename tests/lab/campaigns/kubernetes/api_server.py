"""The API server of Kubernetes before a cluster of Assent, and a client of it.

Everything listens on loopback, at free ports, and keeps its files below one directory.
"""

import http.client
import json
import os
import shutil
import ssl
import subprocess
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing
from pathlib import Path
from typing import Any

from kvstore.testing.ports import free_ports
from tests.harness.process_cluster import ProcessCluster

TOKEN = "a-token-for-tests"
START_SECONDS = 120.0
STOP_SECONDS = 30.0
CALL_SECONDS = 60.0
KUBECTL_SECONDS = 120.0
EVENT_SECONDS = 15  # that an Event stays, instead of an hour


class ProxiedCluster(ProcessCluster):
    """Nodes that serve clients of etcd, too."""

    def __init__(self, directory: Path, size: int = 3) -> None:
        super().__init__(directory, size)
        self.etcd = {name: f"127.0.0.1:{port}" for name, port in zip(self.names, free_ports(size))}

    def start(self, name: str) -> None:
        self.arguments = ["--etcd", self.etcd[name]]
        super().start(name)


class ApiServer:
    """One kube-apiserver. Owns its process, from start() to stop()."""

    def __init__(self, programs: Path | None, directory: Path, etcd: Sequence[str]) -> None:
        """`programs` has kube-apiserver, kubectl and openssl. Without it, they are those of the PATH."""
        self._programs = programs
        self.directory = directory
        self._etcd = ",".join(f"http://{address}" for address in etcd)
        [self.port] = free_ports(1)
        self._process: subprocess.Popen[bytes] | None = None
        directory.mkdir()
        self._key = directory / "accounts.key"
        self._run("openssl", "genrsa", "-out", str(self._key), "2048")
        self._tokens = directory / "tokens.csv"
        self._tokens.write_text(f"{TOKEN},admin,1,system:masters\n")

    def program(self, name: str) -> str:
        found = shutil.which(name, path=str(self._programs) if self._programs else None)
        assert found is not None, f"there is no {name} in {self._programs or 'the PATH'}"
        return found

    def _run(self, program: str, *words: str, text: str | None = None) -> str:
        # What is set for a cluster of the developer's own must not reach kubectl.
        environment = {"HOME": str(self.directory), "PATH": os.environ.get("PATH", "")}
        done = subprocess.run(
            [self.program(program), *words], input=text, env=environment, capture_output=True, text=True,
            timeout=KUBECTL_SECONDS,
        )  # fmt: skip
        assert done.returncode == 0, f"{program} {' '.join(words)}: {done.stderr or done.stdout}"
        return done.stdout

    def kubectl(self, *words: str, text: str | None = None) -> str:
        """Returns what it prints. `text` is its standard input."""
        server = ("--server", f"https://127.0.0.1:{self.port}", "--insecure-skip-tls-verify")
        return self._run("kubectl", *server, "--token", TOKEN, *words, text=text)

    def start(self, *, compaction_seconds: int = 300, more: Mapping[str, object] = {}) -> float:
        """Returns the seconds until it was ready. `more` adds and replaces flags."""
        assert self._process is None, "it is running"
        flags = {
            "etcd-servers": self._etcd,
            "etcd-compaction-interval": f"{compaction_seconds}s",
            "event-ttl": f"{EVENT_SECONDS}s",
            "bind-address": "127.0.0.1",
            "advertise-address": "127.0.0.1",
            "endpoint-reconciler-type": "none",
            "secure-port": self.port,
            "cert-dir": self.directory / "certificates",
            "token-auth-file": self._tokens,
            "service-account-issuer": "https://localhost",
            "service-account-key-file": self._key,
            "service-account-signing-key-file": self._key,
            "service-cluster-ip-range": "10.0.0.0/24",
            "disable-admission-plugins": "ServiceAccount",
            # Otherwise the later pages of a list come from its own memory, and not from the cluster.
            "feature-gates": "ListFromCacheSnapshot=false",
            **more,
        }
        command = [self.program("kube-apiserver"), *(f"--{name}={value}" for name, value in flags.items())]
        with (self.directory / "log").open("ab") as log:
            self._process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        began = time.monotonic()
        while not self._is_ready():
            assert self._process.poll() is None, f"kube-apiserver ended: see {self.directory / 'log'}"
            assert time.monotonic() - began < START_SECONDS, "kube-apiserver is not ready"
            time.sleep(0.1)
        return time.monotonic() - began

    def _is_ready(self) -> bool:
        try:
            with closing(self.connection()) as connection:
                connection.request("GET", "/readyz", headers=_HEADERS)
                return connection.getresponse().status == 200
        except OSError:
            return False

    def stop(self) -> None:
        process, self._process = self._process, None
        if process is not None:
            process.terminate()
            try:
                process.wait(STOP_SECONDS)
            except subprocess.TimeoutExpired:
                process.kill()
                process.wait()

    def connection(self) -> http.client.HTTPSConnection:
        context = ssl.create_default_context()
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE  # it made its certificate itself
        return http.client.HTTPSConnection("127.0.0.1", self.port, timeout=CALL_SECONDS, context=context)


_HEADERS = {"Authorization": f"Bearer {TOKEN}", "Content-Type": "application/json"}


class Refused(Exception):
    """The API server answered with this status."""

    def __init__(self, status: int, answer: dict[str, Any]) -> None:
        super().__init__(f"{status}: {answer.get('message', answer)}")
        self.status = status
        self.answer = answer


class Caller:
    """Calls the API on one connection. For one thread."""

    def __init__(self, server: ApiServer) -> None:
        self._server = server
        self._connection = server.connection()

    def call(self, method: str, path: str, body: dict[str, Any] | None = None) -> dict[str, Any]:
        """Raises Refused, or OSError if the connection breaks."""
        try:
            self._connection.request(method, path, None if body is None else json.dumps(body), _HEADERS)
            response = self._connection.getresponse()
            answer: dict[str, Any] = json.loads(response.read())
        except OSError, http.client.HTTPException:
            self._connection.close()
            raise
        if response.status >= 300:
            raise Refused(response.status, answer)
        return answer

    def watch(self, path: str) -> Iterator[dict[str, Any]]:
        """Yields the events of a watch until it ends."""
        self._connection.request("GET", path, headers=_HEADERS)
        response = self._connection.getresponse()
        if response.status != 200:
            raise Refused(response.status, json.loads(response.read()))
        while line := response.readline():
            yield json.loads(line)

    def close(self) -> None:
        self._connection.close()
