"""No bound of a proxy belongs to one caller: watches, unread events and unread answers."""

import asyncio
from dataclasses import dataclass

import pytest

from kvstore.client.engine.watching.watch import Watch
from kvstore.client.results import WatchBatch
from kvstore.etcd import unread, watch_counts
from kvstore.etcd.proto.admin import AuthEnableRequest
from kvstore.etcd.proto.messages import WatchCancelRequest, WatchRequest
from kvstore.etcd.services import watcher
from tests.harness.waiting import until
from tests.unit.kvstore.etcd.called_proxy import with_proxy
from tests.unit.kvstore.etcd.logins import add_users, fresh, log_in  # noqa: F401
from tests.unit.kvstore.etcd.watch_calls import created, put, revisions_until


async def stream_of(proxy, name):
    await log_in(proxy, name, name[0])
    return proxy.converse("Watch/Watch")


@pytest.mark.parametrize("bound", ["MAX_RANGES", "MAX_WATCHES", "user limit"])
def test_a_user_that_has_all_its_watches_is_refused_by_name_and_another_is_not(bound, monkeypatch):
    async def scenario(proxy):
        await add_users(proxy)
        await proxy.call("Auth/AuthEnable", AuthEnableRequest())
        ann, root = await stream_of(proxy, "ann"), await stream_of(proxy, "root")
        if bound == "user limit":
            monkeypatch.setattr(
                proxy.proxy.logins, "watch_limit", lambda caller: 3 * (caller.user_name == "ann")
            )
        else:
            monkeypatch.setattr(watch_counts, bound, 3)
        assert (await created(ann, key=b"b")).canceled, "a watch that is refused does not count"
        for number in range(3):
            assert not (await created(ann, key=b"a%d" % number)).canceled
        assert "too many requests: user ann" in (await created(ann, key=b"a3")).cancel_reason
        assert not (await created(root, key=b"a3")).canceled
        assert proxy.proxy.limits()[0][3:] == ("user ann", 3)
        ann.ask(WatchRequest(cancel_request=WatchCancelRequest(watch_id=0)))
        assert (await ann.next()).canceled
        assert not (await created(ann, key=b"a3")).canceled
        for stream in (ann, root):
            stream.running.cancel()
        await asyncio.wait([ann.running, root.running])
        assert not proxy.proxy.watch_counts.watches

    with_proxy(scenario)


def test_watches_that_are_not_read_lose_their_queues_and_miss_nothing(monkeypatch):
    monkeypatch.setattr(unread, "MAX_EVENT_BYTES", 100_000)

    async def scenario(proxy):
        streams = [proxy.converse("Watch/Watch") for _ in range(4)]
        for stream in streams:
            await created(stream, key=b"a")
            stream.can_read.clear()
        revisions = [await put(proxy, b"a", b"x" * 20_000) for _ in range(60)]
        watches = proxy.proxy.client.lowlevel.watches
        while sum(watch.queued_bytes for watch in watches.active()) > 200_000:
            await asyncio.sleep(0.01)
        for stream in streams:
            stream.can_read.set()
            assert await revisions_until(stream, revisions[-1]) == revisions
            stream.running.cancel()

    with_proxy(scenario)


def test_the_caller_that_holds_most_unread_answers_loses_connections_that_are_stuck():
    @dataclass(eq=False)
    class Reader:
        holder: str
        mib: int
        stuck_looks: int = 0

        def unread_bytes(self):
            return self.mib << 20

        def abort(self):
            bounds.backed_up.remove(self)

    bounds, looks = unread.Unread(), unread.STUCK_LOOKS
    quiet, moving = Reader("user ann", 30), Reader("user bob", 25)
    bounds.backed_up |= {quiet, moving, *(Reader("user bob", 20) for _ in range(10))}
    for look in range(looks + 1):
        assert len(bounds.backed_up) == 12, look
        moving.stuck_looks = 0
        bounds._end_connections(unread.MAX_ANSWER_BYTES)
    assert sorted(each.mib for each in bounds.backed_up) == [20, 20, 20, 25, 30]
    bounds.backed_up |= {Reader("user bob", 20) for _ in range(40)}
    quiet.stuck_looks = 0
    bounds._end_connections(unread.MAX_ANSWER_BYTES)
    assert sum(each.unread_bytes() for each in bounds.backed_up) <= unread.MAX_MOVING_BYTES
    assert quiet in bounds.backed_up


def test_a_stream_that_is_not_read_has_one_response_encoded_however_many_watches_it_has():
    async def scenario(proxy):
        stream, witness, encoded = proxy.converse("Watch/Watch"), proxy.converse("Watch/Watch"), []
        for each in (*[stream] * 5, witness):
            await created(each, key=b"a")
        response = proxy.proxy.event_writer.response
        proxy.proxy.event_writer.response = lambda *parts: encoded.append(parts) or response(*parts)
        stream.can_read.clear()
        await put(proxy, b"a")
        await witness.next()
        assert len(encoded) == 2
        stream.can_read.set()
        assert {(await stream.next()).watch_id for _ in range(5)} == set(range(5))
        for each in (stream, witness):
            each.running.cancel()

    with_proxy(scenario)


def test_watches_of_one_range_count_their_shared_events_once():
    def batch_of(size_bytes):
        return WatchBatch(size_bytes, [])

    def own_bytes(*queues):
        watches = [Watch(b"a", b"", 1, progress=False) for _ in queues]
        for watch, queue in zip(watches, queues):
            watch.queue.extend(queue)
            watch.queued_bytes = sum(batch.revision for batch in queue)
        return sum(unread._own_bytes(watches, lambda batch: batch.revision).values())

    batches = [batch_of(100) for _ in range(10)]
    sharing = [batches[first:] for first in (0, 0, 4)]
    assert own_bytes(*sharing) == 1000
    assert own_bytes(*sharing, [batch_of(100), *batches[8:]]) == 1100
    assert own_bytes(*[batches] * 3000) == 1000
    assert own_bytes(*([*batches, batch_of(500_000)] for _ in range(4))) == 2_001_000


def test_watches_that_are_behind_take_turns_on_their_stream(monkeypatch):
    monkeypatch.setattr(watcher, "TURN_BYTES", 1)

    async def scenario(proxy):
        stream = proxy.converse("Watch/Watch")
        for _ in range(3):
            await created(stream, key=b"a")
        stream.can_read.clear()
        revisions = [await put(proxy, b"a") for _ in range(20)]
        watches = proxy.proxy.client.lowlevel.watches
        await until(lambda: sum(each.next_revision > revisions[-1] for each in watches.active()) == 3)
        stream.can_read.set()
        order = [(await stream.next()).watch_id for _ in range(60)]
        assert all(len({*order[first : first + 3]}) == 3 for first in range(0, 60, 3)), order
        stream.running.cancel()

    with_proxy(scenario)
