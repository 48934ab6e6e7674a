"""What many clients of a proxy share: renewals, and the messages of a crowd of watches."""

import asyncio
from itertools import count
from unittest.mock import Mock

import pytest

from kvstore.etcd import renewals
from kvstore.etcd.errors import DENIED
from kvstore.etcd.proto.admin import AuthEnableRequest
from kvstore.etcd.proto.messages import (
    LeaseGrantRequest,
    LeaseKeepAliveRequest,
    WatchCancelRequest,
    WatchProgressRequest,
    WatchRequest,
)
from kvstore.etcd.services import watcher
from kvstore.protocol.leases import keepalive_body
from tests.harness.waiting import until
from tests.unit.kvstore.etcd.called_proxy import with_proxy
from tests.unit.kvstore.etcd.logins import add_users, fresh, log_in  # noqa: F401
from tests.unit.kvstore.etcd.watch_calls import created, put, revisions_until

HOUR = 3600.0


def test_the_lease_of_another_user_ends_only_the_stream_that_names_it():
    async def scenario(proxy):
        await add_users(proxy)
        await proxy.call("Auth/AuthEnable", AuthEnableRequest())
        await log_in(proxy, "root", "r")
        await proxy.call("Lease/LeaseGrant", LeaseGrantRequest(TTL=100, ID=5))
        await log_in(proxy, "ann", "a")
        for lease in 1, 2, 3, 4, 6, 7:
            await proxy.call("Lease/LeaseGrant", LeaseGrantRequest(TTL=100, ID=lease))
        streams = {lease: proxy.converse("Lease/LeaseKeepAlive") for lease in range(1, 8)}
        for lease, stream in streams.items():
            stream.ask(LeaseKeepAliveRequest(ID=lease))
        assert await streams.pop(5).refusal() == DENIED
        for stream in streams.values():
            assert (await stream.next()).TTL == 100
            stream.running.cancel()

    with_proxy(scenario)


class SilentClient:
    """Notes the requests, and answers none."""

    def __init__(self):
        self.lowlevel, self.asked = self, asyncio.Queue()

    def ask(self, call, _):
        self.asked.put_nowait(call)
        return asyncio.get_running_loop().create_future()


def test_a_renewal_waits_neither_for_another_user_nor_for_a_request_that_hangs(monkeypatch):
    async def scenario():
        gathered, client = renewals.Renewals(lambda: None), SilentClient()
        for lease, user in (1, 1), (2, 2), (3, 1), (4, 1):
            gathered.renew(lease, user, client)
        assert client.asked.qsize() == 2
        for _ in range(3):
            await asyncio.wait_for(client.asked.get(), 60)
        assert client.asked.empty()

    asyncio.run(scenario())


def test_awaited_renewals_leave_together_in_the_next_turn_and_take_the_others_along():
    async def scenario():
        gathered, client = renewals.Renewals(lambda: None), SilentClient()
        for lease in 1, 2, 3, 4:
            gathered.renew(lease, 1, client, is_awaited=lease > 2)
        await asyncio.sleep(0)
        sent = [client.asked.get_nowait().body for _ in range(client.asked.qsize())]
        assert sent == [keepalive_body([0, 1]), keepalive_body([2, 3, 4])]

    asyncio.run(scenario())


@pytest.mark.parametrize(("in_turn_seconds", "batched"), [(HOUR, 0), (0.0, 2)], ids=["loop", "fleet"])
def test_only_renewals_after_a_pause_on_a_kept_stream_may_wait(monkeypatch, in_turn_seconds, batched):
    background = Mock(wraps=renewals.background_renewal_call)
    monkeypatch.setattr(renewals, "background_renewal_call", background)
    monkeypatch.setattr(renewals, "IN_TURN_SECONDS", in_turn_seconds)

    async def scenario(proxy):
        await add_users(proxy)
        await proxy.call("Auth/AuthEnable", AuthEnableRequest())
        await log_in(proxy, "ann", "a")
        await proxy.call("Lease/LeaseGrant", LeaseGrantRequest(TTL=100, ID=5))
        stream = proxy.converse("Lease/LeaseKeepAlive")
        for _ in range(3):
            stream.ask(LeaseKeepAliveRequest(ID=5))
            assert (await stream.next()).TTL == 100
        stream.running.cancel()

    with_proxy(scenario)
    assert background.call_count == batched


async def crowd(proxy, size):
    streams = [proxy.converse("Watch/Watch") for _ in range(size)]
    for stream in streams:
        await created(stream, key=b"a", range_end=b"b")
    return streams


@pytest.fixture
def long_pause(monkeypatch):
    """No test waits it out, so whatever arrives has not waited for it."""
    monkeypatch.setattr(watcher, "CROWD", 3)
    monkeypatch.setattr(watcher, "PAUSE_SECONDS_PER_WATCH", HOUR)
    monkeypatch.setattr(watcher, "MAX_PAUSE_SECONDS", HOUR)
    monkeypatch.setattr(watcher, "MAX_BUSY_PAUSE_SECONDS", HOUR)


@pytest.mark.parametrize(("size", "value"), [(2, b""), (3, b"v" * watcher.SMALL_BYTES)], ids=["few", "large"])
def test_few_watches_and_large_events_never_wait(long_pause, size, value):
    async def scenario(proxy):
        streams = await crowd(proxy, size)
        for _ in range(3):
            revision = await put(proxy, b"a", value)
            for stream in streams:
                assert await revisions_until(stream, revision) == [revision]

    with_proxy(scenario)


def test_a_crowd_gets_the_first_change_at_once_and_the_next_ones_together(long_pause):
    async def scenario(proxy):
        first, second, third = await crowd(proxy, 3)
        lone = proxy.converse("Watch/Watch")
        await created(lone, key=b"a", range_end=b"c")
        revision = await put(proxy, b"a")
        for stream in first, second, third, lone:
            assert await revisions_until(stream, revision) == [revision]
        later = [await put(proxy, b"a") for _ in range(3)]
        assert await revisions_until(lone, later[-1]) == later
        while any(
            len(each.queue) < 2
            for each in proxy.proxy.client.lowlevel.watches.active()
            if each.range_end == b"b"
        ):
            await proxy.proxy.newest_revision()
        assert first.answers.empty()

        # Neither a request for progress nor the end of a watch waits for the pause.
        first.ask(WatchRequest(progress_request=WatchProgressRequest()))
        assert [event.kv.mod_revision for event in (await first.next()).events] == later
        assert (await first.next()).header.revision == later[-1]
        second.ask(WatchRequest(cancel_request=WatchCancelRequest(watch_id=0)))
        assert (await second.next()).canceled

    with_proxy(scenario)


async def sizes_until(stream, last):
    """Ends the pause, and returns the number of events in each message."""
    stream.ask(WatchRequest(progress_request=WatchProgressRequest()))
    answers = [await stream.next()]
    while answers[-1].header.revision < last:
        answers.append(await stream.next())
    return [len(each.events) for each in answers]


def test_a_fan_out_that_outlasts_the_pause_does_not_use_it_up(long_pause, monkeypatch):
    async def scenario(proxy):
        streams = await crowd(proxy, 5)
        # By this clock, each message takes longer than a whole pause.
        monkeypatch.setattr(watcher, "monotonic", count(0, 2 * HOUR).__next__)
        watches = [each for each in proxy.proxy.client.lowlevel.watches.active() if each.range_end == b"b"]
        for _ in range(10):
            last = await put(proxy, b"a")
            await until(lambda last=last: all(each.next_revision > last for each in watches))
            await proxy.proxy.logins.learn_up_to(last)
            await until(lambda: not any(each.answers.empty() for each in streams))
        assert [await sizes_until(stream, last) for stream in streams] == [[1, 9]] * 5

    with_proxy(scenario)


def test_a_watch_that_could_not_send_all_that_waits_does_not_pause(long_pause, monkeypatch):
    """Progress between filtered events cuts a message short, too."""
    monkeypatch.setattr(watcher, "MAX_REVISIONS", 1)

    async def scenario(proxy):
        revisions = [await put(proxy, b"a") for _ in range(3)]
        await crowd(proxy, 3)
        stream = proxy.converse("Watch/Watch")
        await created(stream, key=b"a", range_end=b"b", start_revision=revisions[0])
        assert await revisions_until(stream, revisions[-1]) == revisions

    with_proxy(scenario)


def test_a_burst_ends_the_pause_before_the_queues_overflow(long_pause):
    async def scenario(proxy):
        streams = await crowd(proxy, 3)
        for values in [b""], [b"", bytes(64 << 10)], [b""]:
            revisions = [await put(proxy, b"a", value) for value in values]
            for stream in streams:
                assert await revisions_until(stream, revisions[-1]) == revisions

    with_proxy(scenario)


def test_a_pause_ends_by_itself(monkeypatch):
    monkeypatch.setattr(watcher, "CROWD", 3)
    monkeypatch.setattr(watcher, "PAUSE_SECONDS_PER_WATCH", 0.02)

    async def scenario(proxy):
        streams = await crowd(proxy, 3)
        revisions = [await put(proxy, b"a") for _ in range(30)]
        for stream in streams:
            assert await revisions_until(stream, revisions[-1]) == revisions

    with_proxy(scenario)
