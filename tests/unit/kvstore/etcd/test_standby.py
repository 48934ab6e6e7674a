"""A proxy without clients does little, and its next client notices nothing of that."""

import asyncio

import pytest

from kvstore.client import AsyncClient
from kvstore.etcd import contact, standby
from kvstore.etcd.alarms import Alarms
from kvstore.etcd.errors import NO_SPACE
from kvstore.etcd.proto.admin import AlarmType
from kvstore.etcd.proto.messages import PutRequest
from kvstore.etcd.server.server import Server
from kvstore.process.listen import bind
from tests.harness.waiting import until
from tests.unit.kvstore.etcd.called_proxy import with_proxy
from tests.unit.kvstore.etcd.served_methods import GrpcClient


@pytest.fixture(autouse=True)
def quick_beats(monkeypatch):
    monkeypatch.setattr(contact, "BEAT_SECONDS", 0.05)
    monkeypatch.setattr("kvstore.etcd.proxy.WAKE_SECONDS", 60)


def on_standby(scenario):
    async def main(called):
        [listener] = bind("127.0.0.1", 0)
        server = Server(called.proxy, listener)
        await server.start()
        try:
            await until(lambda: called.proxy.standby.is_on)
            await scenario(called.proxy, called.cluster, listener.getsockname()[1])
        finally:
            await server.stop()

    with_proxy(main)


def test_the_first_call_after_a_standby_knows_the_alarms_and_the_term(monkeypatch):
    monkeypatch.setattr(standby, "PAUSE_SECONDS", 3600)

    async def scenario(proxy, cluster, port):
        await until(lambda: not list(proxy.client.lowlevel.watches.active()))
        term = proxy.raft_term
        cluster.lead("n1")
        async with AsyncClient(cluster.endpoints) as other:
            await Alarms(other).activate((1, AlarmType.NOSPACE))
        client = GrpcClient(*await asyncio.open_connection("127.0.0.1", port))
        assert (await client.call("/etcdserverpb.KV/Put", PutRequest(key=b"a"))).refusal == NO_SPACE
        assert proxy.raft_term > term and not proxy.standby.is_on
        await until(lambda: list(proxy.client.lowlevel.watches.active()))
        await client.close()
        await until(lambda: proxy.standby.is_on)

    on_standby(scenario)


def test_a_proxy_on_standby_notices_that_it_has_lost_its_cluster(monkeypatch):
    monkeypatch.setattr(standby, "PAUSE_SECONDS", 0.2)

    async def scenario(proxy, cluster, _):
        cluster.mute("n1")
        await until(lambda: proxy.contact.is_lost)
        assert not proxy.standby.is_on
        cluster.unmute("n1")
        await until(lambda: proxy.standby.is_on)
        assert not proxy.contact.is_lost

    on_standby(scenario)


def test_the_alarms_are_read_again_only_after_a_change(monkeypatch):
    async def scenario(called):
        proxy, reads, beats = called.proxy, [], []
        await proxy.client.put("a", "1")
        await until(lambda: proxy.alarms._revision == proxy.client.lowlevel.revision)
        monkeypatch.setattr(proxy.client, "prefix", lambda *words, **_: reads.append(words))
        monkeypatch.setattr(proxy.contact, "confirm", lambda: beats.append(1))
        await until(lambda: len(beats) > 3)
        assert not reads

    with_proxy(scenario)
