"""A lease that belongs to no user is revoked by whoever may write all its keys."""

from __future__ import annotations

import asyncio
import logging

import pytest

from kvstore.etcd.errors import DENIED
from kvstore.etcd.proto.admin import AuthEnableRequest
from kvstore.etcd.proto.messages import LeaseRevokeRequest
from kvstore.etcd.services import ownerless
from kvstore.protocol_codes import MAX_TXN_OPERATIONS
from tests.kvstore.etcd.called_front import CalledFront, with_front
from tests.kvstore.etcd.logins import add_users, fresh, log_in  # noqa: F401

MANY = [f"a{number}" for number in range(MAX_TXN_OPERATIONS + 1)]


async def prepare(front: CalledFront, keys: list[str]) -> None:
    """Ann may write what begins with "a" or "c", and only read what begins with "b"."""
    root = front.front.client
    await add_users(front)
    await root.users.grant("ann", write_prefix="c", read_prefix="b")
    await root.grant_lease(60, id=7)
    await asyncio.gather(*(root.put(key, "v", lease=7) for key in keys))
    await front.call("Auth/AuthEnable", AuthEnableRequest())
    await log_in(front, "ann", "a")


@pytest.mark.parametrize("keys", [[], ["a"], ["a", "c"], MANY])
def test_a_user_that_may_write_all_keys_ends_it(keys, caplog):
    async def scenario(front: CalledFront) -> None:
        await prepare(front, keys)
        root = front.front.client
        before = (await root.put("other", "v")).revision
        revoked = await front.call("Lease/LeaseRevoke", LeaseRevokeRequest(ID=7))
        assert revoked.header.revision == before + bool(keys)
        assert (await root.leases()).ids == []
        assert [item.key for item in (await root.range("\0", "\0")).items] == [b"other"]

    with caplog.at_level(logging.INFO, "assent.audit"):
        with_front(scenario)
    assert "event=lease_revoked who='ann' lease=7" in caplog.text


@pytest.mark.parametrize("keys", [["b"], ["a", "b", "c"], [*MANY, "d"]])
def test_one_key_that_the_user_may_not_write_keeps_it(keys):
    async def scenario(front: CalledFront) -> None:
        await prepare(front, keys)
        assert await front.refused("Lease/LeaseRevoke", LeaseRevokeRequest(ID=7)) == DENIED
        assert (await front.front.client.lease_info(7)).key_count == len(keys)

    with_front(scenario)


def test_keys_that_the_node_does_not_name_keep_it(monkeypatch):
    monkeypatch.setattr("kvstore.state_machine.lease_commands.MAX_RANGE_REPLY_BYTES", 1)

    async def scenario(front: CalledFront) -> None:
        await prepare(front, ["a", "b"])
        assert await front.refused("Lease/LeaseRevoke", LeaseRevokeRequest(ID=7)) == DENIED

    with_front(scenario)


@pytest.mark.parametrize(("key", "is_kept"), [("b", True), ("c", False)])
def test_a_key_that_gets_the_lease_during_the_check_is_checked_too(monkeypatch, key, is_kept):
    check = ownerless._check_writable

    async def slow_check(front, *rest) -> None:
        await check(front, *rest)
        await front.client.put(key, "v", lease=7)

    monkeypatch.setattr(ownerless, "_check_writable", slow_check)

    async def scenario(front: CalledFront) -> None:
        await prepare(front, ["a"])
        if is_kept:
            assert await front.refused("Lease/LeaseRevoke", LeaseRevokeRequest(ID=7)) == DENIED
        else:
            await front.call("Lease/LeaseRevoke", LeaseRevokeRequest(ID=7))
        assert (await front.front.client.leases()).ids == [7] * is_kept

    with_front(scenario)
