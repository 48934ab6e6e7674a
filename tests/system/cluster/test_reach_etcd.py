"""Import and export reach a real etcd as etcdctl does in the same shell."""

import socket
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest
from click.testing import CliRunner

from bench.peers.etcd_cluster import EtcdCluster, find_etcd
from kvstore.cli import cli
from kvstore.cli.exit_codes import GENERAL, USAGE
from kvstore.cli.transfer.etcd_variables import with_variables
from kvstore.move import etcd_gateway
from kvstore.move.etcd_access import Access, tunnel_for
from kvstore.move.etcd_gateway import EtcdFailed, Gateway
from kvstore.testing.ports import free_ports
from tests.nobody import nobody
from tests.unit.kvstore.client.fake_server import FakeCluster
from tests.unit.kvstore.etcd.real_server import AUTHORITY, CERTIFICATES

WAIT_SECONDS = 60
PASSWORD = "made:up"


@pytest.fixture(autouse=True)
def plain_shell(monkeypatch):
    for name in ("http_proxy", "https_proxy", "no_proxy"):
        monkeypatch.delenv(name, raising=False)
        monkeypatch.delenv(name.upper(), raising=False)


class Shell:
    """An etcd with the user root, at a plain address and at one with TLS, and a cluster to import into."""

    def __init__(self, endpoints, url, tls_address):
        self.endpoints, self.url, self.tls_address = endpoints, url, tls_address
        self.root = Gateway(url, Access(user=f"root:{PASSWORD}"), WAIT_SECONDS)
        self.root.ask("auth/user/add", name="root", password=PASSWORD)
        self.root.ask("auth/user/grant", user="root", role="root")

    def run(self, url, *words, code=0, **variables):
        words = "import", f"--endpoints={self.endpoints}", f"--from-etcd={url}", *words
        variables = {f"ETCDCTL_{name}" if name.isupper() else name: text for name, text in variables.items()}
        done = CliRunner().invoke(cli, words, env=variables, catch_exceptions=False)
        assert done.exit_code == code, done.output
        return done.output

    @contextmanager
    def with_logins(self):
        self.root.ask("auth/enable")
        try:
            yield
        finally:
            self.root.ask("auth/disable")


@pytest.fixture(scope="module")
def shell(tmp_path_factory):
    tls_address = f"127.0.0.1:{free_ports(1)[0]}"
    flags = ["--heartbeat-interval=10", "--election-timeout=100", "--bcrypt-cost=4"]
    flags += [f"--cert-file={CERTIFICATES / 'server.pem'}", f"--key-file={CERTIFICATES / 'server.key'}"]
    etcd = EtcdCluster(find_etcd(), tmp_path_factory.mktemp("etcd"), 1, flags)
    flags.append(f"--listen-client-urls={etcd.urls['e1']},https://{tls_address}")
    with etcd, FakeCluster(1) as cluster:
        yield Shell(",".join(cluster.endpoints), etcd.urls["e1"], tls_address)


def test_a_user_goes_on_while_logins_are_off(shell):
    shell.run(shell.url, USER="root:any")
    shell.run(shell.url, USER="root")


def test_the_password_comes_from_the_user_its_own_variable_or_the_terminal(shell, monkeypatch):
    with shell.with_logins():
        shell.run(shell.url, USER=f"root:{PASSWORD}")
        shell.run(shell.url, USER="root", PASSWORD=PASSWORD)
        shell.run(shell.url, "--etcd-user=root", PASSWORD=PASSWORD)
        shell.run(shell.url, f"--etcd-user=root:{PASSWORD}", USER="other", PASSWORD="of the other")
        assert "authentication failed" in shell.run(shell.url, USER="root", PASSWORD="wrong", code=GENERAL)
        assert "set ETCDCTL_PASSWORD" in shell.run(shell.url, USER="root", code=GENERAL)
        typed = iter([PASSWORD, "wrong"])
        monkeypatch.setattr("kvstore.cli.transfer.etcd_variables.asked_password", lambda name: next(typed))
        shell.run(shell.url, USER="root")
        assert "authentication failed" in shell.run(shell.url, USER="root", code=GENERAL)


def test_tls_follows_the_variables(shell):
    address = shell.tls_address
    assert "--etcd-cacert" in shell.run(f"https://{address}", code=GENERAL)
    shell.run(address, CACERT=str(AUTHORITY))
    shell.run(f"https://{address}", INSECURE_SKIP_TLS_VERIFY="true")
    shell.run(address, INSECURE_SKIP_TLS_VERIFY="1", INSECURE_TRANSPORT="false")
    assert "expected true or false" in shell.run(address, INSECURE_TRANSPORT="no", code=USAGE)


def test_the_first_endpoint_that_answers_is_taken(shell):
    with nobody() as address:
        shell.run(f"{address},{shell.url}")


def test_timeouts_are_written_as_in_go(shell, monkeypatch):
    assert "expected a duration" in shell.run(shell.url, DIAL_TIMEOUT="5", code=USAGE)
    monkeypatch.setenv("ETCDCTL_DIAL_TIMEOUT", "500ms")
    monkeypatch.setenv("ETCDCTL_COMMAND_TIMEOUT", "1m30.5s")
    assert with_variables(Access(), is_user_typed=False).timeout_seconds == 90.5


def test_only_a_verified_tunnel_leads_through_a_web_proxy(shell, monkeypatch):
    with nobody() as address:
        proxies = dict.fromkeys(("http_proxy", "https_proxy"), f"http://me:secret@{address}")
        tls = f"https://{shell.tls_address}"
        shell.run(tls, CACERT=str(AUTHORITY), **proxies)
        monkeypatch.setattr(etcd_gateway, "tunnel_for", lambda host: proxies["https_proxy"])  # as if far away
        shell.run(shell.url, **proxies)
        shell.run(tls, INSECURE_SKIP_TLS_VERIFY="true", **proxies)
        said = shell.run(tls, CACERT=str(AUTHORITY), code=GENERAL, **proxies)
        assert f"through the web proxy {address}" in said and "secret" not in said


def test_the_exceptions_from_a_web_proxy_are_those_of_go(monkeypatch):
    monkeypatch.setenv("https_proxy", "http://proxy.example:3128")
    monkeypatch.setenv("no_proxy", ".inner.example, 192.0.2.0/25")
    assert not any(map(tunnel_for, ("localhost", "127.0.0.2", "::1", "192.0.2.9", "etcd.inner.example")))
    assert all(map(tunnel_for, ("192.0.2.200", "etcd.example")))


def plain(status, text, *headers):
    lines = f"HTTP/1.1 {status}", "Content-Type: text/plain", f"Content-Length: {len(text)}", *headers
    return "\r\n".join((*lines, "", text))


@pytest.mark.parametrize(
    ("answer", "said"),
    [
        (
            plain("400 Bad", "CommonName of client sending a request against gateway"),
            "common name.*--etcd-user",
        ),
        (plain("400 Bad", "Client sent an HTTP request to an HTTPS server."), "400 Bad: Client sent an HTTP"),
        (plain("404 Not Found", "404 page not found"), "--enable-grpc-gateway"),
        (plain("302 Found", "", "Location: /elsewhere"), "refused: 302 Found"),
        ("", "--listen-client-http-urls"),
    ],
)
def test_an_answer_that_is_not_of_the_gateway_is_explained(answer, said):
    def serve():
        with listener.accept()[0] as connection:
            connection.settimeout(WAIT_SECONDS)
            while (heard := connection.recv(65536)) and not heard.endswith(b"{}"):
                pass
            connection.sendall(answer.encode())

    with socket.create_server(("127.0.0.1", 0)) as listener, ThreadPoolExecutor() as pool:
        listener.settimeout(WAIT_SECONDS)
        pool.submit(serve)
        with pytest.raises(EtcdFailed, match=said):
            Gateway(f"127.0.0.1:{listener.getsockname()[1]}", Access(), 5).ask("lease/leases")


def test_a_connection_is_kept_until_the_other_side_ends_it():
    def serve(requests):
        with listener.accept()[0] as connection:
            connection.settimeout(WAIT_SECONDS)
            for _ in range(requests):
                while (heard := connection.recv(65536)) and not heard.endswith(b"{}"):
                    pass
                connection.sendall(plain("200 OK", '{"header": {}}').encode())

    with socket.create_server(("127.0.0.1", 0)) as listener, ThreadPoolExecutor() as pool:
        listener.settimeout(WAIT_SECONDS)
        gateway = Gateway(f"127.0.0.1:{listener.getsockname()[1]}", Access(), 5)
        for requests in (3, 1):
            served = pool.submit(serve, requests)
            for _ in range(requests):
                assert gateway.ask("lease/leases") == {"header": {}}
            served.result()


def test_a_password_in_the_address_is_refused_and_not_shown():
    with pytest.raises(EtcdFailed, match="--etcd-user") as refusal:
        etcd_gateway.connected(f"http://root:{PASSWORD}@127.0.0.1:1", Access(), 1)
    assert PASSWORD not in str(refusal.value)
