"""Nobody gets a right by a detour: a backup, a second name in a certificate, or a former password."""

import asyncio
from types import SimpleNamespace

import pytest

from kvstore.etcd.errors import DENIED, INVALID_TOKEN, TWO_USERS, refusal_of
from kvstore.etcd.passwords import hashed
from kvstore.etcd.proto.admin import AuthEnableRequest, SnapshotRequest
from kvstore.etcd.proto.messages import CampaignRequest, LockRequest, PutRequest
from kvstore.etcd.server.connection import _common_names
from tests.harness.waiting import until
from tests.unit.kvstore.etcd.called_proxy import with_proxy
from tests.unit.kvstore.etcd.logins import add_users, fresh, log_in  # noqa: F401


def with_logins(scenario):
    async def begin(proxy):
        await add_users(proxy)
        await proxy.call("Auth/AuthEnable", AuthEnableRequest())
        await scenario(proxy, proxy.proxy.client)

    with_proxy(begin)


def ask_for_snapshot(proxy, monkeypatch):
    async def save_snapshot(_, file, on_progress):
        return SimpleNamespace(file_bytes=file.write(b"hashes"))

    monkeypatch.setattr(type(proxy.proxy.client.cluster), "save_snapshot", save_snapshot)
    stream = proxy.converse("Maintenance/Snapshot")
    stream.ask(SnapshotRequest())
    return stream


def test_without_keys_a_reader_gets_no_snapshot_and_hears_why(monkeypatch):
    async def scenario(proxy, root):
        await log_in(proxy, "ann", "a")
        assert await ask_for_snapshot(proxy, monkeypatch).refusal() == DENIED
        await root.users.grant("ann", read_prefix="", operate=True)
        stream = ask_for_snapshot(proxy, monkeypatch)
        code, text = await stream.refusal()
        assert code == DENIED[0] and text.startswith(DENIED[1]) and not stream.has_answered
        assert all(way in text for way in ("role root", "encrypt", "assent snapshot save"))

    with_logins(scenario)


@pytest.mark.parametrize("has_keys", [False, True])
def test_an_administrator_gets_a_snapshot_and_with_keys_a_reader_too(monkeypatch, has_keys):
    async def scenario(proxy, root):
        await log_in(proxy, "ann", "a")
        await root.users.grant("ann", read_prefix="", admin=not has_keys)
        if has_keys:
            monkeypatch.setattr(type(root.lowlevel), "keys", object())
        assert (await ask_for_snapshot(proxy, monkeypatch).next()).blob.startswith(b"hashes")

    with_logins(scenario)


def test_a_certificate_has_a_first_and_a_last_common_name():
    def names_of(*names):
        return _common_names(
            {"subject": [[("organizationName", "o")], *([("commonName", it)] for it in names)]}
        )

    assert [names_of(), names_of("a"), names_of("a", "b", "a")] == [("", ""), ("a", ""), ("a", "")]
    assert names_of("a", "b", "c") == ("a", "c")


def test_in_a_directory_name_only_the_last_common_name_counts():
    path = [[("domainComponent", "org")], [("commonName", "ops")], [("commonName", "intern")]]
    assert _common_names({"subject": path}) == ("intern", "")
    assert _common_names({"subject": path[::-1]}) == ("intern", "ops")  # the order of LDAP


def test_a_certificate_that_names_two_users_is_refused():
    async def scenario(proxy, root):
        proxy.certified_name, proxy.other_name = "root", "ann"
        assert await proxy.refused("KV/Put", PutRequest(key=b"a")) == TWO_USERS

    with_logins(scenario)


def test_only_the_first_common_name_is_a_user():
    async def scenario(proxy, root):
        proxy.certified_name, proxy.other_name = "ann", "web1.example.org"
        await proxy.call("KV/Put", PutRequest(key=b"a"))
        proxy.certified_name, proxy.other_name = "removed", "root"
        assert await proxy.refused("KV/Put", PutRequest(key=b"a")) == DENIED

    with_logins(scenario)


@pytest.mark.parametrize("changed", ["ann", "root"])
@pytest.mark.parametrize(
    ("path", "kind"),
    [("/v3lockpb.Lock/Lock", LockRequest), ("/v3electionpb.Election/Campaign", CampaignRequest)],
)
def test_a_waiter_is_refused_at_its_turn_if_its_own_password_has_changed(monkeypatch, path, kind, changed):
    monkeypatch.setattr("kvstore.etcd.services.lock.FRESH_SECONDS", 0.0)

    async def scenario(proxy, root):
        await log_in(proxy, "ann", "a")
        await proxy.call(path, kind(name=b"a"))
        [holder] = (await root.prefix("a/")).items
        waiting = asyncio.create_task(proxy.call(path, kind(name=b"a")))
        await until(lambda: proxy.cluster.nodes["n1"].machine.status()["keys"] == 2)
        await root.users.set_password(changed, hashed("another"))
        await root.delete(holder.key)
        await asyncio.wait([waiting])
        if changed == "ann":
            assert refusal_of(waiting.exception()).text == INVALID_TOKEN[1]
            await until(lambda: proxy.cluster.nodes["n1"].machine.status()["keys"] == 0)
        else:
            assert waiting.exception() is None and (await root.prefix("a/")).count == 1

    with_logins(scenario)
