"""Limits and quotas in real clusters: while a member is silent, the clients and the command line."""

import asyncio
import json
import shlex
import subprocess
import sys
from pathlib import Path

import pytest

from kvstore.client import AsyncClient, Client, Limits, QuotaExceeded, TooManyLeases, UpgradeNeeded
from kvstore.system.key_files import write_client_keys
from tests.harness.encrypted_cluster import KeyedCluster
from tests.system.cluster.mixed_cluster import WAIT_SECONDS


def assent(cluster: KeyedCluster, *words: str, key: str = "root.key") -> str:
    """Returns what the command writes to either stream."""
    start = ["--keys", key, "--timeout", "30", "--endpoints", ",".join(cluster.endpoints)]
    done = subprocess.run(
        [sys.executable, "-m", "kvstore.cli", *start, *words],
        cwd=cluster.directory,
        capture_output=True,
        text=True,
        timeout=WAIT_SECONDS,
    )
    return done.stdout + done.stderr


def root_of(cluster: KeyedCluster) -> Client:
    write_client_keys(cluster.directory / "root.key", cluster.keys.root_client())
    return client_of(cluster, "root.key")


def client_of(cluster: KeyedCluster, key: str) -> Client:
    return Client(cluster.endpoints, keys=cluster.directory / key, timeout_seconds=WAIT_SECONDS)


def test_an_operator_limits_a_user_and_a_path_and_sees_who_holds_what(tmp_path: Path) -> None:
    with KeyedCluster(tmp_path, 1) as cluster, root_of(cluster) as root:
        assent(cluster, "user", "add", "web", "--write", "/app")
        assert "limits\t2 leases, 9 watches\n" in assent(
            cluster, "user", "limit", "web", "--leases", "2", "--watches", "9"
        )
        assert root.users.limits() == {"web": Limits(leases=2, watches=9)}
        assert (
            assent(cluster, "quota", "set", "/app", "--bytes", "1KiB") == "/app\t0 bytes of 1.0 KiB\t0 keys\n"
        )
        with client_of(cluster, "web.key") as web:
            web.put("/app/data/a", bytes(900))
            with pytest.raises(QuotaExceeded, match="/app holds 911 of 1024 bytes"):
                web.put("/app/data/b", bytes(900))
            assert assent(cluster, "du", "/app") == "911\t1\t/app/data/\n911\t1\ttotal\n"
            lease = web.grant_lease(600, id=77).id
            web.put("/app/lock/4d", "host-a", lease=lease)
            web.grant_lease(600, id=78)
            with pytest.raises(TooManyLeases, match="web holds 2 leases"):
                web.grant_lease(600)
        assert {bound.kind for bound in root.status().nearly_full} == {"user_leases", "quota_bytes"}
        assert "held by host-a (user web, token" in assent(cluster, "lock", "/app/lock", "--wait", "0")
        assert assent(cluster, "lease", "ttl", "77").endswith(" owner web\n")
        listed = json.loads(assent(cluster, "-w", "json", "lease", "list", "--user", "web"))
        assert (listed["ids"], listed["owners"]) == ([77, 78], {"77": "web", "78": "web"})

        async def with_asyncio() -> None:
            async with AsyncClient(
                cluster.endpoints, keys=tmp_path / "root.key", timeout_seconds=30
            ) as client:
                assert (await client.under("/app").usage()).children[0] == (b"data/", 1, 911)
                assert await client.lease_owners([77, 5]) == {77: "web"}
                assert [await client.quotas.remove("/app") for _ in range(2)] == [True, False]

        asyncio.run(with_asyncio())
        advice = assent(cluster, "user", "remove", "web").rpartition("run: assent ")[2]
        assert root.leases().ids == [77, 78]
        assert assent(cluster, *shlex.split(advice)) == "deleted 1\n"
        assert not root.leases().ids and root.get("/app/lock/4d") is None


def test_quotas_wait_for_the_last_member_and_the_refusal_names_it(tmp_path: Path) -> None:
    cluster = KeyedCluster(tmp_path)
    cluster.start = lambda name: name == "n3" or KeyedCluster.start(cluster, name)
    with cluster, root_of(cluster) as root:
        with pytest.raises(UpgradeNeeded, match="and n3 does not answer"):
            root.quotas.set("/app", keys=1)
        root.put("/app/a", "1")
        del cluster.start
        cluster.start("n3")
        cluster.wait_until_caught_up("n3", WAIT_SECONDS)
        assert root.quotas.set("/app", keys=1)
        with pytest.raises(QuotaExceeded):
            root.put("/app/b", "1")
        for name in cluster.names:
            cluster.wait_for("a shorter log", lambda n=name: cluster.status(n)["log_first_index"] > 1)
            assert (cluster.status(name)["fenced"], cluster.status(name)["divergence"]) == (None, {})
