"""`assent export --to-etcd` beside a real etcd."""

import json
import signal
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from click.testing import CliRunner

from bench.peers.etcd_cluster import EtcdCluster, find_etcd
from kvstore.base.codes import KEY_RANGE, READS
from kvstore.cli import cli
from kvstore.cli.exit_codes import GENERAL, NOT_EQUAL, REFUSED, USAGE
from kvstore.client import Client, Operation
from kvstore.move.etcd_access import Access
from kvstore.move.etcd_gateway import Gateway
from kvstore.move.etcd_side import EtcdSide
from kvstore.move.etcd_users import Accounts, read_accounts
from kvstore.move.mirror import Mirror
from kvstore.protocol.users import Right
from tests.system.etcd.__main__ import assent
from tests.unit.kvstore.client.fake_server import FakeCluster


class Both:
    """A cluster with its client, and an etcd."""

    def __init__(self, cluster: FakeCluster, client: Client, url: str) -> None:
        self.endpoints, self.ours, self.url = ",".join(cluster.endpoints), client, url
        self.cluster = cluster
        self.etcd = Gateway(url, Access(), 30)

    def export(self, *words: str, code: int = 0) -> str:
        words = ("export", f"--endpoints={self.endpoints}", f"--to-etcd={self.url}", *words)
        done = CliRunner().invoke(cli, words, catch_exceptions=False)
        assert done.exit_code == code, done.output
        return done.output

    def in_etcd(self) -> list[tuple[bytes, bytes, int]]:
        """In the order of creation."""
        return [row[:3] for row in sorted(EtcdSide(self.etcd).rows(), key=lambda row: row.create_revision)]

    def assert_equal(self) -> None:
        items = self.ours.range(b"\0", b"\0", sort_by="create").items
        assert self.in_etcd() == [(item.key, item.value, item.lease) for item in items]


@contextmanager
def started(directory: Path, *flags: str) -> Iterator[Both]:
    binary = find_etcd()
    assert binary is not None, "it comes with the packages for tests"
    flags = ("--heartbeat-interval=10", "--election-timeout=100", "--bcrypt-cost=4", *flags)
    with (
        EtcdCluster(binary, directory, 1, flags) as etcd,
        FakeCluster(1) as cluster,
        Client(cluster.endpoints) as client,
    ):
        for node in cluster.nodes.values():
            node.cluster_id = "7"
        yield Both(cluster, client, etcd.urls["e1"])


@pytest.fixture
def both(tmp_path: Path) -> Iterator[Both]:
    with started(tmp_path) as both:
        yield both


def test_two_runs_bring_keys_in_their_order_and_leases_with_their_ids(both: Both) -> None:
    lease = both.ours.grant_lease(600, id=2**63 - 1).id
    for key in (b"/lock/c", b"/lock/b", b"/lock/a"):
        both.ours.put(key, "", lease=lease)
    for key in (b"\xff\xff", b"\0", b"etcd/alarm/none", b"/gone", b"/changed"):
        both.ours.put(key, key + b"\0\x80")
    both.ours.put("etcd/alarm/0000000000000001/NOSPACE", "")
    assert "equals" not in both.export("--prepare")
    assert not EtcdSide(both.etcd).leases() and len(both.in_etcd()) == 8
    both.ours.delete("etcd/alarm/0000000000000001/NOSPACE")
    both.ours.delete("/gone")
    both.ours.put("/changed", "new")
    both.ours.delete("/lock/c")
    both.ours.put("/lock/c", "", lease=lease)
    said = both.export()
    assert "7 keys, 1 lease, 0 users and 0 roles: 2 put and 1 deleted" in said and "equals this" in said
    both.assert_equal()
    assert EtcdSide(both.etcd).lease_ttl(lease) == 600
    assert "0 put and 0 deleted" in both.export()
    both.etcd.ask("lease/revoke", ID=str(lease))
    assert "the deleted key /lock/a" in both.export(code=REFUSED)
    both.ours.cluster.raise_revision(5000)
    assert "--bump-revision 1000005000 --mark-compacted" in both.export("--replace")
    both.assert_equal()


def test_what_the_export_has_not_written_goes_only_with_replace(both: Both) -> None:
    both.ours.put("/a", "1")
    both.etcd.ask("auth/role/add", name="theirs")
    both.etcd.ask("kv/put", key=b"/their\x1b", value=b"1")
    assert r"such as the key /their\x1b, the role theirs" in both.export(code=REFUSED)
    assert both.in_etcd() == [(b"/their\x1b", b"1", 0)]
    assert "removed the role theirs" in both.export("--replace")
    both.etcd.ask("kv/put", key=b"/a", value=b"after the switch")
    assert "after the last export, such as the key /a" in both.export(code=REFUSED)
    assert both.in_etcd() == [(b"/a", b"after the switch", 0)]


def test_what_clients_did_in_etcd_after_the_switch_is_not_undone(both: Both) -> None:
    both.ours.grant_lease(600, id=7)
    both.ours.put("/leased", "", lease=7)
    both.ours.put("/job", "1")
    both.ours.put("/service", "up")
    both.export()
    for key in (b"/job", b"/leased"):
        both.etcd.ask("kv/deleterange", key=key)
    assert "such as the deleted key /job, the deleted key /leased." in both.export(code=REFUSED)
    [mark] = both.etcd.ask("auth/role/list")["roles"]
    both.etcd.ask("auth/role/delete", role=mark)  # as the last step of the move says
    assert "has data of its own, such as the key /service." in both.export(code=REFUSED)
    assert both.in_etcd() == [(b"/service", b"up", 0)]
    both.export("--replace")
    both.assert_equal()
    both.etcd.ask("lease/grant", ID="8", TTL=600)
    both.etcd.ask("kv/put", key=b"/service", value=b"up", lease="8")
    assert "such as the key /service." in both.export(code=REFUSED)
    assert (b"/service", b"up", 8) in both.in_etcd()


def test_a_run_that_is_interrupted_or_disturbed_says_so_and_the_next_ends_it(both: Both, monkeypatch) -> None:
    for name in "cba":
        both.ours.put(f"/{name}", name)
    write, copy_all = EtcdSide.write, Mirror.copy_all

    def write_one(self, revisions):
        write(self, revisions[:1])
        raise KeyboardInterrupt

    with monkeypatch.context() as patch:
        patch.setattr(EtcdSide, "write", write_one)
        both.export(code=130)
    both.ours.grant_lease(600, id=7)
    both.ours.put("/leased", "", lease=7)
    for late, code in (
        (lambda: both.ours.put("/c", "late"), NOT_EQUAL),
        (lambda: both.ours.delete("/b"), NOT_EQUAL),
        (lambda: both.ours.users.add("late"), NOT_EQUAL),
        (lambda: both.ours.revoke_lease(7), 0),  # leases go on ending when the writers have stopped
    ):
        monkeypatch.setattr(Mirror, "copy_all", lambda *given, late=late: (copy_all(*given), late()))
        assert ("equals this" in both.export(code=code)) == (not code)
    assert "the key /leased, whose lease a client may hold" in both.export(code=REFUSED)
    role = {"name": "theirs"}
    monkeypatch.setattr(
        Mirror, "copy_all", lambda *given: (copy_all(*given), both.etcd.ask("auth/role/add", **role))
    )
    both.export("--replace", code=NOT_EQUAL)
    assert "the role theirs" in both.export(code=REFUSED)
    both.assert_equal()


def test_rights_and_leases_stay_as_clients_of_etcd_have_left_them(both: Both) -> None:
    both.ours.users.add("role:app", write_prefix="/app/")
    both.ours.users.add("web")
    both.ours.users.include("web", "role:app")
    both.ours.grant_lease(600, id=7)
    both.export("--prepare")
    both.etcd.ask("auth/user/add", name="root", password="secret")
    both.etcd.ask("auth/user/grant", user="root", role="root")
    both.ours.users.add("late")
    both.export()
    both.etcd.ask("lease/grant", ID="8", TTL=600)
    both.export()
    assert EtcdSide(both.etcd).leases() == {7, 8}
    both.etcd.ask("lease/revoke", ID="7")
    both.etcd.ask("auth/user/revoke", name="web", role="app")
    for words in ((), ("--prepare",)):
        assert "such as the user web, the lease 7." in both.export(*words, code=REFUSED)
    assert not read_accounts(both.etcd).users["web"] and EtcdSide(both.etcd).leases() == {8}
    both.export("--replace")
    assert read_accounts(both.etcd).users["web"] == {"app"} and EtcdSide(both.etcd).leases() == {7}


def test_users_come_with_their_rights_and_can_be_given_passwords(both: Both) -> None:
    users = both.ours.users
    users.add("role:app", write_prefix="/app/")
    users.add("base", read="/shared")
    users.add("web", write="/web", operate=True)
    users.add("boss", admin=True)
    users.include("web", "role:app")
    users.include("web", "base")
    both.etcd.ask("auth/user/add", name="root", password="secret")
    both.etcd.ask("auth/user/grant", user="root", role="root")
    both.etcd.ask("auth/enable")
    assert "--etcd-user NAME:PASSWORD" in both.export(code=GENERAL)
    both.export("--etcd-user=root:secret")
    users.remove("boss")
    users.revoke("base", read="/shared")
    users.grant("base", read_prefix="/s")
    assert "removed the user boss" in both.export("--etcd-user=root:secret")
    root = Gateway(both.url, Access(user="root:secret"), 30)
    found = read_accounts(root)
    assert found.users == {"root": {"root"}, "base": {"user:base"}, "web": {"app", "user:web"}}
    assert found.roles["app"] == {(b"/app/", b"/app0"): "READWRITE"}
    own = {(b"/web", b""): "READWRITE", (b"/web/", b"/web0"): "READWRITE", (b"/s", b"/t"): "READ"}
    assert found.roles["user:web"] == own
    root.ask("auth/user/changepw", name="web", password="new")
    assert "the role root" in both.export("--etcd-user=web:new", code=GENERAL)
    web = Gateway(both.url, Access(user="web:new"), 30)
    root.ask("auth/user/changepw", name="web", password="new")  # which ends its token
    web.ask("kv/put", key=b"/app/a")


def test_a_right_that_is_lowered_goes_also_where_etcd_lists_a_range_twice(both: Both) -> None:
    both.ours.users.add("role:app", rights=[Right(READS, KEY_RANGE, b"/a", end) for end in (b"", b"/b")])
    both.etcd.ask("auth/role/add", name="app")
    for kind, end in (("READ", b""), ("READWRITE", b"/b"), ("READ", b"/b")):
        both.etcd.ask("auth/role/grant", name="app", perm={"permType": kind, "key": b"/a", "range_end": end})
    assert "the role app" in both.export(code=REFUSED)
    both.export("--replace")
    assert [each.get("permType") for each in both.etcd.ask("auth/role/get", role="app")["perm"]] == [None] * 2


def test_an_etcd_without_logins_is_named_if_this_cluster_has_them(both: Both) -> None:
    assert "lets everybody in" not in both.export()
    both.ours.users.add("root", admin=True)
    both.ours.users.require_login()
    assert "etcd lets everybody in" in both.export()


def test_the_limits_of_etcd_are_kept_or_named(tmp_path: Path) -> None:
    with started(tmp_path, "--max-txn-ops=10", "--max-request-bytes=20000") as both:
        both.ours.txn().then(*(Operation.put(f"/{number:03}", "x" * 3000) for number in range(100))).commit()
        assert json.loads(both.export("-w", "json").partition("\n")[0])["equal"]
        both.assert_equal()
        for size_bytes in (30_000, 1_000_000):
            both.ours.put("/large", "x" * size_bytes)
            said = both.export(code=GENERAL)
            assert "the key /large" in said and "Raise its --max-request-bytes" in said


def test_a_preparation_finds_that_etcd_has_no_room_for_the_leases(tmp_path: Path) -> None:
    """etcd stores a value once more when its key gets a lease."""
    with started(tmp_path, "--quota-backend-bytes=3000000") as both:
        both.ours.grant_lease(600, id=7)
        for name in "ab":
            both.ours.put(f"/{name}", bytes(800_000), lease=7)
        said = both.export("--prepare", code=GENERAL)
        assert "of 3000000 bytes" in said and "--quota-backend-bytes" in said and not both.in_etcd()


def test_a_role_that_etcd_refuses_is_named(both: Both, monkeypatch) -> None:
    monkeypatch.setattr("kvstore.move.etcd_users.accounts_of", lambda users: Accounts({}, {"": {}}))
    assert "cannot copy the role ''" in both.export("--prepare", code=GENERAL)


def test_a_proxy_of_the_same_cluster_is_refused(both: Both) -> None:
    with assent() as url:
        gateway = Gateway(url, Access(), 30)
        gateway.ask("lease/leases")
        both.url = url
        with pytest.MonkeyPatch.context() as patch:
            status = both.ours.status()._replace(cluster_id=f"{gateway.cluster_id:x}")
            patch.setattr(Client, "status", lambda self: status)
            assert "is a proxy of this cluster" in both.export("--replace", code=REFUSED)


@pytest.mark.parametrize(
    ("words", "said"),
    [
        ("export", "expected a PREFIX, or --to-etcd URL"),
        ("export /app --to-etcd=nowhere", "PREFIX does not go with --to-etcd"),
        ("export --rev=5 --to-etcd=nowhere", "--rev does not go with --to-etcd"),
        ("export /app --replace", "--replace needs --to-etcd"),
        ("import app.json --prepare", "--prepare needs --from-etcd"),
    ],
)
def test_options_that_do_not_fit_are_refused(words: str, said: str) -> None:
    done = CliRunner().invoke(cli, words.split())
    assert done.exit_code == USAGE and said in done.output


@pytest.mark.parametrize("fate", ["founded anew", "gone back", "gone back and on"])
def test_another_store_with_the_same_id_does_not_pass_for_the_exported(both: Both, monkeypatch, fate) -> None:
    status = Client.status
    for number, words in enumerate([(), ("--prepare",), ()]):
        origin = 2 if number and fate == "founded anew" else 1
        monkeypatch.setattr(Client, "status", lambda self, at=origin: status(self)._replace(origin=at))
        with FakeCluster(1) as cluster, Client(cluster.endpoints) as client:
            cluster.nodes[cluster.leader].cluster_id = "7"
            cluster.tell_time(1e9 + (number if fate == "gone back and on" else 0))
            for _ in range(0 if number and fate == "gone back" else 3 + number):
                client.put("/a", str(number))
            both.endpoints = ",".join(cluster.endpoints)
            said = both.export(*words, code=REFUSED if number else 0)
        assert not number or ("has the data of" in said and "the key /a" in said)
        assert both.in_etcd() == [(b"/a", b"0", 0)]


def test_an_interrupted_export_tells_its_own_writes_from_those_of_others(both: Both, monkeypatch) -> None:
    both.cluster.tell_time(1e9)  # from then on it has a log
    both.ours.put("/old", "1")
    both.export("--prepare")
    for name in "abc":
        both.ours.put(f"/{name}", "1")

    def interrupt() -> None:
        with monkeypatch.context() as patch:
            patch.setattr(
                Mirror, "prepare", lambda self: (self.copy_keys(), signal.raise_signal(signal.SIGINT))
            )
            both.export("--prepare", code=130)

    interrupt()
    for number in range(30):
        both.ours.put("/a", f"new {number}")
    both.ours.delete("/b")
    interrupt()
    both.etcd.ask("kv/put", key=b"/c", value=b"theirs")
    both.etcd.ask("kv/deleterange", key=b"/old")
    both.etcd.ask("auth/role/add", name="theirs")
    assert "such as the key /c, the deleted key /old, the role theirs." in both.export(code=REFUSED)
    assert (b"/c", b"theirs", 0) in both.in_etcd()


def test_an_export_that_was_interrupted_among_the_users_goes_on(both: Both, monkeypatch) -> None:
    both.ours.users.add("web", read="/app")
    ask = Gateway.ask

    def fail(self, method, **fields):
        if method == "auth/user/grant":
            raise KeyboardInterrupt
        return ask(self, method, **fields)

    with monkeypatch.context() as patch:
        patch.setattr(Gateway, "ask", fail)
        both.export(code=130)
    both.export()
    assert read_accounts(both.etcd).users == {"web": {"user:web"}}
