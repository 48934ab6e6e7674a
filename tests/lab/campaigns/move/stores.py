"""What the stories of a move share: an address that changes its store, and the commands of docs/etcd.md."""

import asyncio
import os
import subprocess
import sys
import threading
from contextlib import suppress
from itertools import pairwise
from pathlib import Path

from bench.deployed.programs import BUILD
from bench.peers.etcd_cluster import EtcdCluster
from kvstore.move.comparison import Row
from kvstore.move.etcd_access import Access
from kvstore.move.etcd_gateway import Gateway
from kvstore.move.etcd_side import EtcdSide
from kvstore.testing.ports import free_ports
from tests.harness.process_cluster import ROOT
from tests.lab.campaigns.kubernetes.api_server import ProxiedCluster
from tests.system.etcd.dialogue import wait_until_served

WAIT_SECONDS = 120.0


class Address:
    """The one address that clients know, as behind a load balancer. It leads to a store, or nowhere."""

    def __init__(self) -> None:
        self.address = f"127.0.0.1:{free_ports(1)[0]}"
        self._store: str | None = None
        self._writers: set[asyncio.StreamWriter] = set()
        self._loop = asyncio.new_event_loop()
        self._server = self._loop.run_until_complete(
            asyncio.start_server(self._serve, *self.address.split(":"))
        )
        self._thread = threading.Thread(target=self._loop.run_forever, daemon=True)
        self._thread.start()

    def lead_to(self, url: str | None) -> None:
        """Ends all connections. Returns when no more requests reach the former store."""

        async def switch() -> None:
            self._store = url and url.removeprefix("http://")
            for writer in self._writers:
                writer.transport.abort()
            await asyncio.sleep(0.1)  # for the requests that the store has already

        asyncio.run_coroutine_threadsafe(switch(), self._loop).result(WAIT_SECONDS)

    def close(self) -> None:
        self.lead_to(None)
        self._loop.call_soon_threadsafe(self._server.close)
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with suppress(OSError):
            if store := self._store:
                answers, requests = await asyncio.open_connection(*store.split(":"))
                if store == self._store:
                    await asyncio.gather(self._pass(reader, requests), self._pass(answers, writer))
                requests.close()
        writer.close()

    async def _pass(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._writers.add(writer)
        with suppress(OSError):
            while data := await reader.read(65_536):
                writer.write(data)
                await writer.drain()
        writer.close()
        self._writers.discard(writer)


def _run(*command: object) -> str:
    # What is set for a cluster of the developer's own must not reach these commands.
    environment = {name: text for name, text in os.environ.items() if not name.startswith(("ASSENT", "ETCD"))}
    words = [str(word) for word in command]
    done = subprocess.run(
        words, cwd=ROOT, env=environment, capture_output=True, text=True, timeout=WAIT_SECONDS
    )
    assert done.returncode == 0, f"{' '.join(words)}: {done.stdout}{done.stderr}"
    return done.stdout


def assent(cluster: ProxiedCluster, *words: object) -> str:
    return _run(sys.executable, "-m", "kvstore.cli", f"--endpoints={','.join(cluster.endpoints)}", *words)


def etcdctl(url: str, *words: object) -> str:
    return _run(BUILD / "etcdctl", f"--endpoints={url}", *words)


def new_etcd(directory: Path) -> EtcdCluster:
    return EtcdCluster(BUILD / "etcd", directory, size=1)


def url_of(store: EtcdCluster | ProxiedCluster) -> str:
    if isinstance(store, EtcdCluster):
        return store.urls["e1"]
    url = f"http://{store.etcd['n1']}"
    wait_until_served(url)
    return url


def restore(cluster: ProxiedCluster, file: Path) -> None:
    """Fills the data directories of a cluster that has not started."""
    members = ",".join(f"{name}={endpoint}" for name, endpoint in cluster.peer_endpoints.items())
    for name in cluster.names:
        place = f"--name={name}", f"--data-dir={cluster.data_directory(name)}", f"--cluster={members}"
        assent(cluster, "snapshot", "restore", file, *place)


def bump(etcd: EtcdCluster, revisions: int) -> None:
    """Restarts an etcd with a higher revision."""
    url, file, data = url_of(etcd), etcd.directory / "empty.db", etcd.data_directory("e1")
    peer = etcdctl(url, "member", "list").split(", ")[3]
    etcdctl(url, "snapshot", "save", file)
    etcd.stop()
    data.rename(data.with_name("before"))
    member = "--name=e1", f"--initial-cluster=e1={peer}", f"--initial-advertise-peer-urls={peer}"
    higher = f"--bump-revision={revisions}", "--mark-compacted"
    etcdctl(url, "snapshot", "restore", file, f"--data-dir={data}", *member, *higher)
    etcd.start("e1")
    etcd.wait_for_leader(WAIT_SECONDS)


def side_of(url: str) -> EtcdSide:
    return EtcdSide(Gateway(url, Access(), WAIT_SECONDS))


def assert_equal(before: list[Row], after: list[Row]) -> None:
    assert [row[:3] for row in before] == [row[:3] for row in after], "keys, values or leases differ"


def assert_same_order(before: list[Row], after: list[Row]) -> None:
    created = sorted(
        (old.create_revision, new.create_revision) for old, new in zip(before, after, strict=True)
    )
    for (older, older_after), (younger, younger_after) in pairwise(created):
        assert older == younger or older_after < younger_after, f"revision {younger} has overtaken {older}"
