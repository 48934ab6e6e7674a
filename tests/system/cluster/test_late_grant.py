"""A grant that has waited for a leader for longer than its TTL still gives a lease that one can use."""

import asyncio

from kvstore.client import AsyncClient, Client
from kvstore.client.engine.leasing import keepalive
from tests.harness.process_cluster import ProcessCluster


def test_both_clients_get_a_lock_after_a_late_grant(tmp_path, monkeypatch):
    async def token(endpoints):
        async with AsyncClient(endpoints) as client, client.lock("/b", ttl_seconds=60) as lock:
            return lock.token

    for asker in ("blocking.client", "aio.leases"):
        monkeypatch.setattr(f"kvstore.client.{asker}.lease_now", lambda: keepalive.lease_now() - 61)
    with (
        ProcessCluster(tmp_path, 1) as cluster,
        Client(cluster.endpoints) as client,
        client.lock("/a", ttl_seconds=60) as lock,
    ):
        assert lock.token < asyncio.run(token(cluster.endpoints))
