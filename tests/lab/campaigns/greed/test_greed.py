"""One user exhausts each limit in turn, while another one works. The campaign `greed` uses the real limits.

A node and a proxy run under a cap on memory. Each limit has a greedy user of its own, who is removed
afterwards, so that `doctor` cannot pass by naming the one before.
"""

import asyncio
import shlex
import subprocess
import sys
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, closing
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner, Result

from kvstore.cli import cli
from kvstore.client import AsyncClient, Client
from kvstore.etcd.passwords import hashed
from kvstore.system.key_files import ClientKeys, new_pair, write_client_keys
from kvstore.testing.ports import free_ports
from tests.harness.encrypted_cluster import KeyedCluster
from tests.harness.process_cluster import ROOT
from tests.lab.campaigns.greed import hogs
from tests.lab.campaigns.greed.hogs import PASSWORD, SECONDS, Greedy, log_in
from tests.lab.etcd_client import EtcdFace
from tests.system.etcd.dialogue import wait_until_served

PROGRAM = "tests.lab.campaigns.greed.limits"
LEASE_SECONDS = 5
# Each hog, and whether it holds a limit that users share. What is dropped, or served in another way, is none.
HOGS = {
    hogs.leases: True,
    hogs.front_leases: True,
    hogs.sessions: True,
    hogs.results: True,
    hogs.watches: True,
    hogs.front_watches: True,
    hogs.watched_ranges: True,
    hogs.front_watched_ranges: False,
    hogs.subscriptions: True,
    hogs.long_subscriptions: True,
    hogs.refused_subscriptions: False,
    hogs.waiting_requests: True,
    hogs.front_waiting_requests: False,
    hogs.unread_answers: True,
    hogs.front_unread_answers: True,
    hogs.unread_events: False,
    hogs.front_unread_events: False,
}


class Servers(KeyedCluster):
    """One node and its proxy."""

    def __init__(self, directory: Path) -> None:
        super().__init__(directory, 1, ("--history-mib", "16"))
        self.proxy = f"127.0.0.1:{free_ports(1)[0]}"
        self.root = directory / "root.key"
        write_client_keys(self.root, self.client_keys())
        self.options = [f"--keys={self.root}", f"--endpoints={self.endpoints[0]}"]
        self._password = hashed(PASSWORD)

    def module_of(self, name: str) -> str:
        return PROGRAM

    def add_user(self, name: str) -> ClientKeys:
        keys = ClientKeys(name, new_pair(), self.client_keys().cluster_keys)
        self.admin.users.add(name, write=f"/{name}")
        self.admin.users.add_key(name, "test", keys.pair.public)
        self.admin.users.set_password(name, self._password)
        return keys

    def remove_with_leases(self, name: str) -> None:
        """Does what `user remove` advises."""
        said = self._run("user", "remove", name).stderr
        self._run(*shlex.split(said.rpartition("run: assent ")[2]))

    def _run(self, *words: str) -> Result:
        result = CliRunner().invoke(cli, [*self.options, f"--timeout={SECONDS}", *words])
        assert result.exit_code == 0, result.output
        return result

    async def doctor(self) -> str:
        words = ["-m", "kvstore.cli", *self.options, "doctor"]
        run = await asyncio.create_subprocess_exec(sys.executable, *words, cwd=ROOT, stdout=subprocess.PIPE)
        return (await run.communicate())[0].decode()


@pytest.fixture(scope="module")
def servers(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Servers]:
    started = Servers(tmp_path_factory.mktemp("greed"))
    command = [sys.executable, "-m", PROGRAM, *started.options, "etcd", f"--listen={started.proxy}"]
    with started, subprocess.Popen(command, cwd=ROOT) as started.proxy_process:
        try:
            client = Client(started.endpoints, keys=started.root, timeout_seconds=SECONDS)
            with closing(client) as started.admin:
                started.quiet = started.add_user("quiet")
                wait_until_served(f"http://{started.proxy}")
                yield started
        finally:
            started.proxy_process.kill()


@asynccontextmanager
async def quiet_clients(servers: Servers) -> AsyncIterator[list[Any]]:
    """The quiet user's new connections, one for each protocol."""
    proxy = EtcdFace([servers.proxy], requires_leader=False)
    try:
        await log_in(proxy.channel, "quiet")
        async with AsyncClient(servers.endpoints, keys=servers.quiet, timeout_seconds=SECONDS) as own:
            yield [own, proxy]
    finally:
        await proxy.close()


async def work(client: Any, key: bytes) -> None:
    """Watches a new range, puts, and takes a lock, which needs a new lease."""
    watch = await client.watch(key + b"a", end=key + b"z", start_revision=0)
    put = await client.put(key + b"b", b"1")
    assert (await asyncio.wait_for(anext(watch), SECONDS)).revision == put.revision
    watch.cancel()
    lock = client.lock(key, ttl_seconds=LEASE_SECONDS, wait_seconds=SECONDS)
    await lock.acquire()
    await lock.release()


@pytest.mark.parametrize("hog", HOGS, ids=lambda hog: hog.__name__)
def test_one_user_takes_all_of_a_limit_and_another_one_works(servers: Servers, hog: Any) -> None:
    name = f"greedy-{hog.__name__.replace('_', '-')}-user"
    keys, endpoints = (
        servers.add_user(name),
        (servers.endpoints[0], servers.watch_endpoints["n1"], servers.proxy),
    )

    def is_named() -> bool:
        return any(name in alarm.text for alarm in servers.admin.status().alarms)

    async def main() -> None:
        async with quiet_clients(servers) as old, Greedy(keys, *endpoints) as greedy:
            leases = [await client.lease(LEASE_SECONDS) for client in old]
            await hog(greedy)
            if HOGS[hog]:
                await asyncio.to_thread(servers.wait_for, f"an alarm about {name}", is_named, SECONDS)
                assert name in await servers.doctor()
            async with AsyncClient(servers.endpoints, keys=servers.quiet, timeout_seconds=SECONDS) as new:
                for number, client in enumerate([*old, new]):
                    await work(client, f"/quiet/{name}/{number}".encode())
            for client, lease in zip(old, leases, strict=True):
                await client.put(b"/quiet/alive", b"", lease=lease)
                assert not lease.lost.is_set()
                await lease.revoke()

    try:
        asyncio.run(asyncio.wait_for(main(), 10 * SECONDS))
    finally:
        servers.remove_with_leases(name)
    assert len(servers.admin.leases().ids) < 10
    assert servers.is_running("n1") and servers.proxy_process.poll() is None
