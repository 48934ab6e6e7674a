"""Real nodes are founded from a snapshot of etcd, and its users log in as before."""

import asyncio

import pytest

from kvstore.client import AsyncClient, Client
from kvstore.client.aio.rehashing import with_new_hash
from kvstore.etcd.errors import DENIED, FAILED_PRECONDITION, WRONG_PASSWORD
from kvstore.etcd.proto.admin import AuthenticateRequest
from kvstore.etcd.proto.messages import PutRequest
from kvstore.etcd.proxy import Proxy
from kvstore.process import passwords
from kvstore.process.passwords import hashed, is_from_etcd, is_right, rehashed
from tests.harness.encrypted_cluster import KeyedCluster
from tests.harness.missing_packages import uninstall
from tests.promises.golden.make_etcd import CONTENDERS, PASSWORDS
from tests.system.archive.commands import WAIT_SECONDS, Commands
from tests.system.kvstore.http.served_site import Site
from tests.unit.kvstore.backup.etcd_files import GOLDEN
from tests.unit.kvstore.etcd.called_proxy import CalledProxy

SNAPSHOT = GOLDEN / "3.5.snapshot.xz"


class ClusterFromEtcd(KeyedCluster):
    def membership_flags(self):
        seeds = ",".join(where.removeprefix("tcp://") for where in self.peer_endpoints.values())
        return {"--seeds": seeds, "--founders": ",".join(self.names), "--restore-from": str(SNAPSHOT)}

    def client(self, kind=Client):
        return kind(self.endpoints, keys=self.client_keys(), timeout_seconds=WAIT_SECONDS)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with ClusterFromEtcd(tmp_path_factory.mktemp("nodes")) as running:
        running.wait_for_leader()
        yield running


@pytest.fixture(autouse=True)
def patient(monkeypatch):
    monkeypatch.setattr("kvstore.client.aio.rehashing._WRITE_SECONDS", WAIT_SECONDS)


def test_a_lock_stays_as_it_was_and_a_path_is_reverted_to_the_snapshot(cluster):
    with cluster.client() as client, Commands(cluster) as assent:
        queue = sorted(client.prefix("/lock/").items, key=lambda each: each.create_revision)
        assert [(each.lease, each.create_revision) for each in queue] == [*zip(CONTENDERS, (310, 311, 312))]
        assert 10**9 < client.put("/again", "third").revision < 2**31
        assent.run("revert", "/again", "--from", SNAPSHOT, "--yes")
        assert client.get("/again").value == b"second"


def test_a_user_of_etcd_logs_in_at_two_proxies_at_once_and_then_needs_no_bcrypt(cluster, monkeypatch):
    right = AuthenticateRequest(name="app", password=PASSWORDS["app"])

    async def scenario(client, proxies):
        wrong = AuthenticateRequest(name="app", password="x" * 100)
        assert await proxies[0].refused("Auth/Authenticate", wrong) == WRONG_PASSWORD
        with monkeypatch.context() as patch:
            uninstall(patch, passwords, "bcrypt")
            code, text = await proxies[0].refused("Auth/Authenticate", right)
            assert code == FAILED_PRECONDITION and "assentd[bcrypt]" in text
        assert is_from_etcd((await client.users.show("app")).password)
        logins = await asyncio.gather(*(proxy.call("Auth/Authenticate", right) for proxy in proxies * 2))
        for proxy, login in zip(proxies * 2, reversed(logins)):
            proxy.headers = {"token": login.token}
            await proxy.call("KV/Put", PutRequest(key=b"/many/new", lease=77))
            assert await proxy.refused("KV/Put", PutRequest(key=b"/other")) == DENIED
        uninstall(monkeypatch, passwords, "bcrypt")
        assert (await proxies[0].call("Auth/Authenticate", right)).token

    async def main():
        async with asyncio.timeout(WAIT_SECONDS), cluster.client(AsyncClient) as client:
            proxies = [Proxy(client), Proxy(client)]
            await asyncio.gather(*(proxy.start() for proxy in proxies))
            try:
                await scenario(client, [CalledProxy(proxy, None) for proxy in proxies])
            finally:
                await asyncio.gather(*(proxy.close() for proxy in proxies))

    asyncio.run(main())


def test_a_user_of_etcd_logs_in_to_the_web_ui(cluster, monkeypatch):
    with (
        Site(cluster.endpoints, keys=cluster.client_keys(), has_login=True) as site,
        cluster.client() as client,
    ):
        browser = site.browser()
        with monkeypatch.context() as patch:
            uninstall(patch, passwords, "bcrypt")
            assert browser.log_in("root", PASSWORDS["root"]).refusal == (503, "bcrypt_missing")
        assert browser.log_in("root", PASSWORDS["root"]).status == 200
        stored = client.users.show("root").password
        assert not is_from_etcd(stored) and is_right(PASSWORDS["root"], stored)
        client.users.add("another")  # now the session is compared with its user again
        assert browser.ask("session").body["user"] == "root"


def test_a_login_does_not_bring_back_a_password_that_was_changed_meanwhile(cluster):
    async def main():
        async with cluster.client(AsyncClient) as client:
            await client.users.add("late")
            await client.users.set_password("late", hashed("old"))
            seen = await client.users.show("late")
            await client.users.set_password("late", new := hashed("new"))
            assert await with_new_hash(client, seen, rehashed("old", seen.password)) is None
            assert (await client.users.show("late")).password == new

    asyncio.run(main())
