"""A large list that is repeated is answered from kept records, and is always what the store has."""

from random import Random

import pytest

from kvstore.etcd import lists
from kvstore.etcd.errors import DENIED
from kvstore.etcd.proto.admin import AuthEnableRequest
from kvstore.etcd.proto.messages import RangeRequest
from kvstore.etcd.proxy import record
from kvstore.etcd.services import repeated
from tests.harness.draws import draws
from tests.unit.kvstore.etcd.called_proxy import count_values, with_proxy
from tests.unit.kvstore.etcd.logins import add_users, fresh, log_in  # noqa: F401

WHOLE = {"key": b"k", "range_end": b"l"}


async def fill(proxy, count=20, size=5000):
    for number in range(count):
        await proxy.proxy.client.put(b"k%02d" % number, b"%d" % number * size)


def test_only_changed_values_travel_again(monkeypatch):
    async def scenario(proxy):
        await fill(proxy)
        counts = count_values(proxy, monkeypatch)
        for _ in range(3):
            await proxy.call("KV/Range", RangeRequest(**WHOLE))
        await proxy.proxy.client.put(b"k07", b"new")
        found = await proxy.call("KV/Range", RangeRequest(**WHOLE))
        assert counts == [20, 0, 20, 0, 0, 1] and found.kvs[7].value == b"new"

    with_proxy(scenario)


@pytest.mark.parametrize("seed", draws(range(2)))
def test_a_repeated_list_is_what_the_store_has(seed, monkeypatch):
    monkeypatch.setattr(repeated, "MAX_RECORDS", 22)

    async def scenario(proxy):
        rng, client = Random(seed), proxy.proxy.client
        await fill(proxy)
        counts = count_values(proxy, monkeypatch)
        for _ in range(120):
            for _ in range(rng.choice((0, 0, 1, 1, 2, 15))):
                key, size = b"k%02d" % rng.randrange(26), rng.choice((0, *[8000] * 90, 1 << 20))
                await (client.delete(key) if rng.random() < 0.2 else client.put(key, rng.randbytes(size)))
            limit, revision = rng.choice((0, 15)), rng.choice((0, 0, max(client.lowlevel.revision - 5, 1)))
            request = RangeRequest(**WHOLE, limit=limit, revision=revision, serializable=rng.random() < 0.2)
            found = await proxy.call("KV/Range", request)
            stored = [item async for page in client.pages(b"k", revision=revision) for item in page.items]
            assert found.kvs == [*map(record, stored[: limit or None])]
            assert (found.count, found.more) == (len(stored), 0 < limit < len(stored))
        assert counts.count(0) > 30

    with_proxy(scenario)


def test_kept_records_need_the_right_to_read():
    async def scenario(proxy):
        await fill(proxy)
        for _ in range(2):
            await proxy.call("KV/Range", RangeRequest(**WHOLE))
        await add_users(proxy)
        await proxy.call("Auth/AuthEnable", AuthEnableRequest())
        await log_in(proxy, "ann", "a")
        assert await proxy.refused("KV/Range", RangeRequest(**WHOLE)) == DENIED

    with_proxy(scenario)


def test_what_is_kept_has_a_bound_in_bytes_and_in_time(monkeypatch):
    kept, now = lists.Lists(), [0.0]
    monkeypatch.setattr(lists, "monotonic", lambda: now[0])
    records = {lists.KeyValue(b"k", b"", 1, 1, 1, 0): bytes(lists.MAX_BYTES // 3)}
    for limit in (1, 2, 1, 3):
        kept.keep((b"a", b"b", limit), records)
    assert [kept.get((b"a", b"b", limit)) is not None for limit in (1, 2, 3)] == [True, False, True]
    now[0] += lists.KEEP_SECONDS
    kept.sweep()
    assert kept.get((b"a", b"b", 3)) is None


def test_a_list_whose_values_all_change_is_read_whole_again(monkeypatch):
    async def scenario(proxy):
        counts = count_values(proxy, monkeypatch)
        for _ in range(lists.MAX_MISSES + 3):
            await fill(proxy)
            await proxy.call("KV/Range", RangeRequest(**WHOLE))
        assert counts == [20, *[0, 20] * lists.MAX_MISSES, 20, 20]

    with_proxy(scenario)
