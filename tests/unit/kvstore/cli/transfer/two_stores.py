"""Two fake clusters, of which one stands for the etcd of an import."""

import asyncio
import socket
import threading
from collections.abc import Iterator
from contextlib import closing, contextmanager

from click.testing import CliRunner

from kvstore.cli import cli
from kvstore.cli.transfer.from_etcd import TakenOver, take_over
from kvstore.client import AsyncClient, Client
from kvstore.etcd.proxy import Proxy
from kvstore.etcd.server.server import Server
from kvstore.move.assent_side import AssentSide
from kvstore.move.etcd_access import Access
from kvstore.move.etcd_gateway import Gateway
from kvstore.move.etcd_side import EtcdSide
from tests.unit.kvstore.client.fake_server import FakeCluster


@contextmanager
def gateway(cluster: FakeCluster, cluster_id: str = "7") -> Iterator[str]:
    """The address of a proxy before this cluster: to the import, it is an etcd."""
    loop, started, stopping = asyncio.new_event_loop(), threading.Event(), asyncio.Event()
    for node in cluster.nodes.values():
        node.cluster_id = cluster_id
    listener = socket.socket()
    listener.bind(("127.0.0.1", 0))
    address = "http://{}:{}".format(*listener.getsockname())

    async def serve() -> None:
        async with AsyncClient(cluster.endpoints) as client:
            proxy = Proxy(client)
            await proxy.start()
            server = Server(proxy, listener)
            await server.start()
            started.set()
            await stopping.wait()
            await server.stop()
            await proxy.close()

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

    def take_over(self, *, replace: bool = False, prepare: bool = False) -> TakenOver:
        source = EtcdSide(Gateway(self.address, Access(), 20))
        with closing(AssentSide(self.ours, lambda: AsyncClient(self.endpoints))) as ours:
            return take_over(
                source, ours, lambda doing: None, lambda *_: None, replace=replace, prepare=prepare
            )

    def command(self, *words: str):
        words = "import", f"--endpoints={','.join(self.endpoints)}", f"--from-etcd={self.address}", *words
        return CliRunner().invoke(cli, words, catch_exceptions=False)


@contextmanager
def started() -> Iterator[Both]:
    with (
        FakeCluster(1) as theirs,
        FakeCluster(1) as ours,
        gateway(theirs) as address,
        Client(theirs.endpoints) as etcd,
        Client(ours.endpoints) as client,
    ):
        ours.tell_time(1e9)  # from then on it takes quotas and limits
        yield Both(etcd, address, client, ours.endpoints)
