"""A serializable read has the writes that its proxy has acknowledged, also if the proxy's node lags."""

import asyncio
from collections.abc import Awaitable, Callable

import pytest

from kvstore import protocol
from kvstore.etcd.counters import CallCounters
from kvstore.etcd.errors import NO_LEADER
from kvstore.etcd.method import Caller
from kvstore.etcd.proto.codec import decode, encode
from kvstore.etcd.proto.messages import (
    Compare,
    CompareTarget,
    DeleteRangeRequest,
    LeaseRevokeRequest,
    LockRequest,
    PutRequest,
    RangeRequest,
    RangeResponse,
    RequestOp,
    TxnRequest,
)
from kvstore.etcd.server.server import Server
from kvstore.etcd.services import quick
from kvstore.process.listen import bind
from tests.harness.waiting import until
from tests.unit.kvstore.etcd.called_proxy import CalledProxy, with_proxy
from tests.unit.kvstore.etcd.logins import another
from tests.unit.kvstore.etcd.served_methods import GrpcClient

PUT = PutRequest(key=b"a", value=b"new")
GET = RangeRequest(key=b"a", serializable=True)


def beside_a_node_that_lags(scenario: Callable[[CalledProxy], Awaitable[None]], **options) -> None:
    """The node n2 has the key a, with the lease 7, and applies nothing more."""

    async def main(first: CalledProxy) -> None:
        await first.proxy.client.grant_lease(60, id=7)
        await first.proxy.client.put("a", "old", lease=7)
        async with another(first, "n2", **options) as proxy:
            first.cluster.nodes["n2"].lags = True
            await scenario(proxy)

    with_proxy(main, nodes=2)


def catch_up(proxy: CalledProxy) -> None:
    node = proxy.cluster.nodes["n2"]
    node.lags = False
    proxy.cluster.do(node.apply)


@pytest.mark.parametrize(
    ("path", "write"),
    [
        ("KV/Put", PUT),
        ("KV/DeleteRange", DeleteRangeRequest(key=b"a")),
        ("KV/Txn", TxnRequest(success=[RequestOp(request_put=PUT)])),
        ("Lease/LeaseRevoke", LeaseRevokeRequest(ID=7)),
        ("/v3lockpb.Lock/Lock", LockRequest(name=b"lock", lease=7)),
    ],
)
def test_a_get_has_each_kind_of_write(path, write):
    async def scenario(proxy: CalledProxy) -> None:
        written = await proxy.call(path, write)
        assert (await proxy.call("KV/Range", GET)).header.revision == written.header.revision

    beside_a_node_that_lags(scenario)


def test_a_get_has_a_write_that_took_the_quick_path():
    async def scenario(proxy: CalledProxy) -> None:
        compare = Compare(key=b"a", target=CompareTarget.MOD, mod_revision=2)
        write = TxnRequest(compare=[compare], success=[RequestOp(request_put=PUT)])
        call = quick.update(proxy.proxy, encode(write))
        await proxy.proxy.ask(call, Caller(user=0))
        assert (await proxy.call("KV/Range", GET)).kvs[0].value == b"new"

    beside_a_node_that_lags(scenario)


def test_each_kind_of_read_has_a_put(monkeypatch):
    monkeypatch.setattr("kvstore.etcd.services.kv.PAGE_RECORDS", 1)

    async def scenario(proxy: CalledProxy) -> None:
        await proxy.call("KV/Put", PUT)
        revision = (await proxy.call("KV/Put", PutRequest(key=b"b", value=b"new"))).header.revision
        for options in ({}, {"revision": revision}, {"sort_target": 3}):
            read = RangeRequest(key=b"a", range_end=b"c", serializable=True, **options)
            assert [each.value for each in (await proxy.call("KV/Range", read)).kvs] == [b"new"] * 2
        done = await proxy.call("KV/Txn", TxnRequest(success=[RequestOp(request_range=GET)]))
        assert done.responses[0].response_range.kvs[0].value == b"new"

    beside_a_node_that_lags(scenario)


def test_a_get_over_grpc_has_a_put():
    async def scenario(proxy: CalledProxy) -> None:
        server = Server(proxy.proxy, bind("127.0.0.1", 0)[0], None)
        await server.start()
        client = GrpcClient(*await asyncio.open_connection(*server.address.split("//")[-1].split(":")))
        try:
            await client.call("/etcdserverpb.KV/Put", PUT)
            [answer] = (await client.call("/etcdserverpb.KV/Range", GET)).messages
            assert decode(RangeResponse, answer).kvs[0].value == b"new"
        finally:
            await client.close()
            await server.stop()

    beside_a_node_that_lags(scenario)


def test_a_get_has_the_put_of_another_process_of_its_port():
    traffic = CallCounters(2)

    async def scenario(proxy: CalledProxy) -> None:
        await proxy.call("KV/Put", PUT)
        traffic.take_row(1)
        assert (await proxy.call("KV/Range", GET)).kvs[0].value == b"new"

    beside_a_node_that_lags(scenario, traffic=traffic)


def test_without_a_leader_a_node_answers_that_lacks_only_the_writes_of_others():
    async def scenario(proxy: CalledProxy) -> None:
        async with another(proxy) as other:
            await other.call("KV/Put", PUT)
        revision = (await proxy.call("KV/Range", RangeRequest(key=b"a"))).header.revision
        proxy.cluster.lead(None)
        assert (await proxy.call("KV/Range", GET)).kvs[0].value == b"old"
        future = RangeRequest(key=b"a", serializable=True, revision=revision)
        assert "future revision" in (await proxy.refused("KV/Range", future))[1]

    beside_a_node_that_lags(scenario)


def test_without_a_leader_a_get_waits_for_its_node_until_its_deadline():
    async def scenario(proxy: CalledProxy) -> None:
        await proxy.call("KV/Put", PUT)
        proxy.cluster.lead(None)
        assert await proxy.refused("KV/Range", GET, 0.2) == NO_LEADER
        seen = proxy.cluster.nodes["n2"].seen
        seen.clear()
        reading = asyncio.ensure_future(proxy.call("KV/Range", GET))
        await until(lambda: sum(each.kind == protocol.STALE_READ for each in seen) > 1)
        catch_up(proxy)
        assert (await reading).kvs[0].value == b"new"

    beside_a_node_that_lags(scenario)


def test_writes_that_a_restore_has_lost_do_not_make_later_gets_need_a_leader():
    traffic = CallCounters()  # a proxy keeps it from one cluster to the next

    async def scenario(first: CalledProxy) -> None:
        revision = (await first.proxy.client.put("a", "old")).revision
        async with another(first, traffic=traffic) as former:
            former.proxy.own_writes.note(revision + 1000)
            former.proxy.retire(revision)
        async with another(first, traffic=traffic) as proxy:
            proxy.cluster.lead(None)
            assert (await proxy.call("KV/Range", GET, 2)).kvs[0].value == b"old"

    with_proxy(scenario)
