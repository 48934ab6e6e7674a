"""Users of etcd before the nodes of a real cluster, which judge what concerns members and snapshots."""

import asyncio
import subprocess
import sys
import time
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from kvstore.client import AsyncClient, Client
from kvstore.etcd.errors import DENIED, Refusal, refusal_of
from kvstore.etcd.method import Caller, Method
from kvstore.etcd.passwords import hashed
from kvstore.etcd.proxy import Proxy, member_number
from kvstore.etcd.services.table import METHODS
from kvstore.etcd.tokens import sign
from kvstore.system.key_files import ClientKeys, new_pair, write_client_keys
from kvstore.testing.ports import free_ports
from tests.harness.encrypted_cluster import KeyedCluster
from tests.harness.process_cluster import ProcessCluster
from tests.system.etcd.dialogue import answers, wait_until_served

SECONDS = 60.0
# What a user without any right may ask for, and what nobody can do here. To change an alarm takes a right.
ALLOWED = {"MemberList", "Status", "Alarm", "Downgrade"}
IDS = {"MemberRemove": "ID", "MemberUpdate": "ID", "MemberPromote": "ID", "MoveLeader": "targetID"}


async def nothing() -> AsyncIterator[Any]:
    for message in ():
        yield message


async def send(message: Any) -> None:
    pass


async def outcome(proxy: Proxy, method: Method, user: str) -> tuple[int, str]:
    """The code and the text of a refusal; (0, "") if there was none."""
    name = method.path.rpartition("/")[2]
    request = method.request(**{IDS[name]: member_number("n1")} if name in IDS else {})
    if name in ("MemberUpdate", "MemberAdd"):
        request.peerURLs = ["http://127.0.0.1:1"]
    caller = Caller(timeout_seconds=20, certified_name=user)
    try:
        if method.converse is not None:
            await proxy.converse(method, nothing(), send, caller)
        else:
            await proxy.answer(method, request, caller)
    except Exception as error:
        found = refusal_of(error)
        return found.code, found.text
    return 0, ""


def test_only_a_user_with_the_right_changes_members_and_saves_snapshots(tmp_path: Path) -> None:
    async def main() -> None:
        async with asyncio.timeout(SECONDS), AsyncClient(cluster.client_endpoints["n1"]) as client:
            proxy = Proxy(client, "n1", needs_login=True)
            await proxy.start()
            await client.users.add("ann")
            await client.users.add("operator", operate=True, read_prefix="")
            for method in METHODS:
                service, name = method.path.split("/")[1:]
                if service in ("etcdserverpb.Cluster", "etcdserverpb.Maintenance") and name not in ALLOWED:
                    assert await outcome(proxy, method, "ann") == DENIED, name
                    assert await outcome(proxy, method, "operator") != DENIED, name
            await proxy.close()

    with ProcessCluster(tmp_path, 1) as cluster:
        cluster.wait_for_leader()
        asyncio.run(main())


DENIED_OVER_HTTP = "403, code 7: etcdserver: permission denied"


def test_with_keys_only_a_user_who_may_read_all_saves_a_snapshot(tmp_path: Path) -> None:
    address = f"127.0.0.1:{free_ports(1)[0]}"
    with (
        KeyedCluster(tmp_path, 1, ("--etcd", address)) as cluster,
        Client(cluster.endpoints, keys=cluster.keys.root_client()) as client,
    ):
        for user, prefix in (("ann", "a"), ("reader", "")):
            client.users.add(user, read_prefix=prefix)
            client.users.set_password(user, hashed("secret"))
        wait_until_served(url := f"http://{address}")
        assert "blob" in answers(url, "as reader:secret maintenance/snapshot {}")[0]
        [refusal] = answers(url, "as ann:secret maintenance/snapshot {}")
        assert "permission denied" in refusal and "blob" not in refusal


def test_a_user_goes_on_with_a_lease_that_an_administrator_has_imported(tmp_path: Path) -> None:
    ports = free_ports(2)
    old, new = (f"http://127.0.0.1:{port}" for port in ports)
    with (
        ProcessCluster(tmp_path / "old", 1, arguments=["--etcd", f"127.0.0.1:{ports[0]}"]),
        KeyedCluster(tmp_path / "new", 1, ("--etcd", f"127.0.0.1:{ports[1]}")) as cluster,
        Client(cluster.endpoints, keys=(root := cluster.keys.root_client())) as client,
    ):
        wait_until_served(old)
        answers(old, 'lease/grant {"ID": 7, "TTL": 600}')
        answers(old, 'kv/put {"key": "a", "lease": 7}')
        admin = ClientKeys("admin", new_pair(), root.cluster_keys, tuple(cluster.endpoints))
        write_client_keys(tmp_path / "admin.key", admin)
        client.users.add("admin", admin=True)
        client.users.add_key("admin", "this test", admin.pair.public)
        client.users.add("ann", write_prefix="a")
        client.users.set_password("ann", hashed("secret"))
        words = ["import", f"--keys={tmp_path / 'admin.key'}", f"--from-etcd={old}"]
        subprocess.run([sys.executable, "-m", "kvstore.cli", *words], check=True, timeout=SECONDS)
        assert client.lease_owners() == {7: "root"}
        wait_until_served(new)
        for call in ('kv/put {"key": "a2", "lease": 7}', 'lease/revoke {"ID": 7}'):
            assert answers(new, f"as ann:secret {call}")[0].startswith('{"header"')
        assert client.prefix("a").count == 0


def test_a_proxy_of_a_cluster_with_keys_serves_who_logs_in_or_acts_for_its_user(tmp_path: Path) -> None:
    ports = free_ports(2)
    of_node, of_web = (f"http://127.0.0.1:{port}" for port in ports)
    with KeyedCluster(tmp_path, 1, ("--etcd", f"127.0.0.1:{ports[0]}")) as cluster:
        root = cluster.keys.root_client()
        web = ClientKeys("web", new_pair(), root.cluster_keys, tuple(cluster.endpoints))
        write_client_keys(tmp_path / "web.key", web)
        with Client(cluster.endpoints, keys=root) as client:
            client.users.add("web", write_prefix="w")
            client.users.add_key("web", "this test", web.pair.public)
            client.users.add("ann", write_prefix="a")
            client.users.set_password("ann", hashed("secret"))
        wait_until_served(of_node)
        assert answers(of_node, 'kv/put {"key": "a"}') == ["400, code 3: etcdserver: user name is empty"]
        assert answers(of_node, 'as ann:secret kv/put {"key": "a"}') == ['{"header": "revision 2"}']
        assert answers(of_node, 'as ann:secret kv/put {"key": "w"}') == [DENIED_OVER_HTTP]

        words = ["etcd", f"--keys={tmp_path / 'web.key'}", f"--listen=127.0.0.1:{ports[1]}"]
        command = [sys.executable, "-m", "kvstore.cli", *words]
        with subprocess.Popen(command, stderr=subprocess.DEVNULL) as process:
            try:
                wait_until_served(of_web)
                assert answers(of_web, 'kv/put {"key": "w"}') == ['{"header": "revision 3"}']
                assert answers(of_web, 'kv/put {"key": "a"}') == [DENIED_OVER_HTTP]
                [refused] = answers(of_web, 'auth/authenticate {"name": "ann", "password": "secret"}')
                assert refused == "400, code 9: etcdserver: authentication is not enabled"
            finally:
                process.kill()


def test_the_hash_in_a_backup_makes_no_token(tmp_path: Path) -> None:
    async def main() -> None:
        keys = cluster.keys.root_client()
        async with asyncio.timeout(SECONDS), AsyncClient(cluster.endpoints, keys=keys) as client:
            await client.users.add("ann", admin=True)
            await client.users.set_password("ann", password_hash)
            one, other = Proxy(client, needs_login=True), Proxy(client, needs_login=True)
            issued = one.logins.token_for(await client.users.show("ann"))
            await other.identify(Caller(metadata={"token": issued}))
            forged = Caller(metadata={"token": str(sign("ann", int(time.time()), password_hash))})
            with pytest.raises(Refusal, match="invalid auth token"):
                await other.identify(forged)
            await other.close()

    password_hash = hashed("secret")
    with KeyedCluster(tmp_path, 1) as cluster:
        cluster.wait_for_leader()
        asyncio.run(main())
