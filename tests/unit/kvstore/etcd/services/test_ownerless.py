"""A lease that belongs to no user is revoked by whoever may write all its keys."""

import asyncio
import logging

import pytest

from kvstore.base.codes import MAX_TXN_OPERATIONS
from kvstore.etcd.errors import DENIED
from kvstore.etcd.proto.admin import AuthEnableRequest
from kvstore.etcd.proto.messages import LeaseRevokeRequest
from kvstore.etcd.services import ownerless
from kvstore.recipes import RateLimit
from tests.unit.kvstore.etcd.called_proxy import CalledProxy, with_proxy
from tests.unit.kvstore.etcd.logins import add_users, fresh, log_in  # noqa: F401

MANY = [f"a{number}" for number in range(MAX_TXN_OPERATIONS + 1)]


async def prepare(proxy: CalledProxy, keys: list[str]) -> None:
    """Ann may write what begins with "a" or "c", and only read what begins with "b"."""
    root = proxy.proxy.client
    await add_users(proxy)
    await root.users.grant("ann", write_prefix="c", read_prefix="b")
    await root.grant_lease(60, id=7)
    await asyncio.gather(*(root.put(key, "v", lease=7) for key in keys))
    await proxy.call("Auth/AuthEnable", AuthEnableRequest())
    await log_in(proxy, "ann", "a")


@pytest.mark.parametrize("keys", [[], ["a"], ["a", "c"], MANY])
def test_a_user_that_may_write_all_keys_ends_it(keys, caplog):
    async def scenario(proxy: CalledProxy) -> None:
        await prepare(proxy, keys)
        root = proxy.proxy.client
        before = (await root.put("other", "v")).revision
        revoked = await proxy.call("Lease/LeaseRevoke", LeaseRevokeRequest(ID=7))
        assert revoked.header.revision == before + bool(keys)
        assert (await root.leases()).ids == []
        assert [item.key for item in (await root.range("\0", "\0")).items] == [b"other"]

    with caplog.at_level(logging.INFO, "assent.audit"):
        with_proxy(scenario)
    assert "event=lease_revoked who='ann' lease=7" in caplog.text


@pytest.mark.parametrize("keys", [["b"], ["a", "b", "c"], [*MANY, "d"]])
def test_one_key_that_the_user_may_not_write_keeps_it(keys):
    async def scenario(proxy: CalledProxy) -> None:
        await prepare(proxy, keys)
        assert await proxy.refused("Lease/LeaseRevoke", LeaseRevokeRequest(ID=7)) == DENIED
        assert (await proxy.proxy.client.lease_info(7)).key_count == len(keys)

    with_proxy(scenario)


def test_the_lease_that_rate_limits_share_stays():
    """Another user's limit may join it at any moment, and would end with it."""

    async def scenario(proxy: CalledProxy) -> None:
        await prepare(proxy, [])
        root = proxy.proxy.client
        proxy.cluster.tell_time(1_800_000_000)
        await RateLimit(root, "a", 1, 60).acquire()
        lease = (await root.get("a")).lease
        assert await proxy.refused("Lease/LeaseRevoke", LeaseRevokeRequest(ID=lease)) == DENIED

    with_proxy(scenario)


def test_keys_that_the_node_does_not_name_keep_it(monkeypatch):
    monkeypatch.setattr("kvstore.state_machine.lease_commands.MAX_RANGE_REPLY_BYTES", 1)

    async def scenario(proxy: CalledProxy) -> None:
        await prepare(proxy, ["a", "b"])
        assert await proxy.refused("Lease/LeaseRevoke", LeaseRevokeRequest(ID=7)) == DENIED

    with_proxy(scenario)


@pytest.mark.parametrize(("key", "is_kept"), [("b", True), ("c", False)])
def test_a_key_that_gets_the_lease_during_the_check_is_checked_too(monkeypatch, key, is_kept):
    check = ownerless._check_writable

    async def slow_check(proxy, *rest) -> None:
        await check(proxy, *rest)
        await proxy.client.put(key, "v", lease=7)

    monkeypatch.setattr(ownerless, "_check_writable", slow_check)

    async def scenario(proxy: CalledProxy) -> None:
        await prepare(proxy, ["a"])
        if is_kept:
            assert await proxy.refused("Lease/LeaseRevoke", LeaseRevokeRequest(ID=7)) == DENIED
        else:
            await proxy.call("Lease/LeaseRevoke", LeaseRevokeRequest(ID=7))
        assert (await proxy.proxy.client.leases()).ids == [7] * is_kept

    with_proxy(scenario)
