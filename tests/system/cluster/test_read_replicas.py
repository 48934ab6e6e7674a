"""A learner as a read replica: clients and a proxy read and watch there, and miss no acknowledged write."""

import asyncio
import subprocess
import sys
from pathlib import Path
from typing import Any

from kvstore.client import AsyncClient, Client
from kvstore.testing.ports import free_ports
from tests.harness.process_cluster import ROOT
from tests.lab.etcd_client import EtcdFace
from tests.system.cluster.growing import GrowingCluster
from tests.system.etcd.dialogue import wait_until_served

SECONDS = 60.0
READS = 20


def test_a_learner_answers_linearizable_reads_and_serves_watches(tmp_path: Path) -> None:
    async def reads_at(client: AsyncClient, endpoint: str) -> int:
        counted = (await client.metrics(endpoint))["client_requests_total"]
        return counted["read"]["ok"] + counted["stale_read"]["ok"]

    async def check(writer: AsyncClient, reader: Any, key: bytes) -> None:
        before = [await reads_at(writer, each) for each in (leader, learner)]
        watch = await reader.watch(key, end=key + b"z", start_revision=0)
        for number in range(READS):
            cluster.pause("n2")  # so the learner lacks the write when it is acknowledged
            put = await writer.put(key, b"%d" % number)
            read = asyncio.ensure_future(reader.get(key))
            cluster.resume("n2")
            assert (await read).mod_revision == put.revision
            assert (await anext(watch)).revision == put.revision
        assert (await writer.status(learner)).watchers
        watch.cancel()
        # A reader that finds the learner slow may ask the leader now and then.
        at_leader, at_learner = [await reads_at(writer, each) for each in (leader, learner)]
        assert at_learner - before[1] > READS / 2 > at_leader - before[0]

    async def main() -> None:
        async with asyncio.timeout(2 * SECONDS), AsyncClient(leader, timeout_seconds=SECONDS) as writer:
            async with AsyncClient([learner, leader], reads="near", timeout_seconds=SECONDS) as near:
                await near.get("/")
                await check(writer, near, b"/own")
            through_proxy = EtcdFace([address], requires_leader=True)
            await check(writer, through_proxy, b"/etcd")
            await through_proxy.put(b"/etcd", b"a write is passed on")
            await through_proxy.close()

    with GrowingCluster(tmp_path) as cluster:
        cluster.launch("n1", "n2")
        leader, learner = cluster.endpoints
        with Client(leader, timeout_seconds=SECONDS) as client:
            client.initialise(leader)
            client.cluster.add_member("n2", cluster.peer_endpoints["n2"], learner=True)
        address = f"127.0.0.1:{free_ports(1)[0]}"
        command = [
            sys.executable,
            "-m",
            "kvstore.cli",
            "etcd",
            f"--endpoints={learner}",
            f"--listen={address}",
        ]
        with subprocess.Popen(command, cwd=ROOT) as proxy:
            try:
                wait_until_served(f"http://{address}")
                asyncio.run(main())
            finally:
                proxy.kill()
