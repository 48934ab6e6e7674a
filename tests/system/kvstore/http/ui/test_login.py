"""Passwords, cookies, TLS and proxies, and the flags that switch them on."""

import shutil
import socket
import subprocess
import sys
import time
from contextlib import ExitStack, closing, suppress
from pathlib import Path

import pytest

from kvstore.base.codes import KEY_RANGE, READS
from kvstore.client import Right, Unreachable
from kvstore.http import server
from kvstore.http.ui import sessions
from kvstore.http.ui.sessions import FOR_ALL_NAMES, FOR_ONE_NAME, Attempts, Pace
from kvstore.node.config.settings import SettingsError, load_settings
from kvstore.process.passwords import hashed
from kvstore.process.tls import Certificate
from kvstore.system.key_files import ClusterKeys, new_pair, write_client_keys, write_cluster_keys
from kvstore.testing.ports import free_ports
from tests.harness.waiting import wait_for
from tests.system.kvstore.http.conftest import World
from tests.system.kvstore.http.served_site import CERTIFICATES, WAIT_SECONDS, Browser, Site


def test_guesses_are_slowed_down_where_they_come_from() -> None:
    counted = Attempts()
    waits = [counted.take("10.0.0.1", "ann", 0.0) for _ in range(FOR_ONE_NAME.at_once + 100)]
    assert waits == [0] * FOR_ONE_NAME.at_once + [FOR_ONE_NAME.seconds] * 100
    assert counted.take("::ffff:10.0.0.1", "ann", 0.0)
    assert not counted.take("10.0.0.2", "ann", 0.0) and not counted.take("10.0.0.1", "bob", 0.0)
    assert not counted.take("10.0.0.1", "ann", FOR_ONE_NAME.seconds)
    taken = sum(not counted.take(f"2001:db8::{number}", f"user {number}", 0.0) for number in range(100))
    assert taken == FOR_ALL_NAMES.at_once


def test_a_name_that_exists_is_refused_like_any_other(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sessions, "FOR_ONE_NAME", Pace(1, 1000.0))
    checked = []
    monkeypatch.setattr(sessions, "is_right", lambda *given: checked.append(given))
    names = ("ann", "nobody", "root", "", "a\nb", "\ud800", "n" * 1000)
    with world.site() as site:
        first, second = ([site.browser().log_in(name, "guess") for name in names] for _ in range(2))
    assert first == [first[0]] * len(names) and first[0].refusal == (401, "password") and not first[0].cookie
    assert {reply.refusal for reply in second} == {(429, "slow_down")} and len(checked) == len(names)


def test_a_user_with_many_sessions_ends_only_its_own(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sessions, "MAX_OF_USER", 2)
    browsers = [site.browser(name) for name in ("boss", "ann", "ann", "ann")]
    assert [each.ok("session")["user"] for each in browsers] == ["boss", None, "ann", "ann"]


def test_rights_count_at_once_and_also_for_what_was_cached(world: World, site: Site) -> None:
    users = world.root.users
    users.add("role", read="/jobs", operate=True)
    world.add_user("eve")
    eve = site.browser("eve")
    users.include("eve", "role")
    assert eve.ok("session")["may_operate"] and eve.ok("keys")["places"] == [["/jobs", True]]
    eve.ok("jobs")
    users.exclude("eve", "role")
    assert eve.ask("jobs").refusal == (403, "denied") and not eve.ok("session")["may_operate"]


def test_a_session_that_only_a_lagging_node_confirms_gets_no_newer_data(
    world: World, site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    world.add_user("late", read_prefix="")
    late, look_up = site.browser("late"), sessions.Sessions._look_up
    past = [(world.root.users.show("late"), 0)]
    world.root.users.set_password("late", hashed("another"))

    async def without_majority(self, name, reading):
        if reading["consistency"] != "local":
            raise Unreachable("no leader is within reach")
        return past.pop() if past else await look_up(self, name, sessions.SURELY)  # the node has caught up

    monkeypatch.setattr(sessions.Sessions, "_look_up", without_majority)
    assert late.ask("keys").refusal == (401, "login")


def test_the_page_is_told_where_its_user_may_read_and_write(world: World, site: Site) -> None:
    one_key = Right(READS, KEY_RANGE, b"k", b"")
    world.add_user("mixed", write="/app", read_prefix="p", rights=[one_key])
    world.add_user("auditor", read_prefix="")
    mixed, auditor = (site.browser(name).ok("session") for name in ("mixed", "auditor"))
    assert dict(mixed["reads"]) == {"/app": True, "p": False, "k": None} and mixed["writes"] == [
        ["/app", True]
    ]
    assert (auditor["reads"], auditor["writes"]) == (None, [])


def test_only_operators_see_the_names_in_alarms(world: World, site: Site) -> None:
    boss = site.browser("boss")
    world.root.quotas.set("/hush", keys=1)
    world.root.put("/hush/a", "v")
    wait_for(lambda: time.sleep(0.1) or "/hush" in repr(boss.ok("cluster")))
    for browser, shows_store in ((site.browser(), False), (site.browser("ann"), True)):
        seen = browser.ok("cluster")
        assert seen["findings"] and "hush" not in repr(seen) and seen["shows_store"] == shows_store


@pytest.mark.parametrize("proxy", ["127.0.0.1", "::ffff:7f00:1", "127.0.0.0/29", "::ffff:7f00:0/120"])
def test_a_proxy_is_known_at_a_socket_for_both_families(world: World, proxy: str) -> None:
    try:
        listener = socket.create_server(("::ffff:127.0.0.1", 0), family=socket.AF_INET6, dualstack_ipv6=True)
    except OSError, ValueError:  # without IPv6, the mapped form must name the same proxy
        listener = socket.create_server(("127.0.0.1", 0))
    with world.site(proxies=[proxy], needs_https=True, listener=listener) as site:
        assert site.browser(headers={"x-forwarded-proto": "https"}).log_in("ann").status == 200


def test_a_node_takes_the_network_of_a_proxy(tmp_path: Path) -> None:
    write_cluster_keys(tmp_path / "cluster.key", ClusterKeys(new_pair()))
    given = {"name": "n1", "data_dir": "data", "cluster": "n1=tcp://127.0.0.1:7101"}
    given |= {"keys": str(tmp_path / "cluster.key"), "http_proxy": "10.244.0.0/16, 10.0.0.9,fd00::/8"}
    assert load_settings(given, {}).http_proxy == ("10.244.0.0/16", "10.0.0.9", "fd00::/8")


def test_passwords_are_taken_only_from_the_https_of_the_stated_proxy(world: World) -> None:
    forwarded = {"x-forwarded-proto": "https", "x-forwarded-for": "192.0.2.1"}
    with world.site(proxies=["127.0.0.2", "127.0.0.8/29"], needs_https=True) as site:
        assert site.browser(headers=forwarded).log_in("ann").refusal == (403, "unencrypted")
    with world.site(proxies=["127.0.0.1"], needs_https=True) as site:
        assert site.browser().log_in("ann").refusal == (403, "unencrypted")
        stranger = site.browser(headers=forwarded | {"x-forwarded-for": "192.0.2.1, 192.0.2.66"})
        wait_for(lambda: stranger.log_in("ann", "guess").status == 429)
        assert site.browser(headers=forwarded).log_in("ann").status == 200


def test_a_node_serves_logins_over_tls_and_metrics_without_names(world: World) -> None:
    browser = Browser(world.port, has_tls=True)

    def is_ready() -> bool:
        with suppress(OSError):
            return "assent_up 1" in browser.ok("/metrics")
        return False

    wait_for(lambda: time.sleep(0.1) or is_ready())
    name, *attributes = browser.log_in("ann").cookie.lower().split("; ")
    assert name.startswith("__host-") and {"httponly", "secure", "samesite=strict", "path=/"} <= {*attributes}
    browser.ok("keys/put", {"key": "/app/tls", "value": "\0" * 1_000_000, "revision": 0})
    assert "user=" not in browser.ok("/metrics")


def test_handshakes_are_bounded_and_a_certificate_is_renewed(
    world: World, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def install(name: str) -> None:
        for suffix in ("pem", "key"):
            shutil.copy(CERTIFICATES / f"{name}.{suffix}", tmp_path / suffix)

    def served() -> str:
        with closing(site.browser().connect()) as connection:
            connection.connect()
            return repr(connection.sock.getpeercert()["subject"])

    monkeypatch.setattr(server, "MAX_CONNECTIONS", 8)
    monkeypatch.setattr(server, "HANDSHAKE_SECONDS", 1000.0)
    monkeypatch.setattr(server, "RENEWAL_SECONDS", 0.01)
    install("server")
    certificate = Certificate(tmp_path / "pem", tmp_path / "key", server="http")
    with world.site(certificate=certificate) as site, ExitStack() as stack:
        address = "127.0.0.1", site.port
        silent = [stack.enter_context(socket.create_connection(address, WAIT_SECONDS)) for _ in range(8)]
        assert site.browser().ok("session")["has_login"] and "server" in served()
        with suppress(ConnectionResetError):
            assert silent[0].recv(1) == b""
        install("renewed")
        wait_for(lambda: "renewed" in served())


TLS = {"http_tls_cert": str(CERTIFICATES / "server.pem"), "http_tls_key": str(CERTIFICATES / "server.key")}


@pytest.mark.parametrize(
    ("flags", "problem"),
    [
        (TLS, ""),
        ({**TLS, "http_edit": True}, "http_edit"),
        ({"http_edit": True, "insecure": True}, "http_edit"),
        ({"http_edit": True, "http": "127.0.0.1:7301"}, ""),
        ({"http_proxy": "10.0.0.9"}, "http_proxy"),
        ({"http_proxy": "*", "http_public": True}, "http_proxy"),
        ({"http_tls_cert": TLS["http_tls_cert"]}, "http_tls_cert"),
    ],
)
def test_an_unencrypted_node_edits_only_on_loopback(tmp_path: Path, flags: dict, problem: str) -> None:
    given = {"name": "n1", "data_dir": str(tmp_path), "cluster": "n1=tcp://127.0.0.1:7101"}
    found = []
    try:
        load_settings(given | {"http": "0.0.0.0:7301"} | flags, {}, None)
    except SettingsError as error:
        found = [each[0] for each in error.problems]
    assert found == [problem] * bool(problem)


@pytest.mark.parametrize(
    ("has_keys", "flags", "says"),
    [
        (True, ["--listen=0.0.0.0:7301", "--edit", "--insecure"], "could change keys"),
        (False, ["--proxy=127.0.0.1"], "root.key"),
        (True, ["--proxy=10.244.0.1/16"], "has host bits set"),
        (True, ["--listen=0.0.0.0:7301", "--published"], "for an unencrypted cluster"),
    ],
)
def test_the_command_refuses_what_would_be_open(
    tmp_path: Path, has_keys: bool, flags: list[str], says: str
) -> None:
    write_client_keys(tmp_path / "root.key", ClusterKeys(new_pair()).root_client())
    keys = tmp_path / "root.key" if has_keys else ""
    command = [
        sys.executable,
        "-m",
        "kvstore.cli",
        "http",
        f"--keys={keys}",
        f"--endpoints=ipc://{tmp_path}/n",
    ]
    ended = subprocess.run([*command, *flags], capture_output=True, text=True, timeout=WAIT_SECONDS)
    assert ended.returncode == 2 and says in ended.stderr


@pytest.mark.parametrize(("flags", "is_open"), [(["--insecure"], False), (["--published", "--edit"], True)])
def test_a_container_shows_keys_only_if_its_port_is_said_to_be_published_on_loopback(
    tmp_path: Path, flags: list[str], is_open: bool
) -> None:
    [port] = free_ports(1)
    command = [sys.executable, "-m", "kvstore.cli", "http", "--keys=", f"--endpoints=ipc://{tmp_path}/n"]
    browser, seen = Browser(port), {}

    def has_answered() -> bool:
        with suppress(OSError):
            seen.update(browser.ok("session"))
        return bool(seen)

    with subprocess.Popen([*command, f"--listen=0.0.0.0:{port}", *flags]) as process:
        try:
            wait_for(lambda: time.sleep(0.1) or has_answered())
        finally:
            process.terminate()
    assert seen["shows_store"] == seen["may_edit"] == is_open


@pytest.mark.parametrize("server", ["http", "etcd"])
def test_a_node_with_swapped_certificate_and_key_does_not_start(tmp_path: Path, server: str) -> None:
    flags = [f"--{plane}=ipc://{tmp_path}/{plane}" for plane in ("client", "watch")]
    flags += ["--name=n1", f"--data-dir={tmp_path}/n1", f"--cluster=n1=ipc://{tmp_path}/peer"]
    flags += [f"--{server}=127.0.0.1:{free_ports(1)[0]}"]
    flags += [f"--{server}-tls-cert={TLS['http_tls_key']}", f"--{server}-tls-key={TLS['http_tls_cert']}"]
    command = [sys.executable, "-m", "kvstore.cli", "node", *flags]
    ended = subprocess.run(command, capture_output=True, text=True, timeout=WAIT_SECONDS)
    assert ended.returncode == 2 and ended.stderr.count("are swapped") == 1
    assert f"--{server}-tls-cert" in ended.stderr and not (tmp_path / "n1").exists()


def test_a_long_name_keeps_its_quotes_in_the_log(site: Site, caplog: pytest.LogCaptureFixture) -> None:
    site.browser().log_in("x" * 200, "guess")
    assert f"user='{'x' * 100}' passwords=1" in caplog.text
