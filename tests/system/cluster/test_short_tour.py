"""A node with keys, a proxy with TLS and the page, used as on a first day."""

import base64
import http.client
import json
import os
import ssl
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing, suppress
from pathlib import Path

import psutil
import pytest

from kvstore.cli.exit_codes import REFUSED
from kvstore.testing.ports import free_ports
from tests.harness.encrypted_cluster import KeyedCluster
from tests.harness.process_cluster import ROOT, ProcessCluster

WAIT_SECONDS = 60.0
# Like that of a plain `openssl req -x509`, this authority lacks a key usage, which strict checks ask for.
TLS = ROOT / "tests/unit/kvstore/etcd/certificates"


class Tour(KeyedCluster):
    def __init__(self, directory: Path) -> None:
        super().__init__(directory, size=1)
        self.proxy, self.page = free_ports(2)
        self.arguments += [f"--etcd=127.0.0.1:{self.proxy}", f"--http=127.0.0.1:{self.page}"]
        self.arguments += [f"--etcd-tls-cert={TLS}/server.pem", f"--etcd-tls-key={TLS}/server.key"]

    def assent(
        self, *words: str, given: str = "", keys: str = "root.key", endpoint: str = "", code: int = 0
    ) -> str:
        """Runs the command line. Returns its output, or the message of an expected failure."""
        settings = {"ASSENT_ENDPOINTS": endpoint or self.endpoints[0], "ASSENT_KEYS": keys}
        done = subprocess.run(
            [sys.executable, "-m", "assentd", "--timeout", "30", *words],
            env={**os.environ, "PYTHONPATH": str(ROOT), **settings},
            cwd=self.directory,
            input=given,
            capture_output=True,
            text=True,
            timeout=WAIT_SECONDS,
        )
        assert done.returncode == code and "Warning" not in done.stderr, done.stderr
        return done.stderr if code else done.stdout

    def ask(self, port: int, path: str, body: object = None, token: str = "") -> str:
        """The text of a good answer, and otherwise an empty one."""
        connection = http.client.HTTPConnection("127.0.0.1", port, timeout=WAIT_SECONDS)
        if port == self.proxy:
            trust = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            trust.load_verify_locations(TLS / "authority.pem")
            connection = http.client.HTTPSConnection("127.0.0.1", port, timeout=WAIT_SECONDS, context=trust)
        with closing(connection), suppress(ConnectionError, ssl.SSLEOFError):
            method, data = ("GET", None) if body is None else ("POST", json.dumps(body))
            connection.request(method, path, data, {"Authorization": token} if token else {})
            answer = connection.getresponse()
            return answer.read().decode() if answer.status == 200 else ""
        return ""

    def wait_for_servers(self) -> None:
        self.wait_for("the proxy", lambda: self.ask(self.proxy, "/health"), WAIT_SECONDS)
        self.wait_for("the page", lambda: self.ask(self.page, "/readyz"), WAIT_SECONDS)


@pytest.fixture(scope="module")
def tour(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Tour]:
    with Tour(tmp_path_factory.mktemp("tour")) as started:
        started.assent("keys", "root", "cluster.key", keys="")
        started.assent("user", "add", "web", "--write-prefix", "", "--operate")
        started.assent("user", "password", "web", given="secret\n")
        started.assent("user", "add", "reader", "--read", "/app", "--write", "/own")
        started.wait_for_servers()
        yield started
        assert "Traceback" not in started.log("n1").read_text()


def test_a_user_imports_watches_locks_and_saves(tour: Tour) -> None:
    tour.assent("import", "-", "--format", "yaml", "--prefix", "/app", given="a: no\n", keys="web.key")
    assert tour.assent("watch", "/app/a", "--rev", "1", "--count", "1").split()[1:] == [
        "put",
        "/app/a",
        "false",
    ]
    assert tour.assent("lock", "/lock", "--", "echo", "held", keys="web.key") == "held\n"
    tour.assent("snapshot", "save", "backup")
    assert json.loads(tour.assent("-w", "json", "snapshot", "inspect", "backup"))["keys"] >= 1


def test_a_prefix_that_is_more_than_the_own_path_is_refused_with_what_to_write(tour: Tour) -> None:
    for words, path in ((("get",), "/app"), (("get",), "/own"), (("del",), "/own")):
        said = tour.assent(*words, "--prefix", path, keys="reader.key", code=REFUSED)
        assert f"write {path}/ for the keys below" in said
    assert "/app/" not in tour.assent("del", "--prefix", "/app", keys="reader.key", code=REFUSED)


def test_a_client_of_etcd_logs_in_and_its_keys_are_imported_elsewhere(tour: Tour, tmp_path: Path) -> None:
    login = tour.ask(tour.proxy, "/v3/auth/authenticate", {"name": "web", "password": "secret"})
    put = {"key": base64.b64encode(b"/etcd").decode(), "value": base64.b64encode(b"hello").decode()}
    assert not tour.ask(tour.proxy, "/v3/kv/put", put)
    assert tour.ask(tour.proxy, "/v3/kv/put", put, json.loads(login)["token"])
    with ProcessCluster(tmp_path, size=1) as other:
        source = [f"--from-etcd=https://127.0.0.1:{tour.proxy}", f"--etcd-cacert={TLS}/authority.pem"]
        tour.assent("import", *source, "--etcd-user=web:secret", keys="", endpoint=other.endpoints[0])
        assert tour.assent("get", "/etcd", keys="", endpoint=other.endpoints[0]) == "hello\n"


def test_a_user_who_sees_only_some_keys_cannot_export_to_an_etcd(tour: Tour) -> None:
    tour.assent("export", f"--to-etcd=https://127.0.0.1:{tour.proxy}", keys="reader.key", code=REFUSED)


def test_the_page_and_the_metrics_are_served(tour: Tour) -> None:
    assert "<title>Assent</title>" in tour.ask(tour.page, "/")
    assert "assent_raft_has_leader 1" in tour.ask(tour.page, "/metrics")
    assert "To see keys" in json.loads(tour.ask(tour.page, "/api/cluster"))["store_hint"]


def test_proxy_and_page_come_back_with_their_keys(tour: Tour) -> None:
    servers = psutil.Process(tour.pid("n1")).children()
    assert len(servers) == 2
    for each in servers:
        each.kill()
    tour.wait_for("their end", lambda: not any(each.is_running() for each in servers), WAIT_SECONDS)
    tour.wait_for_servers()
