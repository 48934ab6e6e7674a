"""The service Lease: leases by their ids, and a stream that renews them."""

import msgpack
import pytest

from kvstore.base.codes import LEASE_KEEPALIVE, WRITE
from kvstore.etcd.errors import (
    FAILED_PRECONDITION,
    NOT_FOUND,
    OUT_OF_RANGE,
    UNAVAILABLE,
    Refusal,
    refusal_of,
)
from kvstore.etcd.proto.messages import (
    Compare,
    CompareResult,
    CompareTarget,
    LeaseGrantRequest,
    LeaseKeepAliveRequest,
    LeaseLeasesRequest,
    LeaseRevokeRequest,
    LeaseStatus,
    LeaseTimeToLiveRequest,
    LeaseTimeToLiveResponse,
    PutRequest,
    RangeRequest,
    TxnRequest,
)
from kvstore.etcd.services.table import BY_GATEWAY_PATH
from tests.unit.kvstore.etcd.called_proxy import CalledProxy, with_proxy

NOT_THERE = (NOT_FOUND, "etcdserver: requested lease not found")


def test_a_lease_is_granted_asked_for_and_revoked_with_its_keys() -> None:
    async def scenario(proxy: CalledProxy) -> None:
        granted = await proxy.call("Lease/LeaseGrant", LeaseGrantRequest(TTL=100, ID=77))
        assert (granted.ID, granted.TTL) == (77, 100)
        chosen = await proxy.call("Lease/LeaseGrant", LeaseGrantRequest(TTL=0))
        assert chosen.ID > 0
        assert chosen.TTL == 2
        await proxy.call("KV/Put", PutRequest(key=b"a", lease=77))
        info = await proxy.call("Lease/LeaseTimeToLive", LeaseTimeToLiveRequest(ID=77, keys=True))
        assert (info.ID, info.grantedTTL, info.keys) == (77, 100, [b"a"])
        assert 90 < info.TTL <= 100
        assert (await proxy.call("Lease/LeaseTimeToLive", LeaseTimeToLiveRequest(ID=77))).keys == []
        found = await proxy.call("Lease/LeaseLeases", LeaseLeasesRequest())
        assert found.leases == [LeaseStatus(ID=number) for number in sorted((77, chosen.ID))]
        await proxy.call("Lease/LeaseRevoke", LeaseRevokeRequest(ID=77))
        assert (await proxy.call("KV/Range", RangeRequest(key=b"a"))).kvs == []
        gone = await proxy.call("Lease/LeaseTimeToLive", LeaseTimeToLiveRequest(ID=77, keys=True))
        assert (gone.ID, gone.TTL, gone.grantedTTL) == (77, -1, 0)

    with_proxy(scenario)


def test_a_wrong_request_is_refused_in_the_words_of_etcd() -> None:
    async def scenario(proxy: CalledProxy) -> None:
        await proxy.call("Lease/LeaseGrant", LeaseGrantRequest(TTL=100, ID=77))
        exists = await proxy.refused("Lease/LeaseGrant", LeaseGrantRequest(TTL=100, ID=77))
        assert exists == (FAILED_PRECONDITION, "etcdserver: lease already exists")
        for ttl in (9_000_000_001, 2**63 - 1):
            too_large = await proxy.refused("Lease/LeaseGrant", LeaseGrantRequest(TTL=ttl))
            assert too_large == (OUT_OF_RANGE, "etcdserver: too large lease TTL")
        for number in (78, 0, -78):
            assert await proxy.refused("Lease/LeaseRevoke", LeaseRevokeRequest(ID=number)) == NOT_THERE
            gone = await proxy.call("Lease/LeaseTimeToLive", LeaseTimeToLiveRequest(ID=number))
            assert gone == LeaseTimeToLiveResponse(header=proxy.proxy.header(1), ID=number, TTL=-1)

    with_proxy(scenario)


def test_a_negative_id_loses_its_sign_bit() -> None:
    """Assent has no negative numbers. So the answer to the grant says which lease it is."""

    async def scenario(proxy: CalledProxy) -> None:
        granted = await proxy.call("Lease/LeaseGrant", LeaseGrantRequest(TTL=100, ID=-5))
        assert granted.ID == 2**63 - 5
        for number in (-5, granted.ID):
            await proxy.call("KV/Put", PutRequest(key=b"a%d" % number, lease=number))
            info = await proxy.call("Lease/LeaseTimeToLive", LeaseTimeToLiveRequest(ID=number))
            assert (info.ID, info.grantedTTL) == (number, 100)
            compare = Compare(
                key=b"a%d" % number, target=CompareTarget.LEASE, result=CompareResult.EQUAL, lease=number
            )
            assert (await proxy.call("KV/Txn", TxnRequest(compare=[compare]))).succeeded
        stream = proxy.converse("Lease/LeaseKeepAlive")
        stream.ask(LeaseKeepAliveRequest(ID=-5))
        renewed = await stream.next()
        assert (renewed.ID, renewed.TTL) == (-5, 100)
        stream.running.cancel()
        await proxy.call("Lease/LeaseRevoke", LeaseRevokeRequest(ID=-5))
        assert (await proxy.call("KV/Range", RangeRequest(key=b"a", range_end=b"b"))).kvs == []
        smallest = await proxy.call("Lease/LeaseGrant", LeaseGrantRequest(TTL=100, ID=-(2**63)))
        assert smallest.ID == 2**63 - 1

    with_proxy(scenario)


def test_a_stream_renews_leases_in_the_order_of_its_requests() -> None:
    async def scenario(proxy: CalledProxy) -> None:
        for number in (1, 2):
            await proxy.call("Lease/LeaseGrant", LeaseGrantRequest(TTL=100 + number, ID=number))
        stream = proxy.converse("Lease/LeaseKeepAlive")
        for number in (2, 0, 1, 3, 2):
            stream.ask(LeaseKeepAliveRequest(ID=number))
        answers = [await stream.next() for _ in range(5)]
        assert [(answer.ID, answer.TTL) for answer in answers] == [
            (2, 102),
            (0, 0),
            (1, 101),
            (3, 0),
            (2, 102),
        ]
        stream.ask(None)
        await stream.running

    with_proxy(scenario)


def renewals_at(proxy):
    """The leases of each renewal that the cluster has got."""
    seen = [request for request in proxy.cluster.nodes["n1"].seen if request.kind == WRITE]
    writes = [msgpack.unpackb(body) for request in seen for body in request.bodies]
    return [write[4:] for write in writes if write[3] == LEASE_KEEPALIVE]


def test_the_renewals_of_many_streams_are_few_requests_and_each_gets_its_own_answer() -> None:
    async def scenario(proxy: CalledProxy) -> None:
        for lease in range(1, 41):
            await proxy.call("Lease/LeaseGrant", LeaseGrantRequest(TTL=100 + lease, ID=lease))
        streams = [proxy.converse("Lease/LeaseKeepAlive") for _ in range(42)]
        streams[0].ask(LeaseKeepAliveRequest(ID=1))
        await streams[0].next()
        before = len(renewals_at(proxy))
        for lease, stream in enumerate(streams, 1):
            stream.ask(LeaseKeepAliveRequest(ID=lease))
        answers = [await stream.next() for stream in streams]
        assert [(each.ID, each.TTL) for each in answers] == [
            (n, 100 + n if n <= 40 else 0) for n in range(1, 43)
        ]
        assert len(renewals_at(proxy)) - before <= 3 and not proxy.proxy.renewals._by_user
        for stream in streams:
            stream.running.cancel()

    with_proxy(scenario)


def test_a_stream_asks_for_the_next_renewal_before_the_last_one_is_answered() -> None:
    async def scenario(proxy: CalledProxy) -> None:
        await proxy.call("Lease/LeaseGrant", LeaseGrantRequest(TTL=100, ID=1))
        stream = proxy.converse("Lease/LeaseKeepAlive")
        stream.can_read.clear()
        for _ in range(20):
            stream.ask(LeaseKeepAliveRequest(ID=1))
        while sum(map(len, renewals_at(proxy))) < 20:
            await proxy.call("KV/Range", RangeRequest(key=b"a"))
        assert stream.answers.empty()
        stream.can_read.set()
        assert [(await stream.next()).TTL for _ in range(20)] == [100] * 20
        stream.running.cancel()

    with_proxy(scenario)


def test_a_stream_ends_when_leases_cannot_be_renewed(monkeypatch: pytest.MonkeyPatch) -> None:
    async def scenario(proxy: CalledProxy) -> None:
        monkeypatch.setattr(proxy.proxy.client, "_timeout_seconds", 0.2)
        proxy.cluster.lead(None)
        stream = proxy.converse("Lease/LeaseKeepAlive")
        stream.ask(LeaseKeepAliveRequest(ID=1))
        with pytest.raises((Refusal, BaseExceptionGroup)) as raised:
            await stream.running
        refusal = refusal_of(raised.value)
        assert (refusal.code, refusal.text) == (UNAVAILABLE, "etcdserver: no leader")

    with_proxy(scenario)


def test_the_gateway_has_leases_in_both_places() -> None:
    for name in ("revoke", "timetolive", "leases"):
        assert BY_GATEWAY_PATH[f"/v3/kv/lease/{name}"].path == BY_GATEWAY_PATH[f"/v3/lease/{name}"].path


def test_a_limit_of_leases_is_not_called_a_large_request(monkeypatch) -> None:
    monkeypatch.setattr("kvstore.state_machine.lease_commands.MAX_LEASES", 1)

    async def scenario(proxy: CalledProxy) -> None:
        await proxy.call("Lease/LeaseGrant", LeaseGrantRequest(TTL=60))
        code, text = await proxy.refused("Lease/LeaseGrant", LeaseGrantRequest(TTL=60))
        assert code == 8 and "leases, and cannot be more" in text

    with_proxy(scenario)


@pytest.mark.parametrize(("slow_seconds", "renewals"), [(0.0, 1), (1000.0, 0)])
def test_a_lease_whose_grant_was_slow_is_renewed_before_the_answer(
    slow_seconds, renewals, monkeypatch
) -> None:
    monkeypatch.setattr("kvstore.etcd.services.lease.SLOW_GRANT_SECONDS", slow_seconds)

    async def scenario(proxy: CalledProxy) -> None:
        assert (await proxy.call("Lease/LeaseGrant", LeaseGrantRequest(TTL=5))).TTL == 5
        operations = [write[3] for write in proxy.cluster.nodes["n1"].writes()]
        assert operations.count(LEASE_KEEPALIVE) == renewals

    with_proxy(scenario)
