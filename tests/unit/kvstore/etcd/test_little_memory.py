"""A proxy whose memory is nearly used up: large reads take turns or are refused, and small calls go on."""

import asyncio
from unittest.mock import Mock

import pytest

from kvstore.etcd import pages
from kvstore.etcd.errors import NO_MEMORY, RESOURCE_EXHAUSTED, Refusal
from kvstore.etcd.proto.admin import SnapshotRequest
from kvstore.etcd.proto.messages import (
    LeaseGrantRequest,
    LeaseKeepAliveRequest,
    RangeRequest,
    RequestOp,
    SortTarget,
    TxnRequest,
    WatchCreateRequest,
    WatchRequest,
)
from kvstore.etcd.services import kv, maintenance
from kvstore.etcd.unread import STUCK_LOOKS, Unread
from kvstore.process import headroom
from kvstore.process.memory_limit import Memory
from tests.unit.kvstore.etcd.called_proxy import with_proxy

ALL = {"key": b"a", "range_end": b"b"}


@pytest.fixture
def free(monkeypatch):
    """The MiB that every gauge shows."""
    mib = [1000]
    monkeypatch.setattr(headroom.MemoryGauge, "read", lambda _: Memory(0, mib[0] << 20))
    monkeypatch.setattr(headroom, "_FRESH_SECONDS", 0)
    monkeypatch.setattr(headroom, "_SETTLE_SECONDS", 0)
    monkeypatch.setattr(kv, "PAGE_RECORDS", 2)
    return mib


async def filled(proxy, value=b"v"):
    for number in range(5):
        await proxy.proxy.client.put(b"a%d" % number, value)


async def turns():
    for _ in range(50):
        await asyncio.sleep(0.001)


def test_a_list_waits_for_memory_while_a_lease_is_renewed_and_then_has_one_revision(free):
    async def scenario(proxy):
        await filled(proxy)
        lease = (await proxy.call("Lease/LeaseGrant", LeaseGrantRequest(TTL=60))).ID
        whole = await proxy.call("KV/Range", RangeRequest(**ALL))
        free[0] = 20
        listing = asyncio.ensure_future(proxy.call("KV/Range", RangeRequest(**ALL)))
        renewing = proxy.converse("Lease/LeaseKeepAlive")
        renewing.ask(LeaseKeepAliveRequest(ID=lease))
        assert (await renewing.next()).TTL == 60
        await turns()
        assert not listing.done()
        free[0] = 25  # enough for one page at a time
        assert await listing == whole

    with_proxy(scenario)


def test_what_has_to_be_held_whole_is_refused_unless_it_is_small(free, monkeypatch):
    async def scenario(proxy):
        await filled(proxy, bytes(1 << 20))
        free[0] = 100
        by_value = RangeRequest(**ALL, sort_target=SortTarget.VALUE)
        assert await proxy.refused("KV/Range", by_value) == NO_MEMORY
        txn = TxnRequest(success=[RequestOp(request_range=RangeRequest(**ALL))])
        assert await proxy.refused("KV/Txn", txn) == NO_MEMORY
        by_value.range_end = b"a2"
        assert len((await proxy.call("KV/Range", by_value)).kvs) == 2
        await filled(proxy)
        by_value.range_end = b"b"
        assert len((await proxy.call("KV/Range", by_value)).kvs) == 5

    with_proxy(scenario)


def test_a_large_value_is_read_again_when_there_is_room(free):
    async def scenario(proxy):
        await filled(proxy, bytes(100_000))
        free[0] = 20
        reading = asyncio.ensure_future(proxy.call("KV/Range", RangeRequest(key=b"a1")))
        assert not (await proxy.call("KV/Range", RangeRequest(key=b"small"))).kvs
        await turns()
        assert not reading.done()
        free[0] = 40
        assert len((await reading).kvs[0].value) == 100_000

    with_proxy(scenario)


def test_a_watch_catches_up_when_there_is_room(free):
    async def scenario(proxy):
        await filled(proxy)
        free[0] = 20
        stream, events = proxy.converse("Watch/Watch"), []
        stream.ask(WatchRequest(create_request=WatchCreateRequest(**ALL, start_revision=1)))
        while not proxy.proxy.client.lowlevel.watches._requests.deferred:
            await turns()
        proxy.proxy.contact._find_stalled()
        assert not proxy.proxy.contact._standing, "its stream would end as if there were no leader"
        free[0] = 40
        while len(events) < 5:
            events += (await stream.next()).events
        assert [each.kv.key for each in events] == [b"a%d" % number for number in range(5)]

    with_proxy(scenario)


def test_a_backup_is_refused_that_would_fill_the_memory_through_its_temporary_file(free, monkeypatch):
    async def scenario(proxy):
        async def save_snapshot(_, file, on_progress):
            on_progress(1, 900 << 20)

        monkeypatch.setattr(type(proxy.proxy.client.cluster), "save_snapshot", save_snapshot)
        monkeypatch.setattr(maintenance, "is_kept_in_memory", lambda directory: True)
        stream = proxy.converse("Maintenance/Snapshot")
        stream.ask(SnapshotRequest())
        code, text = await stream.refusal()
        assert code == RESOURCE_EXHAUSTED and "TMPDIR" in text

    with_proxy(scenario)


def test_first_pages_go_first_then_the_oldest_range_and_a_wait_that_ends_leaves_nothing(free):
    async def scenario():
        gate, order = pages.Pages(headroom.Headroom(pages.FLOOR_BYTES, Mock()), lambda: 0), []

        async def read(name, since, seconds=60):
            async with gate.room(4 << 20, since, seconds):
                order.append(name)
                await turns()

        free[0] = 20
        with pytest.raises(Refusal):
            await read("late", 1, 0.001)
        reads = {name: asyncio.ensure_future(read(name, at)) for name, at in zip("abcd", (9, 5, 0, 2))}
        await turns()
        free[0] = 33
        gate.admit()
        reads.pop("c").cancel()  # it has just got its turn
        await asyncio.gather(*reads.values())
        assert order == ["d", "b", "a"] and not gate._reading_bytes

    asyncio.run(scenario())


def test_short_lists_that_keep_coming_do_not_starve_a_long_one(free):
    async def scenario():
        gate, order = pages.Pages(headroom.Headroom(pages.FLOOR_BYTES, Mock()), lambda: 0), []

        async def read(since):
            async with gate.room(4 << 20, since, 60):
                order.append(since)
                await asyncio.sleep(0)

        free[0] = 20
        reads = [asyncio.ensure_future(read(since)) for since in (2, 1, *[0] * 10)]
        await asyncio.sleep(0)
        free[0] = 33
        gate.admit()
        await asyncio.gather(*reads)
        assert order == [0, 0, 0, 0, 1, 0, 0, 0, 0, 2, 0, 0]

    asyncio.run(scenario())


@pytest.mark.parametrize("has_memory", [True, False])
def test_a_connection_that_is_stuck_is_ended_sooner_while_memory_is_short(has_memory):
    class Reader:
        holder, stuck_looks = "", 0

        def unread_bytes(self):
            return 5 << 20

        def abort(self):
            bounds.backed_up.remove(self)

    class NoWatches:
        with_queue = list

    bounds = Unread()
    bounds.backed_up.add(Reader())
    for _ in range(STUCK_LOOKS + 1):
        assert bounds.backed_up
        bounds.look(NoWatches(), lambda: has_memory)
    assert bool(bounds.backed_up) == has_memory
