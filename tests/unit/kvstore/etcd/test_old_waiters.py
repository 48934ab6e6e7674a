"""A waiter that remembers a revision from before a restore is not told that nobody is before it."""

from kvstore.errors import TooLarge
from kvstore.etcd.errors import COMPACTED
from kvstore.etcd.proto.messages import RangeRequest, SortOrder, SortTarget
from tests.unit.kvstore.etcd.called_proxy import CalledProxy, with_proxy


def before(revision: int, prefix: bytes = b"/lock") -> RangeRequest:
    """What etcd's Go client asks for a key that was created at this revision."""
    order = {"sort_target": SortTarget.CREATE, "sort_order": SortOrder.DESCEND}
    span = {"key": prefix + b"/", "range_end": prefix + b"0"}
    return RangeRequest(**span, limit=1, max_create_revision=revision - 1, **order)


def test_a_waiter_fails_only_if_its_queue_was_created_anew():
    async def scenario(proxy: CalledProxy) -> None:
        client = proxy.proxy.client

        async def join(lease: int) -> int:
            return (await client.put(f"/lock/{lease}", "", lease=lease)).revision

        for lease in (1, 2):
            await client.grant_lease(600, id=lease)
        holder, waiter = await join(1), await join(2)
        await client.cluster.raise_revision(10**9)  # as after a snapshot of etcd, whose keys stay as they are
        assert [item.key for item in (await proxy.call("KV/Range", before(waiter))).kvs] == [b"/lock/1"]
        assert not (await proxy.call("KV/Range", before(holder))).kvs
        await client.delete_prefix("/lock/")
        new_holder, _ = await join(1), await join(2)
        assert await proxy.refused("KV/Range", before(waiter)) == COMPACTED
        assert not (await proxy.call("KV/Range", before(new_holder))).kvs
        await client.put("/plain/1", "")
        assert not (await proxy.call("KV/Range", before(waiter, b"/plain"))).kvs

    with_proxy(scenario)


def test_a_waiter_fails_if_the_check_of_its_queue_is_refused(monkeypatch):
    async def scenario(proxy: CalledProxy) -> None:
        client, ask, asked = proxy.proxy.client, proxy.proxy.ask, []

        async def refuse_the_second(call, caller):
            asked.append(call)
            if len(asked) == 2:
                raise TooLarge("too many keys are being sorted")
            return await ask(call, caller)

        waiter = (await client.put("/other", "")).revision
        await client.cluster.raise_revision(10**9)
        await client.put("/lock/1", "", lease=(await client.grant_lease(600, id=1)).id)
        monkeypatch.setattr(proxy.proxy, "ask", refuse_the_second)
        await proxy.refused("KV/Range", before(waiter))
        assert len(asked) == 2

    with_proxy(scenario)
