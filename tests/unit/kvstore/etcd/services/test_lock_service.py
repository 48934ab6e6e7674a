"""The services Lock and Election: one queue for all kinds of contenders."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any

import pytest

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
from kvstore.etcd.services import contender, lock
from tests.unit.kvstore.etcd.called_proxy import CalledProxy, with_proxy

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


async def line_of(proxy: CalledProxy, length: int) -> list[bytes]:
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
        await line_of(proxy, 2)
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
            assert sorted(await line_of(proxy, 2)) == sorted([ours.key, b"L/b"])
            assert not theirs.done()
        assert (await theirs).key == b"L/b"
        waiting = asyncio.ensure_future(proxy.proxy.client.lock("L").acquire())
        await line_of(proxy, 2)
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
            await line_of(proxy, 2)
            waiting.cancel()
            assert await line_of(proxy, 1) == [b"L/b"]
        request = LockRequest(name=b"L", lease=12)
        assert await proxy.refused(LOCK, request, 0.1) == (DEADLINE_EXCEEDED, "context deadline exceeded")
        assert await line_of(proxy, 1) == [b"L/b"]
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
        assert await line_of(proxy, 0) == []

    with_leases(scenario)


def test_a_lock_is_refused_in_the_words_of_etcd() -> None:
    async def scenario(proxy: CalledProxy) -> None:
        no_lease = await proxy.refused(LOCK, LockRequest(name=b"L", lease=99))
        assert no_lease == (UNKNOWN, "etcdserver: requested lease not found")
        no_key = await proxy.refused(UNLOCK, UnlockRequest())
        assert no_key == (UNKNOWN, "etcdserver: key is not provided")
        held = await proxy.call(LOCK, LockRequest(name=b"L", lease=11))
        waiting = asyncio.ensure_future(proxy.refused(LOCK, LockRequest(name=b"L", lease=12)))
        await line_of(proxy, 2)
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


# ---------------------------------------------------------------- calls that share a key

both_services = pytest.mark.parametrize(
    ("path", "kind"), [(LOCK, LockRequest), (f"{ELECTION}/Campaign", CampaignRequest)]
)


@pytest.fixture
def cleanups(monkeypatch) -> list[Awaitable[None]]:
    """The cleanups of calls, which wait for the test, as at a proxy that hangs."""
    monkeypatch.setattr(lock, "_leave", (held := []).append)
    return held


async def give_up(call: asyncio.Future[Any]) -> None:
    call.cancel()
    await asyncio.wait([call])


async def give_up_unanswered(proxy: CalledProxy, path: str, request: Message, writes: int) -> None:
    """Gives a call up when the cluster has applied this many of its writes, before the last answer comes."""
    lowlevel, outcomes = proxy.proxy.client.lowlevel, []
    take, is_applied, may_come = type(lowlevel)._take, asyncio.Event(), asyncio.Event()

    async def take_late(*arguments: Any) -> Any:
        outcomes.append(outcome := await take(*arguments))
        if len(outcomes) == writes:
            is_applied.set()
            await may_come.wait()
        return outcome

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(type(lowlevel), "_take", take_late)
        call = asyncio.ensure_future(proxy.call(path, request))
        await is_applied.wait()
        await give_up(call)
        may_come.set()


async def wait_for_version(proxy: CalledProxy, key: str, version: int) -> None:
    while not (item := await proxy.proxy.client.get(key)) or item.version < version:
        await asyncio.sleep(0.005)


@both_services
@pytest.mark.parametrize("winner", ["a later call", "an earlier call"])
def test_a_late_cleanup_does_not_free_what_another_call_has_won(path, kind, winner, cleanups) -> None:
    async def scenario(proxy: CalledProxy) -> None:
        def contend() -> asyncio.Future[Any]:
            return asyncio.ensure_future(proxy.call(path, kind(name=b"L", lease=12)))

        held = await proxy.call(LOCK, LockRequest(name=b"L", lease=11))
        calls = [contend()]
        await line_of(proxy, 2)
        if winner == "an earlier call":
            calls.append(contend())
            await wait_for_version(proxy, "L/c", 2)
        await give_up(calls.pop())
        await proxy.call(UNLOCK, UnlockRequest(key=held.key))
        await (calls.pop() if calls else contend())
        await cleanups.pop()
        assert await proxy.proxy.client.get("L/c")

    with_leases(scenario)


@both_services
def test_a_repeated_call_that_gives_up_removes_the_key_of_a_proxy_that_died(path, kind, cleanups) -> None:
    async def scenario(proxy: CalledProxy) -> None:
        await proxy.call(LOCK, LockRequest(name=b"L", lease=11))
        await proxy.proxy.client.put("L/c", "", lease=12)
        repeated = asyncio.ensure_future(proxy.call(path, kind(name=b"L", lease=12)))
        await wait_for_version(proxy, "L/c", 2)
        await give_up(repeated)
        await cleanups.pop()
        assert not await proxy.proxy.client.get("L/c")

    with_leases(scenario)


@both_services
@pytest.mark.parametrize("writes", [1, 2], ids=["at its claim", "at its put"])
def test_a_call_of_the_holder_that_gives_up_leaves_the_key(path, kind, writes, cleanups) -> None:
    async def scenario(proxy: CalledProxy) -> None:
        await proxy.call(path, kind(name=b"L", lease=11))
        proxy.proxy.won_puts.clear()  # as at another proxy
        await give_up_unanswered(proxy, path, kind(name=b"L", lease=11), writes)
        await cleanups.pop()
        assert (await proxy.proxy.client.get("L/b")).version == writes

    with_leases(scenario)


@both_services
def test_a_call_that_gives_up_before_its_claim_is_answered_leaves_no_key(path, kind, cleanups) -> None:
    async def scenario(proxy: CalledProxy) -> None:
        await give_up_unanswered(proxy, path, kind(name=b"L", lease=11), 1)
        assert await proxy.proxy.client.get("L/b")
        await cleanups.pop()
        assert not await proxy.proxy.client.get("L/b")

    with_leases(scenario)


def test_an_old_campaign_that_gets_its_turn_keeps_the_newer_value() -> None:
    async def scenario(proxy: CalledProxy) -> None:
        held = await proxy.call(LOCK, LockRequest(name=b"L", lease=11))
        request = CampaignRequest(name=b"L", lease=12, value=b"old")
        old = asyncio.ensure_future(proxy.call(f"{ELECTION}/Campaign", request))
        await line_of(proxy, 2)
        await proxy.proxy.client.put("L/c", "new", lease=12)  # as its repetition at another proxy does
        await proxy.call(UNLOCK, UnlockRequest(key=held.key))
        await old
        assert (await proxy.proxy.client.get("L/c")).value == b"new"

    with_leases(scenario)


def test_a_waiter_without_a_lease_that_gives_up_in_an_outage_leaves_no_lease(monkeypatch) -> None:
    async def scenario(proxy: CalledProxy) -> None:
        client = proxy.proxy.client
        await proxy.call(LOCK, LockRequest(name=b"L", lease=11))
        before = (await client.leases()).ids
        leaving = asyncio.ensure_future(proxy.call(LOCK, LockRequest(name=b"L")))
        await line_of(proxy, 2)
        monkeypatch.setattr(client, "_timeout_seconds", 0.05)
        proxy.cluster.lead(None)
        await give_up(leaving)
        assert (await proxy.refused(UNLOCK, UnlockRequest(key=b"none"), 0.3))[0] == UNAVAILABLE
        proxy.cluster.lead("n1")
        while (await client.leases(timeout_seconds=30)).ids != before:
            await asyncio.sleep(0.005)

    with_leases(scenario)


def test_an_outage_longer_than_a_look_refuses_no_waiter_and_loses_no_cleanup(monkeypatch) -> None:
    monkeypatch.setattr(contender, "LOOK_AGAIN_SECONDS", 0.05)

    async def scenario(proxy: CalledProxy) -> None:
        held = await proxy.call(LOCK, LockRequest(name=b"L", lease=11))
        leaving = asyncio.ensure_future(proxy.call(LOCK, LockRequest(name=b"L", lease=12)))
        await line_of(proxy, 2)
        staying = asyncio.ensure_future(proxy.call(LOCK, LockRequest(name=b"L", lease=13)))
        await line_of(proxy, 3)
        monkeypatch.setattr(proxy.proxy.client, "_timeout_seconds", 0.05)
        proxy.cluster.lead(None)
        await give_up(leaving)
        assert (await proxy.refused(UNLOCK, UnlockRequest(key=held.key), 0.3))[0] == UNAVAILABLE
        proxy.cluster.lead("n1")
        monkeypatch.setattr(proxy.proxy.client, "_timeout_seconds", 30.0)
        await proxy.call(UNLOCK, UnlockRequest(key=held.key))
        assert (await staying).key == b"L/d"

    with_leases(scenario)


@both_services
def test_a_late_cleanup_does_not_free_a_lock_that_was_free_at_both_calls(path, kind, cleanups) -> None:
    async def scenario(proxy: CalledProxy) -> None:
        await give_up_unanswered(proxy, path, kind(name=b"L", lease=11), 1)
        await proxy.call(path, kind(name=b"L", lease=11))
        await cleanups.pop()
        assert await proxy.proxy.client.get("L/b")

    with_leases(scenario)


def test_a_contender_joins_and_gets_its_turn_without_a_sort_of_the_line(monkeypatch) -> None:
    sorts, last_before = [], contender.Contender._last_before

    def sorting(place, spans):
        sorts.extend(spans)
        return last_before(place, spans)

    async def scenario(proxy: CalledProxy) -> None:
        first = await proxy.call(LOCK, LockRequest(name=b"L", lease=11))
        second = asyncio.ensure_future(proxy.call(LOCK, LockRequest(name=b"L", lease=12)))
        await line_of(proxy, 2)
        await proxy.call(UNLOCK, UnlockRequest(key=first.key))
        assert (await second).key == b"L/c" and not sorts

    monkeypatch.setattr(contender.Contender, "_last_before", sorting)
    with_leases(scenario)


def test_a_lock_without_a_name_has_one_holder_at_a_time() -> None:
    async def scenario(proxy: CalledProxy) -> None:
        first = await proxy.call(LOCK, LockRequest(name=b"", lease=11))
        second = asyncio.ensure_future(proxy.call(LOCK, LockRequest(name=b"", lease=12)))
        while not await proxy.proxy.client.get("/c"):
            await asyncio.sleep(0.005)
        unlocked = await proxy.call(UNLOCK, UnlockRequest(key=first.key))
        assert (await second).header.revision >= unlocked.header.revision

    with_leases(scenario)
