"""Alarms that clients of etcd activate: all proxies know them, and refuse what they forbid."""

import asyncio

import pytest

from kvstore.etcd.alarms import PREFIX
from kvstore.etcd.errors import CORRUPT, INVALID_ARGUMENT, NO_SPACE
from kvstore.etcd.proto.admin import AlarmAction, AlarmMember, AlarmRequest, AlarmType
from kvstore.etcd.proto.messages import (
    CompactionRequest,
    DeleteRangeRequest,
    LeaseGrantRequest,
    LeaseRevokeRequest,
    PutRequest,
    RangeRequest,
    RequestOp,
    TxnRequest,
)
from tests.unit.kvstore.etcd.called_proxy import CalledProxy, with_proxy
from tests.unit.kvstore.etcd.logins import another

PUT = RequestOp(request_put=PutRequest(key=b"a"))
NESTED = RequestOp(request_txn=TxnRequest(failure=[PUT]))
GROW = [
    ("KV/Put", PutRequest(key=b"a")),
    ("KV/Txn", TxnRequest(success=[NESTED])),
    ("Lease/LeaseGrant", LeaseGrantRequest(TTL=60)),
]
DO_NOT_GROW = [
    ("KV/DeleteRange", DeleteRangeRequest(key=b"a")),
    ("KV/Txn", TxnRequest(success=[RequestOp(request_delete_range=DeleteRangeRequest(key=b"a"))])),
    ("Lease/LeaseRevoke", LeaseRevokeRequest(ID=7)),
    ("KV/Compact", CompactionRequest(revision=2)),
]


async def alarms(
    proxy: CalledProxy, action: AlarmAction, kind: AlarmType, member: int = 7
) -> list[AlarmMember]:
    request = AlarmRequest(action=action, alarm=kind, memberID=member)
    found: list[AlarmMember] = (await proxy.call("Maintenance/Alarm", request)).alarms
    return found


@pytest.mark.parametrize(("action", "kind"), [(-1, AlarmType.NOSPACE), (3, 1), (1, -1), (1, 3)])
def test_an_unknown_action_or_kind_changes_nothing(action, kind):
    async def scenario(proxy: CalledProxy) -> None:
        assert await alarms(proxy, action, kind) == []
        assert (await proxy.proxy.client.prefix(PREFIX)).items == []

    with_proxy(scenario)


@pytest.mark.parametrize(
    ("kind", "refusal", "refused", "allowed"),
    [(AlarmType.NOSPACE, NO_SPACE, GROW, DO_NOT_GROW), (AlarmType.CORRUPT, CORRUPT, GROW + DO_NOT_GROW, [])],
)
def test_an_alarm_counts_at_each_proxy_until_one_deactivates_it(kind, refusal, refused, allowed):
    async def scenario(proxy: CalledProxy) -> None:
        await proxy.call("Lease/LeaseGrant", LeaseGrantRequest(TTL=60, ID=7))
        async with another(proxy) as other:
            alarm = AlarmMember(memberID=7, alarm=kind)
            assert await alarms(proxy, AlarmAction.ACTIVATE, kind) == [alarm]
            while await alarms(other, AlarmAction.GET, AlarmType.NONE) != [alarm]:
                await asyncio.sleep(0.01)
            for path, request in refused:
                assert await other.refused(path, request) == refusal
            # What is wrong with a request by itself comes first.
            assert await other.refused("KV/Put", PutRequest()) == (
                INVALID_ARGUMENT,
                "etcdserver: key is not provided",
            )
            for path, request in allowed:
                await other.call(path, request)
            await other.call("KV/Range", RangeRequest(key=b"a"))
            assert await alarms(other, AlarmAction.DEACTIVATE, kind, member=8) == []
            assert await alarms(other, AlarmAction.DEACTIVATE, kind) == [alarm]
            await other.call("KV/Put", PutRequest(key=b"a"))
            while await alarms(proxy, AlarmAction.GET, AlarmType.NONE):
                await asyncio.sleep(0.01)
            await proxy.call("KV/Put", PutRequest(key=b"a"))

    with_proxy(scenario)
