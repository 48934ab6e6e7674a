"""After a stall, the proxy grants a lock only if the contender still has its key."""

import asyncio

import pytest

from kvstore.client.ops.leases import revoke_call
from kvstore.etcd.proto.messages import CampaignRequest, LockRequest
from kvstore.etcd.services import contender, lock
from tests.unit.kvstore.etcd.called_proxy import CalledProxy, with_proxy

CALLS = {
    "lock": ("/v3lockpb.Lock/Lock", LockRequest(name=b"a", lease=2)),
    "campaign": ("/v3electionpb.Election/Campaign", CampaignRequest(name=b"a", lease=2)),
}


@pytest.mark.parametrize("call", CALLS)
@pytest.mark.parametrize("is_free", [True, False], ids=["free", "contended"])
@pytest.mark.parametrize("late", ["look", "login"])
@pytest.mark.parametrize("is_alive", [True, False], ids=["alive", "expired"])
def test_after_a_stall_only_a_living_lease_gets_its_turn(monkeypatch, call, is_free, late, is_alive):
    async def scenario(proxy: CalledProxy) -> None:
        client, now, has_turn, has_looked = proxy.proxy.client, 0.0, False, asyncio.Event()
        check_own, ask = contender.Contender._check_own, contender.Contender._ask
        confirm = proxy.proxy.logins.confirm

        def asked(place, seconds):
            has_looked.set()
            return ask(place, seconds)

        def looked(place, seen):
            """Only a contender that has its turn looks at its key."""
            nonlocal now, has_turn
            has_looked.set()
            has_turn = True
            if late == "look":
                now += 12  # each time, so a proxy that waits for a fresh answer never grants
            check_own(place, seen)

        async def confirmed(caller):
            nonlocal now, has_turn
            if has_turn and late == "login":
                now += 12
            if has_turn and not is_alive:
                has_turn = False
                await client.revoke_lease(2)
            await confirm(caller)

        for module in lock, contender:
            monkeypatch.setattr(module, "monotonic", lambda: now, raising=False)
        monkeypatch.setattr(contender.Contender, "_check_own", looked)
        monkeypatch.setattr(contender.Contender, "_ask", asked)
        monkeypatch.setattr(proxy.proxy.logins, "confirm", confirmed)
        for lease in 1, 2:
            await client.grant_lease(600, id=lease)
        if not is_free:
            await client.put("a/1", "", lease=1)
        asking = asyncio.ensure_future((proxy.call if is_alive else proxy.refused)(*CALLS[call]))
        await has_looked.wait()
        await client.revoke_lease(1)
        answer = await asking
        assert now
        if is_alive:
            assert (await client.get("a/2")).version == 1
        else:
            assert answer == (lock.LOCK_LOST if call == "lock" else lock.NOT_LEADER)

    with_proxy(scenario)


@pytest.mark.parametrize("call", CALLS)
def test_a_second_stall_that_outlasts_the_lease_grants_nothing(monkeypatch, call):
    async def scenario(proxy: CalledProxy) -> None:
        client, now, stalls = proxy.proxy.client, 0.0, [12, 700]
        take_turn = contender.Contender.take_turn

        def stalled(place):
            """The answer is true when it is sent, and the lease ends while it is on its way."""
            nonlocal now
            yield from take_turn(place)
            if stalls:
                seconds = stalls.pop(0)
                if not stalls:
                    yield revoke_call(2)
                now += seconds

        for module in lock, contender:
            monkeypatch.setattr(module, "monotonic", lambda: now, raising=False)
        monkeypatch.setattr(contender.Contender, "take_turn", stalled)
        await client.grant_lease(600, id=2)
        assert await proxy.refused(*CALLS[call]) == (lock.LOCK_LOST if call == "lock" else lock.NOT_LEADER)

    with_proxy(scenario)
