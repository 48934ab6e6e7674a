"""What several watches of one stream may not do to each other, and what large revisions keep."""

import asyncio
from itertools import pairwise

from kvstore.etcd.proto.messages import (
    DeleteRangeRequest,
    FilterType,
    LeaseGrantRequest,
    LeaseRevokeRequest,
    PutRequest,
    WatchCancelRequest,
    WatchProgressRequest,
    WatchRequest,
)
from kvstore.etcd.services import watcher
from tests.unit.kvstore.etcd.called_proxy import CalledProxy, with_proxy
from tests.unit.kvstore.etcd.watch_calls import create, created, put, shown

PROGRESS = WatchRequest(progress_request=WatchProgressRequest())


def test_nothing_comes_between_the_fragments_of_a_response(monkeypatch):
    monkeypatch.setattr(watcher, "FRAGMENT_BYTES", 1)

    async def scenario(proxy: CalledProxy) -> None:
        for key in (b"a1", b"a2", b"a3"):
            await put(proxy, key)
        stream = proxy.converse("Watch/Watch")
        for is_cut in (True, True, False):
            await created(stream, key=b"a", range_end=b"b", fragment=is_cut)
        await proxy.call("KV/DeleteRange", DeleteRangeRequest(key=b"a", range_end=b"b"))
        answers = [await stream.next() for _ in range(7)]
        assert sum(answer.fragment for answer in answers) == 4
        for answer, following in pairwise(answers):
            assert not answer.fragment or answer.watch_id == following.watch_id
        stream.running.cancel()

    with_proxy(scenario)


def test_progress_parts_the_events_of_a_busy_stream_exactly():
    """Also while watches of the past are added. Clients resume all watches right after that revision."""

    async def scenario(proxy: CalledProxy) -> None:
        async def write() -> None:
            for _ in range(10):
                await put(proxy, b"a")

        stream = proxy.converse("Watch/Watch")
        await created(stream, key=b"a")
        await created(stream, key=b"quiet")
        last = {0: 1}  # the revision of the last event, by the id of each watch of "a"
        for turn in range(12):
            writing = asyncio.gather(write(), write(), write())
            stream.ask(PROGRESS)
            if turn % 4 == 0:
                create(stream, key=b"a", start_revision=2)
            while (answer := await stream.next()).watch_id != -1:
                last[answer.watch_id] = answer.events[-1].kv.mod_revision if answer.events else 1
            assert set(last.values()) == {answer.header.revision}
            await writing
        stream.running.cancel()

    with_proxy(scenario)


def test_a_watch_of_the_future_is_told_no_progress_from_before_it(monkeypatch):
    monkeypatch.setattr(watcher, "PROGRESS_SECONDS", 0.0)

    async def scenario(proxy: CalledProxy) -> None:
        stream, other = proxy.converse("Watch/Watch"), proxy.converse("Watch/Watch")
        await created(stream, key=b"a", start_revision=4, progress_notify=True)
        await created(other, key=b"a", progress_notify=True)
        stream.ask(PROGRESS)
        for _ in range(2):
            revision = await put(proxy, b"b")
            while (await other.next()).header.revision < revision:
                pass
        await put(proxy, b"a")
        while not (answer := await stream.next()).events:
            assert answer.header.revision >= 3
        for each in (stream, other):
            each.running.cancel()

    with_proxy(scenario)


def test_the_id_of_a_cancelled_watch_is_free_for_the_next_request():
    async def scenario(proxy: CalledProxy) -> None:
        stream = proxy.converse("Watch/Watch")
        await created(stream, key=b"a", watch_id=7)
        stream.ask(WatchRequest(cancel_request=WatchCancelRequest(watch_id=7)))
        create(stream, key=b"b", watch_id=7)
        answers = [await stream.next() for _ in range(2)]
        assert [(each.watch_id, each.canceled, each.created) for each in answers] == [
            (7, True, False),
            (7, False, True),
        ]
        revision = await put(proxy, b"b")
        assert shown(await stream.next()) == (7, revision, [f"put b@{revision}"])
        stream.running.cancel()

    with_proxy(scenario)


def test_each_delete_of_a_large_revision_has_its_former_record():
    async def scenario(proxy: CalledProxy) -> None:
        await proxy.call("Lease/LeaseGrant", LeaseGrantRequest(ID=5, TTL=600))
        values = [bytes([number]) * 1_000_000 for number in range(6)]
        for value in values:
            await proxy.call("KV/Put", PutRequest(key=b"a" + value[:1], value=value, lease=5))
        stream = proxy.converse("Watch/Watch")
        await created(stream, key=b"a", range_end=b"b", prev_kv=True)
        await proxy.call("Lease/LeaseRevoke", LeaseRevokeRequest(ID=5))
        assert [event.prev_kv.value for event in (await stream.next()).events] == values
        stream.running.cancel()

    with_proxy(scenario)


def test_missed_revisions_come_together_up_to_a_limit(monkeypatch):
    monkeypatch.setattr(watcher, "MAX_REVISIONS", 3)

    async def scenario(proxy: CalledProxy) -> None:
        for _ in range(5):
            await put(proxy, b"a")
        stream = proxy.converse("Watch/Watch")
        await created(stream, key=b"a", start_revision=2)
        assert shown(await stream.next()) == (0, 4, ["put a@2", "put a@3", "put a@4"])
        assert shown(await stream.next()) == (0, 6, ["put a@5", "put a@6"])
        stream.running.cancel()

    with_proxy(scenario)


def test_a_watch_may_filter_out_everything():
    async def scenario(proxy: CalledProxy) -> None:
        stream = proxy.converse("Watch/Watch")
        answer = await created(stream, key=b"a", filters=[FilterType.NOPUT, FilterType.NODELETE])
        assert not answer.canceled
        await put(proxy, b"a")
        await proxy.call("KV/DeleteRange", DeleteRangeRequest(key=b"a"))
        stream.ask(PROGRESS)
        assert shown(await stream.next()) == (-1, 3, [])
        stream.running.cancel()

    with_proxy(scenario)
