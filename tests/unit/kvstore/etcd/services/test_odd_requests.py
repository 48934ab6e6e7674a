"""Requests that make no sense get the answers of etcd 3.5.30."""

import pytest

from kvstore.etcd.proto.admin import AuthRoleAddRequest, AuthRoleGrantPermissionRequest, Permission
from kvstore.etcd.proto.messages import PutRequest, RangeRequest, WatchCreateRequest, WatchRequest
from tests.unit.kvstore.etcd.called_proxy import CalledProxy, with_proxy


@pytest.mark.parametrize("bound", ["max_mod_revision", "max_create_revision"])
def test_no_key_is_below_a_negative_revision(bound):
    async def scenario(proxy: CalledProxy) -> None:
        await proxy.call("KV/Put", PutRequest(key=b"a"))
        for end in (b"", b"z"):
            found = await proxy.call("KV/Range", RangeRequest(key=b"a", range_end=end, **{bound: -1}))
            assert (list(found.kvs), found.count) == ([], 1)

    with_proxy(scenario)


def test_a_permission_cannot_end_before_its_key():
    async def scenario(proxy: CalledProxy) -> None:
        await proxy.call("Auth/RoleAdd", AuthRoleAddRequest(name="app"))
        request = AuthRoleGrantPermissionRequest(name="app", perm=Permission(key=b"b", range_end=b"a"))
        refusal = await proxy.refused("Auth/RoleGrantPermission", request)
        assert refusal == (3, "etcdserver: invalid auth management")

    with_proxy(scenario)


def test_the_empty_range_of_a_watch_is_named_before_its_id():
    async def scenario(proxy: CalledProxy) -> None:
        watching = proxy.converse("Watch/Watch")
        for end in (b"", b"a"):
            watching.ask(WatchRequest(create_request=WatchCreateRequest(key=b"b", range_end=end, watch_id=7)))
        assert not (await watching.next()).canceled
        assert (await watching.next()).cancel_reason == "mvcc: watcher range is empty"
        watching.running.cancel()

    with_proxy(scenario)
