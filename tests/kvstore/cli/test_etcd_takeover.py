"""`assent import --from-etcd`: keys, leases and revisions of another store, read over etcd's JSON gateway."""

from __future__ import annotations

import asyncio
import email
import io
import socket
import threading
import urllib.error
from collections.abc import Iterator
from contextlib import closing, contextmanager

import pytest

from kvstore.cli.transfer import etcd_side
from kvstore.cli.transfer.assent_side import AssentSide
from kvstore.cli.transfer.comparison import Row
from kvstore.cli.transfer.etcd_gateway import Access, EtcdFailed, Gateway
from kvstore.cli.transfer.etcd_side import EtcdSide
from kvstore.cli.transfer.from_etcd import MARGIN, TakenOver, take_over
from kvstore.client import AsyncClient, ChangeRefused, Client, Compacted, TooLarge
from kvstore.errors import AssentError
from kvstore.etcd.front import Front
from kvstore.etcd.server.server import Server
from tests.kvstore.client.fake_server import FakeCluster
from tests.nobody import nobody


@contextmanager
def gateway(cluster: FakeCluster) -> Iterator[str]:
    """The address of a front before this cluster: to the import, it is an etcd."""
    loop, started, stopping = asyncio.new_event_loop(), threading.Event(), asyncio.Event()
    for node in cluster.nodes.values():
        node.cluster_id = "7"
    listener = socket.socket()
    listener.bind(("127.0.0.1", 0))
    address = "http://{}:{}".format(*listener.getsockname())

    async def serve() -> None:
        async with AsyncClient(cluster.endpoints) as client:
            front = Front(client)
            await front.start()
            server = Server(front, listener)
            await server.start()
            started.set()
            await stopping.wait()
            await server.stop()
            await front.close()

    thread = threading.Thread(target=loop.run_until_complete, args=[serve()])
    thread.start()
    try:
        assert started.wait(20)
        yield address
    finally:
        loop.call_soon_threadsafe(stopping.set)
        thread.join()
        loop.close()


class Both:
    """An etcd with its client, and the client of a new cluster."""

    def __init__(self, etcd: Client, address: str, ours: Client, endpoints: tuple[str, ...]) -> None:
        self.endpoints = endpoints
        self.etcd = etcd
        self.address = address
        self.ours = ours

    def take_over(self, *, replace: bool = False) -> TakenOver:
        source = EtcdSide(Gateway(self.address, Access(), 20))
        with closing(AssentSide(self.ours, lambda: AsyncClient(self.endpoints))) as ours:
            return take_over(source, ours, lambda doing: None, replace=replace)


@pytest.fixture
def both() -> Iterator[Both]:
    with (
        FakeCluster(1) as theirs,
        FakeCluster(1) as ours,
        gateway(theirs) as address,
        Client(theirs.endpoints) as etcd,
        Client(ours.endpoints) as client,
    ):
        yield Both(etcd, address, client, ours.endpoints)


def test_keys_come_over_page_by_page_with_their_bytes(both, monkeypatch):
    monkeypatch.setattr(etcd_side, "FIRST_ROWS", 2)
    monkeypatch.setattr(etcd_side, "MOST_ROWS", 3)
    values = {b"/registry/%d" % number: bytes([number, 0, 255]) for number in range(20)}
    for key, value in {**values, b"\x01": b"", b"\xff\xff": b"last"}.items():
        both.etcd.put(key, value)
    done = both.take_over()
    assert (done.keys, done.changed) == (22, 22)
    found = {item.key: item.value for item in both.ours.range(b"\x00", b"\x00").items}
    assert found == {**values, b"\x01": b"", b"\xff\xff": b"last"}


def test_revisions_go_on_above_those_of_etcd_also_after_a_second_import(both):
    for number in range(50):
        both.etcd.put("/a", str(number))
    done = both.take_over()
    assert done.etcd_revision == 51 and done.revision > 51 + MARGIN
    assert both.ours.get("/a").mod_revision > 51
    both.etcd.put("/a", "new")
    again = both.take_over()
    assert (again.changed, again.revision) == (1, done.revision + 1)


@pytest.mark.parametrize(("ahead", "most_raised_keys"), [(0, 1), (1, 1), (2, 0), (20, 0), (20, 1)])
def test_the_past_of_a_cluster_that_is_ahead_cannot_be_taken_for_that_of_etcd(
    both, ahead, most_raised_keys, monkeypatch
):
    """A client that has seen all of etcd resumes at the next revision. It has to learn of the gap."""
    monkeypatch.setattr("kvstore.state_machine.state_machine.MAX_RAISED_KEYS", most_raised_keys)
    both.etcd.put("/a", "1")
    both.etcd.put("/b", "2")
    both.etcd.delete("/a")
    for number in range(3 + ahead):
        both.ours.put("/own", str(number))
    done = both.take_over(replace=True)
    assert done.etcd_revision == 4 and (done.revision > MARGIN) == (most_raised_keys > 0)
    with pytest.raises(Compacted):
        both.ours.get("/own", revision=done.etcd_revision)
    for revision in range(1, done.etcd_revision + 2):
        with pytest.raises(Compacted):
            both.ours.watch("/", prefix=True, start_revision=revision)
    assert both.take_over(replace=True).changed == 0


def test_a_repeated_import_succeeds_though_etcd_has_overtaken_what_the_cluster_had(both, monkeypatch):
    """When the keys are here, they are too many for the revisions to be raised."""
    monkeypatch.setattr("kvstore.state_machine.state_machine.MAX_RAISED_KEYS", 1)
    for name in "abc":
        both.etcd.put(f"/{name}", name)
    for number in range(10):
        both.ours.put("/own", str(number))
    both.take_over()
    for number in range(20):
        both.etcd.put("/a", str(number))
    assert both.take_over(replace=True).changed == 2


def test_a_second_import_changes_only_what_differs(both):
    for name in "abc":
        both.etcd.put(f"/{name}", name)
    both.take_over()
    both.etcd.put("/b", "new")
    both.etcd.delete("/c")
    both.ours.put("/own", "1")
    assert both.take_over().changed == 1
    assert both.ours.get("/c") is not None
    assert both.take_over(replace=True).changed == 2
    assert [item.key for item in both.ours.prefix("/").items] == [b"/a", b"/b"]


def test_keys_keep_the_order_of_their_creation_also_when_one_is_created_anew(both):
    def order(client):
        items = client.prefix("/", sort_by="create").items
        assert len({item.create_revision for item in items}) == len(items)
        return [item.key for item in items]

    for number in reversed(range(300)):
        both.etcd.put(f"/queue/{number:03}", "job")
    both.take_over()
    assert order(both.ours) == order(both.etcd)
    both.etcd.delete("/queue/200")
    both.etcd.put("/queue/200", "job")
    assert both.take_over().changed == 1
    assert order(both.ours) == order(both.etcd)


def test_a_lease_with_a_negative_id_is_named_before_anything_is_written(both, monkeypatch):
    both.etcd.put("/a", "1")
    monkeypatch.setattr(EtcdSide, "leases", lambda self: {-5})
    with pytest.raises(AssentError, match="lease -5"):
        both.take_over()
    assert both.ours.get("/a") is None


def test_leases_keep_their_ids_and_their_keys(both):
    both.etcd.grant_lease(500, id=77)
    both.etcd.put("/leased", "1", lease=77)
    assert both.take_over().leases == 1
    assert both.take_over().leases == 1
    assert both.ours.lease_info(77, keys=True).keys == [b"/leased"]
    assert both.ours.lease_info(77).ttl_seconds == 500


def test_a_key_whose_lease_ends_meanwhile_is_left_out(both, monkeypatch):
    both.etcd.grant_lease(500, id=77)
    both.etcd.put("/leased", "1", lease=77)
    monkeypatch.setattr(EtcdSide, "lease_ttl", lambda self, lease: 0)
    assert both.take_over().keys == 0
    assert both.ours.get("/leased") is None


def test_a_key_that_is_too_long_here_is_named(both, monkeypatch):
    rows = [Row(b"/long" * 1000, b"1", 0, 2, 2)]
    monkeypatch.setattr(EtcdSide, "rows", lambda self: iter(rows))
    with pytest.raises(TooLarge, match=r"begins with /long/long.*: the key has 5000 bytes, more than 4096"):
        both.take_over()


def test_a_member_that_does_not_know_the_command_is_named_and_nothing_is_changed(both, monkeypatch):
    status = Client.status

    def old_status(self, *arguments, **options):
        return status(self, *arguments, **options)._replace(members={"n1": "voter"}, watched_members=None)

    monkeypatch.setattr(Client, "status", old_status)
    both.etcd.put("/a", "1")
    with pytest.raises(ChangeRefused, match=r"member n1 has version .*: upgrade it"):
        both.take_over()
    assert both.ours.get("/a") is None


def test_a_cluster_with_many_keys_of_its_own_is_no_place_for_an_etcd(both, monkeypatch):
    monkeypatch.setattr("kvstore.state_machine.state_machine.MAX_RAISED_KEYS", 1)
    for name in "abc":
        both.ours.put(f"/{name}", "own")
    for number in range(10):
        both.etcd.put("/a", str(number))
    with pytest.raises(AssentError, match="import into a new one"):
        both.take_over()


@pytest.mark.parametrize(
    ("form", "said"),
    [
        ("ftp://{}", "expected http://HOST:PORT"),
        ("{}", r"http://{} gave no answer: .*refused"),
        ("not a host", "gave no answer"),
    ],
)
def test_what_is_no_etcd_is_named(form, said):
    with nobody() as address, pytest.raises(EtcdFailed, match=said.format(address)):
        Gateway(form.format(address), Access(), 5).ask("lease/leases")


def test_missing_tls_files_are_named():
    with nobody() as address, pytest.raises(EtcdFailed, match="TLS files cannot be used"):
        Gateway(address, Access(ca="/nowhere/ca.pem"), 5)


def test_an_etcd_that_wants_no_password_says_so(both):
    with pytest.raises(EtcdFailed, match="authentication is not enabled"):
        Gateway(both.address, Access(user="root:secret"), 5)


def test_an_etcd_that_has_users_says_with_which_option_to_log_in(both):
    both.etcd.users.add("root", admin=True, write_prefix="")
    both.etcd.users.require_login()
    with pytest.raises(EtcdFailed, match=r"it has users.* --etcd-user NAME:PASSWORD"):
        both.take_over()


@pytest.mark.parametrize(
    ("body", "said"),
    [
        (
            b"CommonName of client sending a request against gateway will be ignored",
            r"common name.*--etcd-user",
        ),
        (
            b"Client sent an HTTP request to an HTTPS server.\n",
            "400 Bad Request: Client sent an HTTP request",
        ),
    ],
)
def test_a_refusal_in_plain_text_is_explained(body, said, monkeypatch):
    def refuse(request, **_):
        headers = email.message_from_string("Content-Type: text/plain; charset=utf-8")
        raise urllib.error.HTTPError(request.full_url, 400, "Bad Request", headers, io.BytesIO(body))

    monkeypatch.setattr("urllib.request.urlopen", refuse)
    with nobody() as address, pytest.raises(EtcdFailed, match=said):
        Gateway(address, Access(), 5).ask("lease/leases")
