"""The services Lock and Election: one queue for all kinds of contenders."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any

from kvstore.etcd.errors import DEADLINE_EXCEEDED, UNAVAILABLE, UNKNOWN
from kvstore.etcd.proto.messages import (
    CampaignRequest,
    LeaderKey,
    LeaderRequest,
    LeaseGrantRequest,
    LeaseLeasesRequest,
    LeaseRevokeRequest,
    LockRequest,
    Message,
    ProclaimRequest,
    RangeRequest,
    ResignRequest,
    UnlockRequest,
)
from tests.kvstore.etcd.called_proxy import CalledProxy, with_proxy

LOCK, UNLOCK = "/v3lockpb.Lock/Lock", "/v3lockpb.Lock/Unlock"
ELECTION = "/v3electionpb.Election"
QUEUE = RangeRequest(key=b"L/", range_end=b"L0")


def with_leases(scenario: Callable[[CalledProxy], Awaitable[None]]) -> None:
    """Each contender below has one of these."""

    async def with_them(proxy: CalledProxy) -> None:
        for number in (11, 12, 13):
            await proxy.call("Lease/LeaseGrant", LeaseGrantRequest(TTL=600, ID=number))
        await scenario(proxy)

    with_proxy(with_them)


async def queue_of(proxy: CalledProxy, length: int) -> list[bytes]:
    """Waits until the queue has `length` keys, and returns them."""
    while True:
        keys = [each.key for each in (await proxy.call("KV/Range", QUEUE)).kvs]
        if len(keys) == length:
            return keys
        await asyncio.sleep(0.005)


def test_contenders_hold_a_lock_one_after_the_other() -> None:
    async def scenario(proxy: CalledProxy) -> None:
        first = await proxy.call(LOCK, LockRequest(name=b"L", lease=11))
        assert first.key == b"L/b"
        again = await proxy.call(LOCK, LockRequest(name=b"L", lease=11))
        assert (again.key, again.header.revision) == (b"L/b", first.header.revision)
        second = asyncio.ensure_future(proxy.call(LOCK, LockRequest(name=b"L", lease=12)))
        await queue_of(proxy, 2)
        assert not second.done()
        unlocked = await proxy.call(UNLOCK, UnlockRequest(key=first.key))
        held = await second
        assert held.key == b"L/c"
        assert held.header.revision >= unlocked.header.revision

    with_leases(scenario)


def test_a_lock_of_the_library_stands_in_the_same_queue() -> None:
    async def scenario(proxy: CalledProxy) -> None:
        async with proxy.proxy.client.lock("L") as ours:
            theirs = asyncio.ensure_future(proxy.call(LOCK, LockRequest(name=b"L", lease=11)))
            assert sorted(await queue_of(proxy, 2)) == sorted([ours.key, b"L/b"])
            assert not theirs.done()
        assert (await theirs).key == b"L/b"
        waiting = asyncio.ensure_future(proxy.proxy.client.lock("L").acquire())
        await queue_of(proxy, 2)
        await proxy.call(UNLOCK, UnlockRequest(key=b"L/b"))
        await (await waiting).release()

    with_leases(scenario)


def test_other_keys_below_the_name_neither_lead_nor_hold_up_a_campaign() -> None:
    async def scenario(proxy: CalledProxy) -> None:
        await proxy.proxy.client.put("L/setting", "x")
        await proxy.call(f"{ELECTION}/Campaign", CampaignRequest(name=b"L/eu", lease=11, value=b"inner"))
        await proxy.call(f"{ELECTION}/Campaign", CampaignRequest(name=b"L", lease=12, value=b"outer"))
        assert (await proxy.call(f"{ELECTION}/Leader", LeaderRequest(name=b"L"))).kv.value == b"outer"

    with_leases(scenario)


def test_a_client_that_goes_leaves_the_queue() -> None:
    async def scenario(proxy: CalledProxy) -> None:
        await proxy.call(LOCK, LockRequest(name=b"L", lease=11))
        for lease in (12, 0):
            waiting = asyncio.ensure_future(proxy.call(LOCK, LockRequest(name=b"L", lease=lease)))
            await queue_of(proxy, 2)
            waiting.cancel()
            assert await queue_of(proxy, 1) == [b"L/b"]
        request = LockRequest(name=b"L", lease=12)
        assert await proxy.refused(LOCK, request, 0.1) == (DEADLINE_EXCEEDED, "context deadline exceeded")
        assert await queue_of(proxy, 1) == [b"L/b"]
        # A lease that the client does not know ends with its place.
        leases = await proxy.call("Lease/LeaseLeases", LeaseLeasesRequest())
        assert [each.ID for each in leases.leases] == [11, 12, 13]

    with_leases(scenario)


def test_a_contender_without_a_lease_gets_one_for_a_minute() -> None:
    async def scenario(proxy: CalledProxy) -> None:
        held = await proxy.call(LOCK, LockRequest(name=b"L"))
        (item,) = (await proxy.call("KV/Range", QUEUE)).kvs
        assert held.key == item.key == b"L/%x" % item.lease
        info = await proxy.proxy.client.lease_info(item.lease)
        assert info.ttl_seconds == 60
        await proxy.call(UNLOCK, UnlockRequest(key=held.key))
        assert await queue_of(proxy, 0) == []

    with_leases(scenario)


def test_a_lock_is_refused_in_the_words_of_etcd() -> None:
    async def scenario(proxy: CalledProxy) -> None:
        no_lease = await proxy.refused(LOCK, LockRequest(name=b"L", lease=99))
        assert no_lease == (UNKNOWN, "etcdserver: requested lease not found")
        no_key = await proxy.refused(UNLOCK, UnlockRequest())
        assert no_key == (UNKNOWN, "etcdserver: key is not provided")
        held = await proxy.call(LOCK, LockRequest(name=b"L", lease=11))
        waiting = asyncio.ensure_future(proxy.refused(LOCK, LockRequest(name=b"L", lease=12)))
        await queue_of(proxy, 2)
        await proxy.call("Lease/LeaseRevoke", LeaseRevokeRequest(ID=12))
        await proxy.call(UNLOCK, UnlockRequest(key=held.key))
        assert await waiting == (UNKNOWN, "mutex: session is expired")
        proxy.cluster.kill(*proxy.cluster.nodes)
        assert (await proxy.refused(UNLOCK, UnlockRequest(key=b"L/b"), 0.2))[0] == UNAVAILABLE

    with_leases(scenario)


def test_an_election_from_campaign_to_resignation() -> None:
    async def scenario(proxy: CalledProxy) -> None:
        async def ask(name: str, request: Message) -> Any:
            return await proxy.call(f"{ELECTION}/{name}", request)

        observed = proxy.converse(f"{ELECTION}/Observe")
        observed.ask(LeaderRequest(name=b"E"))
        elected = await ask("Campaign", CampaignRequest(name=b"E", lease=11, value=b"one"))
        leader = elected.leader
        assert leader == LeaderKey(name=b"E", key=b"E/b", rev=elected.header.revision, lease=11)
        assert (await observed.next()).kv.value == b"one"
        await ask("Proclaim", ProclaimRequest(leader=leader, value=b"uno"))
        assert (await observed.next()).kv.value == b"uno"
        second = asyncio.ensure_future(ask("Campaign", CampaignRequest(name=b"E", lease=12, value=b"two")))
        again = await ask("Campaign", CampaignRequest(name=b"E", lease=11, value=b"eins"))
        assert again.leader == leader
        assert (await observed.next()).kv.value == b"eins"
        assert (await ask("Leader", LeaderRequest(name=b"E"))).kv.value == b"eins"
        assert not second.done()
        await ask("Resign", ResignRequest(leader=LeaderKey(key=leader.key, rev=leader.rev - 1)))
        assert not second.done()
        await ask("Resign", ResignRequest(leader=leader))
        assert (await second).leader.key == b"E/c"
        assert (await observed.next()).kv.value == b"two"
        observed.running.cancel()

    with_leases(scenario)


def test_an_election_is_refused_in_the_words_of_etcd() -> None:
    async def scenario(proxy: CalledProxy) -> None:
        for name, request, text in [
            ("Leader", LeaderRequest(name=b"E"), "election: no leader"),
            ("Proclaim", ProclaimRequest(), '"leader" field must be provided'),
            ("Resign", ResignRequest(), '"leader" field must be provided'),
            ("Proclaim", ProclaimRequest(leader=LeaderKey(key=b"E/b", rev=5)), "election: not leader"),
            ("Resign", ResignRequest(leader=LeaderKey(name=b"E")), "etcdserver: key is not provided"),
            ("Campaign", CampaignRequest(name=b"E", lease=99), "etcdserver: requested lease not found"),
        ]:
            assert await proxy.refused(f"{ELECTION}/{name}", request) == (UNKNOWN, text)

    with_leases(scenario)
