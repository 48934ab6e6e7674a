"""The service Watch: what a stream hears, in the order and with the revisions that etcd's clients rely on."""

import asyncio
from collections.abc import AsyncGenerator
from typing import Any

import pytest

from kvstore.etcd.method import Caller
from kvstore.etcd.proto.messages import (
    CompactionRequest,
    DeleteRangeRequest,
    FilterType,
    KeyValue,
    PutRequest,
    RequestOp,
    TxnRequest,
    WatchCancelRequest,
    WatchCreateRequest,
    WatchProgressRequest,
    WatchRequest,
)
from kvstore.etcd.services import watcher
from kvstore.etcd.services.table import BY_PATH
from kvstore.watch.limits import WATCH_LIMITS
from kvstore.watch.streams_by_key import Subscriptions
from tests.unit.kvstore.etcd.called_proxy import CalledProxy, with_proxy
from tests.unit.kvstore.etcd.watch_calls import create, created, put, shown

ALL = b"\0"


def test_a_watch_without_a_revision_begins_after_what_its_client_has_seen() -> None:
    async def scenario(proxy: CalledProxy) -> None:
        await put(proxy, b"a")
        stream = proxy.converse("Watch/Watch")
        answer = await created(stream, key=b"a")
        assert shown(answer) == (0, 2, [])
        await put(proxy, b"b")
        await put(proxy, b"a")
        await proxy.call("KV/DeleteRange", DeleteRangeRequest(key=b"a"))
        assert shown(await stream.next()) == (0, 4, ["put a@4"])
        assert shown(await stream.next()) == (0, 5, ["delete a@5"])
        stream.running.cancel()

    with_proxy(scenario)


@pytest.mark.parametrize("waits_for_leader", [True, False])
def test_a_watch_at_a_node_that_lags_does_not_tell_what_its_client_has_seen(
    waits_for_leader: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A watch that has given up on the leader begins at its node's revision. The proxy corrects that."""
    if not waits_for_leader:
        monkeypatch.setattr("kvstore.client.engine.watching.history_requests.LEADER_WAIT_SECONDS", 0.0)

    async def scenario(proxy: CalledProxy) -> None:
        proxy.cluster.lead("n2")
        await put(proxy, b"a")
        node = proxy.cluster.nodes["n1"]  # the first one, which serves the watches
        node.lags = True
        seen = await put(proxy, b"a")
        stream = proxy.converse("Watch/Watch")
        answer = await created(stream, key=b"a")
        assert shown(answer) == (0, seen, [])
        node.lags = False
        later = await put(proxy, b"a")
        assert shown(await stream.next()) == (0, later, [f"put a@{later}"])
        stream.running.cancel()

    with_proxy(scenario, nodes=3)


def test_a_watch_of_the_past_tells_all_since_with_what_was_there_before() -> None:
    async def scenario(proxy: CalledProxy) -> None:
        for value in (b"1", b"2"):
            await put(proxy, b"a", value)
        await proxy.call("KV/DeleteRange", DeleteRangeRequest(key=b"a"))
        stream = proxy.converse("Watch/Watch")
        await created(stream, key=b"a", start_revision=3, prev_kv=True)
        missed = await stream.next()
        assert shown(missed) == (0, 4, ["put a@3", "delete a@4"])
        second, third = missed.events
        assert second.kv == KeyValue(key=b"a", value=b"2", create_revision=2, mod_revision=3, version=2)
        assert third.kv == KeyValue(key=b"a", mod_revision=4)
        assert third.prev_kv == second.kv
        stream.running.cancel()

    with_proxy(scenario)


def test_ids_are_counted_chosen_and_never_given_twice() -> None:
    async def scenario(proxy: CalledProxy) -> None:
        stream = proxy.converse("Watch/Watch")
        for wanted in (0, 1, 0, 7, 0):
            create(stream, key=b"a", watch_id=wanted)
        assert [(await stream.next()).watch_id for _ in range(5)] == [0, 1, 2, 7, 3]
        create(stream, key=b"a", watch_id=7)
        refused = await stream.next()
        assert (refused.watch_id, refused.created, refused.canceled) == (-1, True, True)
        assert refused.cancel_reason == "mvcc: duplicate watch ID provided on the WatchStream"
        stream.running.cancel()

    with_proxy(scenario)


def test_a_cancelled_watch_says_so_once_and_tells_nothing_more() -> None:
    async def scenario(proxy: CalledProxy) -> None:
        stream = proxy.converse("Watch/Watch")
        await created(stream, key=b"a")
        await created(stream, key=b"a")
        for number in (0, 0, 99):
            stream.ask(WatchRequest(cancel_request=WatchCancelRequest(watch_id=number)))
        answer = await stream.next()
        assert (answer.watch_id, answer.canceled, answer.compact_revision) == (0, True, 0)
        await put(proxy, b"a")
        assert (await stream.next()).watch_id == 1
        assert stream.answers.empty()
        stream.running.cancel()

    with_proxy(scenario)


def test_a_watch_of_a_compacted_revision_is_created_and_cancelled_with_the_oldest_one() -> None:
    async def scenario(proxy: CalledProxy) -> None:
        for _ in range(3):
            await put(proxy, b"a")
        await proxy.call("KV/Compact", CompactionRequest(revision=3))
        stream = proxy.converse("Watch/Watch")
        assert (await created(stream, key=b"a", start_revision=2)).canceled is False
        answer = await stream.next()
        assert (answer.watch_id, answer.canceled, answer.compact_revision) == (0, True, 3)
        stream.running.cancel()

    with_proxy(scenario)


@pytest.mark.parametrize(
    ("fields", "reason"),
    [
        ({"key": b"b", "range_end": b"a"}, "mvcc: watcher range is empty"),
        ({"key": b"b", "start_revision": -5}, "etcdserver: mvcc: required revision has been compacted"),
        ({"key": b"b" * 5000}, "etcdserver: request is too large"),
    ],
    ids=str,
)
def test_a_watch_that_cannot_be_is_refused(fields: dict[str, Any], reason: str) -> None:
    async def scenario(proxy: CalledProxy) -> None:
        stream = proxy.converse("Watch/Watch")
        answer = await created(stream, **fields)
        assert (answer.watch_id, answer.canceled, answer.cancel_reason) == (-1, True, reason)
        await created(stream, key=b"a")
        stream.running.cancel()

    with_proxy(scenario)


def test_filters_leave_out_puts_or_deletes() -> None:
    async def scenario(proxy: CalledProxy) -> None:
        stream = proxy.converse("Watch/Watch")
        await created(stream, key=b"", range_end=ALL, filters=[FilterType.NOPUT])
        await created(stream, key=ALL, range_end=ALL, filters=[FilterType.NODELETE])
        await put(proxy, b"a")
        await proxy.call("KV/DeleteRange", DeleteRangeRequest(key=b"a"))
        heard = sorted([shown(await stream.next()), shown(await stream.next())])
        assert heard == [(0, 3, ["delete a@3"]), (1, 2, ["put a@2"])]
        stream.running.cancel()

    with_proxy(scenario)


def test_progress_is_answered_after_all_events_of_all_watches_of_the_stream(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async def scenario(proxy: CalledProxy) -> None:
        stream = proxy.converse("Watch/Watch")
        for key in (b"a", b"b", b"quiet"):
            await created(stream, key=key)
        stream.can_read.clear()
        for _ in range(20):
            await put(proxy, b"a")
            last = await put(proxy, b"b")
        newest_revision, is_known = proxy.proxy.newest_revision, asyncio.Event()

        async def known_revision() -> int:
            revision = await newest_revision()
            is_known.set()
            return revision

        monkeypatch.setattr(proxy.proxy, "newest_revision", known_revision)
        stream.ask(WatchRequest(progress_request=WatchProgressRequest()))
        await is_known.wait()
        stream.can_read.set()
        revisions = []
        while (answer := await stream.next()).events:
            assert answer.header.revision == answer.events[-1].kv.mod_revision
            revisions.append([event.kv.mod_revision for event in answer.events])
        assert sorted(revision for some in revisions for revision in some) == list(range(2, last + 1))
        assert len(revisions) < 10, "what waits goes into one response"
        assert shown(answer) == (-1, last, [])
        stream.running.cancel()

    with_proxy(scenario)


def test_progress_is_that_of_the_cluster_though_another_proxy_made_it() -> None:
    """The API server of Kubernetes writes through all proxies, and waits until its watches are as far."""

    async def scenario(proxy: CalledProxy) -> None:
        stream = proxy.converse("Watch/Watch")
        await created(stream, key=b"quiet")
        revision = (await proxy.proxy.client.put("elsewhere", "1")).revision
        stream.ask(WatchRequest(progress_request=WatchProgressRequest()))
        assert shown(await stream.next()) == (-1, revision, [])
        stream.running.cancel()

    with_proxy(scenario)


def test_progress_of_a_stream_without_watches_is_answered_at_once() -> None:
    async def scenario(proxy: CalledProxy) -> None:
        revision = await put(proxy, b"a")
        stream = proxy.converse("Watch/Watch")
        stream.ask(WatchRequest(progress_request=WatchProgressRequest()))
        assert shown(await stream.next()) == (-1, revision, [])
        stream.running.cancel()

    with_proxy(scenario)


def test_a_quiet_watch_is_notified_of_progress_now_and_then(monkeypatch: pytest.MonkeyPatch) -> None:
    async def scenario(proxy: CalledProxy) -> None:
        stream = proxy.converse("Watch/Watch")
        await created(stream, key=b"quiet", progress_notify=True)
        last = await put(proxy, b"a")
        while shown(answer := await stream.next()) != (0, last, []):
            assert not answer.events
        stream.running.cancel()

    monkeypatch.setattr(watcher, "PROGRESS_SECONDS", 0.7)  # not yet due when the first heartbeat comes
    with_proxy(scenario)


def test_a_watch_is_not_notified_whenever_its_node_tells_of_progress() -> None:
    async def scenario(proxy: CalledProxy) -> None:
        stream = proxy.converse("Watch/Watch")
        await created(stream, key=b"quiet", progress_notify=True)
        for _ in range(3):
            last = await put(proxy, b"a")
            stream.ask(WatchRequest(progress_request=WatchProgressRequest()))
            assert shown(await stream.next()) == (-1, last, [])
        stream.running.cancel()

    with_proxy(scenario)


def test_large_answers_come_in_fragments_if_the_client_wants_them() -> None:
    async def scenario(proxy: CalledProxy) -> None:
        stream = proxy.converse("Watch/Watch")
        await created(stream, key=b"a", range_end=b"b", fragment=True, prev_kv=True)
        await created(stream, key=b"a", range_end=b"b", prev_kv=True)
        names = [b"a%d" % number for number in range(4)]
        for name in names:
            await put(proxy, name, b"x" * 700_000)
            assert {(await stream.next()).fragment for _ in range(2)} == {False}
        puts = [RequestOp(request_put=PutRequest(key=name)) for name in names]
        await proxy.call("KV/Txn", TxnRequest(success=puts))
        answers = [await stream.next() for _ in range(3)]
        pieces = [answer for answer in answers if answer.watch_id == 0]
        assert [(answer.fragment, len(answer.events)) for answer in pieces] == [(True, 2), (False, 2)]
        assert [each.kv.key for answer in pieces for each in answer.events] == names
        [whole] = [answer for answer in answers if answer.watch_id == 1]
        assert len(whole.events) == 4
        stream.running.cancel()

    with_proxy(scenario)


def test_equal_watches_of_many_streams_share_one_subscription() -> None:
    async def scenario(proxy: CalledProxy) -> None:
        streams = [proxy.converse("Watch/Watch") for _ in range(20)]
        for stream in streams:
            await created(stream, key=b"a", range_end=b"b")
        status = await proxy.proxy.client.status()
        assert len(proxy.cluster.nodes[status.node]._topics) == 3  # theirs, the cluster's, the name
        await put(proxy, b"a")
        for stream in streams:
            assert shown(await stream.next()) == (0, 2, ["put a@2"])
            stream.running.cancel()

    with_proxy(scenario)


def test_a_stream_that_is_not_read_keeps_little_and_misses_nothing() -> None:
    async def scenario(proxy: CalledProxy) -> None:
        stream = proxy.converse("Watch/Watch")
        await created(stream, key=b"a")
        stream.can_read.clear()
        for _ in range(40):
            await put(proxy, b"a", b"x" * 1_000_000)
        client = proxy.proxy.client
        while not client.counters["watch_overflows"]:
            await put(proxy, b"b")
        stream.can_read.set()
        for revision in range(2, 42):
            assert shown(await stream.next()) == (0, revision, [f"put a@{revision}"])
        stream.running.cancel()

    with_proxy(scenario)


def test_ranges_for_which_a_node_has_no_room_are_watched_all_the_same(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    for limit in ("watch_ranges", "watch_ranges_with_previous"):
        monkeypatch.setitem(WATCH_LIMITS, limit, 1)

    async def scenario(proxy: CalledProxy) -> None:
        stream = proxy.converse("Watch/Watch")
        for key, end in ((b"a1", b"a9"), (b"a3", b"a5"), (b"a4", ALL)):
            await created(stream, key=key, range_end=end)
        for key in (b"a", b"a2", b"a4", b"a5", b"b"):
            await put(proxy, key)
        heard = sorted([shown(await stream.next()) for _ in range(7)])
        assert heard == [
            (0, 3, ["put a2@3"]),
            (0, 4, ["put a4@4"]),
            (0, 5, ["put a5@5"]),
            (1, 4, ["put a4@4"]),
            (2, 4, ["put a4@4"]),
            (2, 5, ["put a5@5"]),
            (2, 6, ["put b@6"]),
        ]
        stream.running.cancel()

    with_proxy(scenario)


def test_a_watch_waits_for_a_node_and_ends_no_other_of_its_stream(monkeypatch: pytest.MonkeyPatch) -> None:
    async def scenario(proxy: CalledProxy) -> None:
        monkeypatch.setattr(proxy.proxy.client, "_timeout_seconds", 0.05)
        stream = proxy.converse("Watch/Watch")
        await created(stream, key=b"a", start_revision=2)
        proxy.cluster.mute("n1")
        create(stream, key=b"b", start_revision=2)
        await asyncio.wait([stream.running], timeout=0.5)
        proxy.cluster.unmute("n1")
        assert (await stream.next()).created
        await proxy.proxy.client.put("a", "", timeout_seconds=10)
        assert shown(await stream.next()) == (0, 2, ["put a@2"])
        stream.running.cancel()

    with_proxy(scenario)


def test_a_client_that_goes_before_its_watch_was_created_leaves_nothing_behind() -> None:
    async def scenario(proxy: CalledProxy) -> None:
        watches = proxy.proxy.client._engine.watches._watches
        stream = proxy.converse("Watch/Watch")
        stream.can_read.clear()
        create(stream, key=b"a")
        while not stream.has_answered:
            await asyncio.sleep(0.002)
        assert any(watch.key == b"a" for watch in watches)
        stream.running.cancel()
        await asyncio.wait([stream.running])
        assert not any(watch.key == b"a" for watch in watches)

    with_proxy(scenario)


def test_a_watch_goes_on_after_the_client_has_ended_its_side() -> None:
    async def scenario(proxy: CalledProxy) -> None:
        stream = proxy.converse("Watch/Watch")
        await created(stream, key=b"a")
        stream.ask(None)
        await put(proxy, b"a")
        assert shown(await stream.next()) == (0, 2, ["put a@2"])
        stream.running.cancel()

    with_proxy(scenario)


def test_a_stream_that_fails_leaves_no_requests_to_the_garbage_collector() -> None:
    async def scenario(proxy: CalledProxy) -> None:
        async def read() -> AsyncGenerator[WatchRequest]:
            yield WatchRequest(create_request=WatchCreateRequest(key=b"a"))

        async def send(answer: object) -> None:
            raise ConnectionResetError

        requests, caller = read(), Caller(None, {}, "")
        with pytest.raises(ExceptionGroup):
            await proxy.proxy.converse(BY_PATH["/etcdserverpb.Watch/Watch"], requests, send, caller)
        assert requests.ag_frame is None  # it is closed

    with_proxy(scenario)


def test_a_range_that_is_watched_by_its_prefix_is_told_the_compacted_revision() -> None:
    async def scenario(proxy: CalledProxy) -> None:
        proxy.cluster.nodes["n1"].machine.watch_hub._plain = Subscriptions(0)
        await put(proxy, b"a2")
        await proxy.proxy.client.compact(revision := await put(proxy, b"a2"))
        stream = proxy.converse("Watch/Watch")
        assert not (await created(stream, key=b"a1", range_end=b"a9", start_revision=1)).canceled
        assert (await stream.next()).compact_revision == revision
        stream.running.cancel()

    with_proxy(scenario)
