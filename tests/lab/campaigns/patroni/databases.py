"""Two instances of PostgreSQL, each guarded by a Patroni, at free ports of loopback."""

import http.client
import json
import os
import pwd
import signal
import subprocess
import time
from collections.abc import Callable, Sequence
from contextlib import closing, suppress
from pathlib import Path
from typing import Any

import psutil

from kvstore.testing.ports import free_ports
from tests.harness.waiting import wait_for

WAIT_SECONDS = 90.0
CALL_SECONDS = 10.0
SCOPE = "campaign"

# Asked of the leader: has this standby received all that was written until now?
HAS_ALL = """
SELECT count(*) FROM pg_stat_replication
WHERE application_name = '{name}' AND state = 'streaming' AND flush_lsn >= pg_current_wal_lsn()
"""


def user_of_databases() -> str | None:
    """PostgreSQL refuses to run as root. None: it may run as who we are."""
    if os.geteuid() != 0:
        return None
    return pwd.getpwnam("nobody").pw_name


class Databases:
    """Owns the processes of both, from start() to stop()."""

    def __init__(self, patroni: Path, postgres: Path, directory: Path, etcd: Sequence[str]) -> None:
        self._patroni = patroni
        self._postgres = postgres
        self._directory = directory
        self._etcd = etcd
        ports = free_ports(4)
        self._rest = dict(zip("ab", ports[:2]))
        self._ports = dict(zip("ab", ports[2:]))
        self._processes: dict[str, subprocess.Popen[bytes]] = {}
        self._user = user_of_databases()
        directory.mkdir()
        if self._user is not None:
            os.chown(directory, pwd.getpwnam(self._user).pw_uid, -1)

    def other(self, name: str) -> str:
        return "b" if name == "a" else "a"

    def start(self, name: str) -> None:
        file = self._directory / f"{name}.json"  # which is YAML, too
        file.write_text(json.dumps(self._settings(name)))
        environment = {"PATH": f"{self._postgres}:{os.environ['PATH']}", "HOME": str(self._directory)}
        with (self._directory / f"{name}.log").open("ab") as log:
            self._processes[name] = subprocess.Popen(
                [self._patroni, file], stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=environment,
                cwd=self._directory, user=self._user,
            )  # fmt: skip

    def _settings(self, name: str) -> dict[str, Any]:
        rest, port = f"127.0.0.1:{self._rest[name]}", f"127.0.0.1:{self._ports[name]}"
        users = {"superuser": {"username": "postgres"}, "replication": {"username": "replicator"}}
        return {
            "scope": SCOPE,
            "name": name,
            "restapi": {"listen": rest, "connect_address": rest},
            "etcd3": {"hosts": self._etcd},
            "bootstrap": {
                "dcs": {"ttl": 20, "loop_wait": 2, "retry_timeout": 5, "maximum_lag_on_failover": 1 << 20},
                "initdb": [{"encoding": "UTF8"}, {"auth": "trust"}],
            },
            "postgresql": {
                "listen": port,
                "connect_address": port,
                "data_dir": str(self._directory / name),
                "bin_dir": str(self._postgres),
                "authentication": users,
                "parameters": {"unix_socket_directories": str(self._directory), "fsync": "off"},
                "pg_hba": ["host all all 127.0.0.1/32 trust", "host replication all 127.0.0.1/32 trust"],
            },
        }

    def kill(self, name: str) -> None:
        """Ends a Patroni and its database at once."""
        process = self._processes.pop(name)
        patroni = psutil.Process(process.pid)
        for each in [patroni, *patroni.children(recursive=True), *self._postmaster(name)]:
            with suppress(psutil.NoSuchProcess):  # Patroni's children come and go
                each.send_signal(signal.SIGKILL)
        process.wait()

    def _postmaster(self, name: str) -> list[psutil.Process]:
        """The first process of a database, if it runs. Patroni is not its parent."""
        data = str(self._directory / name)
        return [each for each in psutil.process_iter(["cmdline"]) if data in (each.info["cmdline"] or ())]

    def stop(self) -> None:
        for process in self._processes.values():
            process.terminate()
        for name, process in self._processes.items():
            process.wait(WAIT_SECONDS)
            for each in self._postmaster(name):  # a Patroni that ends during a switchover leaves it running
                with suppress(psutil.NoSuchProcess):
                    each.send_signal(signal.SIGINT)  # which lets PostgreSQL clean up
                    each.wait(WAIT_SECONDS)

    def _ask(self, name: str, path: str) -> Any:
        """What a Patroni answers; None if it does not."""
        with closing(self._connection(name, CALL_SECONDS)) as one:
            try:
                one.request("GET", path)
                return json.loads(one.getresponse().read())
            except OSError:
                return None

    def _connection(self, name: str, timeout_seconds: float) -> http.client.HTTPConnection:
        return http.client.HTTPConnection("127.0.0.1", self._rest[name], timeout=timeout_seconds)

    def _members(self) -> list[dict[str, Any]]:
        for name in self._processes:
            if answer := self._ask(name, "/cluster"):
                members: list[dict[str, Any]] = answer["members"]
                return members
        return []

    def leader(self) -> str | None:
        leaders = [each["name"] for each in self._members() if each["role"] == "leader"]
        return leaders[0] if leaders else None

    def wait_for_leader(self, wanted: set[str]) -> str:
        """Returns when one of these leads, and its database takes writes."""

        def leading() -> str | None:
            name = self.leader()
            return name if name in wanted and self._runs_as(name, "master", "primary") else None

        return self._wait(leading, f"a leader among {sorted(wanted)} that takes writes")

    def _runs_as(self, name: str, *roles: str) -> bool:
        answer = self._ask(name, "/patroni")
        return answer is not None and answer["state"] == "running" and answer["role"] in roles

    def wait_for_replica(self, name: str) -> None:
        """Returns when this standby has received all that the leader wrote.

        Only then may the leader go: Patroni shows a standby as running before the standby receives anything.
        It also promotes a standby that lacks up to `maximum_lag_on_failover` bytes.
        """
        leader, question = self.other(name), HAS_ALL.format(name=name)
        self._wait(
            lambda: self._runs_as(name, "replica") and self.query(leader, question) == "1",
            f"{name} to have all that {leader} wrote",
        )

    def wait_for_contact(self, name: str) -> None:
        """Returns when this Patroni has read from Assent after the call."""
        now = time.time()

        def has_read() -> bool:
            answer = self._ask(name, "/patroni")
            return answer is not None and answer["dcs_last_seen"] > now

        self._wait(has_read, f"{name} to read from Assent")

    def wait_for_rows(self, name: str, count: int) -> None:
        self._wait(lambda: self.query(name, "SELECT count(*) FROM seen") == str(count), f"{count} rows")

    def switch_over(self, leader: str, candidate: str) -> None:
        """Returns when Patroni says that the candidate leads, or no longer waits for it."""
        with closing(self._connection(leader, WAIT_SECONDS)) as one:
            one.request("POST", "/switchover", json.dumps({"leader": leader, "candidate": candidate}))
            response = one.getresponse()
            text = response.read().decode()
        assert response.status == 200 or text == "Switchover status unknown", f"{response.status}: {text}"

    def query(self, name: str, text: str) -> str:
        where = ["--host=127.0.0.1", f"--port={self._ports[name]}", "--username=postgres", "postgres"]
        done = subprocess.run(
            [self._postgres / "psql", "-XAtq", "-v", "ON_ERROR_STOP=1", "-c", text, *where],
            capture_output=True, text=True, timeout=CALL_SECONDS,
        )  # fmt: skip
        assert done.returncode == 0, done.stderr
        return done.stdout.strip()

    def _wait[T](self, ask: Callable[[], T | None], what: str) -> T:
        """Returns the first answer that is true."""
        return wait_for(ask, lambda: f"{what}: {self._members()}", seconds=WAIT_SECONDS)
