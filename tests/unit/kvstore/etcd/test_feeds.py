"""Short watches of one key are served by a shared watch, and hear exactly what a watch of their own would."""

import asyncio
from random import Random

import pytest

from kvstore.client import FutureRevision, Overloaded, PermissionDenied
from kvstore.client.results import History
from kvstore.etcd import feeds, shares
from kvstore.etcd.proto.admin import AuthEnableRequest
from kvstore.etcd.proto.messages import (
    CompactionRequest,
    RangeRequest,
    WatchCancelRequest,
    WatchProgressRequest,
    WatchRequest,
)
from kvstore.etcd.services import watch
from tests.harness.draws import draws
from tests.unit.kvstore.etcd.called_proxy import with_proxy
from tests.unit.kvstore.etcd.logins import add_users, fresh, log_in  # noqa: F401
from tests.unit.kvstore.etcd.watch_calls import created, put, revisions_until, shown

KEY = b"/locks/db/1"


async def shared_for(proxy, key=KEY):
    while (shared := proxy.proxy.shared_watches.serving(key)) is None:
        await asyncio.sleep(0.005)
    return shared


def test_a_short_watch_needs_no_stream_of_its_own():
    async def scenario(proxy):
        first = await put(proxy, KEY)
        await shared_for(proxy)
        stream = proxy.converse("Watch/Watch")
        await created(stream, key=KEY, start_revision=first)
        await put(proxy, b"/locks/db/2")
        last = await put(proxy, KEY)
        assert await revisions_until(stream, last) == [first, last]
        assert not any(KEY in topic for topic in proxy.cluster.nodes["n1"]._topics)
        stream.running.cancel()

    with_proxy(scenario)


@pytest.mark.parametrize("seed", draws(range(3)))
def test_each_watch_gets_each_revision_once_whatever_becomes_of_the_shared_watch(seed, monkeypatch):
    monkeypatch.setattr(feeds, "BARRED_SECONDS", 0.0)

    async def scenario(proxy):
        rng, keys = Random(seed), [b"/locks/db/%d" % each for each in range(3)]
        written, watches, revision = {key: [] for key in keys}, [], 1
        for _ in range(150):
            key, choice = rng.choice(keys), rng.random()
            if choice < 0.2:
                shared = await shared_for(proxy)
                stream, start = proxy.converse("Watch/Watch"), max(1, revision + rng.randint(-6, 3))
                await created(stream, key=key, start_revision=start)
                (stream.can_read.clear if rng.random() < 0.3 else stream.can_read.set)()
                watches.append((stream, key, start))
            elif choice < 0.24 and watches:
                rng.choice(watches)[0].ask(WatchRequest(progress_request=WatchProgressRequest()))
            elif choice < 0.27 and watches:
                shared.running.cancel()
            else:
                written[key].append(revision := await put(proxy, key))
        for key in keys * 3:
            written[key].append(await put(proxy, key))
        for stream, key, start in watches:
            stream.can_read.set()
            wanted = [each for each in written[key] if each >= start]
            assert await revisions_until(stream, wanted[-1]) == wanted
            stream.running.cancel()

    with_proxy(scenario)


def test_a_busy_directory_loses_its_shared_watch_and_an_old_watch_goes_on_behind_a_compaction():
    async def scenario(proxy):
        shared = await shared_for(proxy)
        stream = proxy.converse("Watch/Watch")
        await created(stream, key=KEY, start_revision=1)
        await put(proxy, b"/locks/other")
        await proxy.call("KV/Compact", CompactionRequest(revision=await put(proxy, b"/locks/other")))
        await put(proxy, b"/locks/other", b"x" * 2 * feeds.FIRST_CREDIT_BYTES)
        await shared.running
        last = await put(proxy, KEY)
        assert await revisions_until(stream, last) == [last]
        assert await shared_for(proxy) is not shared, "the key's own directory is watched instead"
        late = proxy.converse("Watch/Watch")
        await created(late, key=KEY, start_revision=1)
        assert (await late.next()).compact_revision == 3
        for each in (stream, late):
            each.running.cancel()

    with_proxy(scenario)


def test_a_shared_watch_shows_nobody_more_than_its_user_may_read():
    async def scenario(proxy):
        await add_users(proxy)
        await proxy.call("Auth/AuthEnable", AuthEnableRequest())
        await log_in(proxy, "ann", "a")
        await shared_for(proxy, b"a/x")
        await shared_for(proxy, b"b/x")
        stream, client = proxy.converse("Watch/Watch"), proxy.proxy.client
        assert "permission denied" in (await created(stream, key=b"b/x", start_revision=1)).cancel_reason
        await created(stream, key=b"a/x", start_revision=1)
        revision = (await client.put("a/x", "1")).revision
        assert shown(await stream.next()) == (0, revision, [f"put a/x@{revision}"])
        await client.users.revoke("ann", write_prefix="a")
        await client.put("a/x", "2")
        end = await stream.next()
        assert end.canceled and not end.events
        stream.running.cancel()

    with_proxy(scenario)


def hold_back_pasts(monkeypatch):
    """Returns the futures of the reads that shared watches ask for, which the test has to end."""
    held = []

    def ask(*_):
        held.append(asyncio.get_running_loop().create_future())
        return held[-1]

    monkeypatch.setattr(shares.Share, "ask", ask)
    return held


@pytest.mark.parametrize("outcome", ["lags", "cut", "future", "fails"])
def test_a_watch_is_confirmed_before_its_past_is_read_and_misses_nothing_without_it(outcome, monkeypatch):
    async def scenario(proxy):
        first = await put(proxy, KEY)
        await shared_for(proxy)
        stream = proxy.converse("Watch/Watch")
        with monkeypatch.context() as patch:
            held = hold_back_pasts(patch)
            assert not (await created(stream, key=KEY, start_revision=first)).canceled
        last = await put(proxy, KEY)
        if outcome in ("lags", "cut"):
            revision = first - 1 if outcome == "lags" else last
            held[0].set_result(History(revision, 0, 0, outcome == "cut", []))
        else:
            held[0].set_exception(FutureRevision("lags", 1) if outcome == "future" else Overloaded("busy"))
        assert await revisions_until(stream, last) == [first, last]
        stream.running.cancel()

    with_proxy(scenario)


def test_a_watch_whose_past_never_comes_can_be_cancelled(monkeypatch):
    async def scenario(proxy):
        await shared_for(proxy)
        hold_back_pasts(monkeypatch)
        stream = proxy.converse("Watch/Watch")
        await created(stream, key=KEY, start_revision=1)
        stream.ask(WatchRequest(cancel_request=WatchCancelRequest(watch_id=0)))
        assert (await stream.next()).canceled
        stream.running.cancel()

    with_proxy(scenario)


def test_a_read_of_a_directory_shows_the_right_to_its_keys_until_rights_change(monkeypatch):
    async def scenario(proxy):
        await add_users(proxy)
        await proxy.call("Auth/AuthEnable", AuthEnableRequest())
        await log_in(proxy, "ann", "a")
        checked, check_right, client = [], watch.check_right, proxy.proxy.client
        monkeypatch.setattr(
            watch, "check_right", lambda *given: checked.append(given[2].key) or check_right(*given)
        )
        stream = proxy.converse("Watch/Watch")
        await proxy.call("KV/Range", RangeRequest(key=b"a/db/", range_end=b"a/db0", limit=1))
        await proxy.call("KV/Range", RangeRequest(key=b"a/part/", range_end=b"a/part/m", limit=1))
        await proxy.call(
            "KV/Range", RangeRequest(key=b"a/old/", range_end=b"a/old0", limit=1, serializable=True)
        )
        with pytest.raises(PermissionDenied):
            await proxy.call("KV/Range", RangeRequest(key=b"b/", range_end=b"b0", limit=1))
        for key in (b"a/db/1", b"a/part/x", b"a/old/1", b"b/1"):
            assert (await created(stream, key=key, start_revision=1)).canceled == (key == b"b/1")
        assert (await created(stream, key=b"a/db/2", range_end=b"c")).canceled
        assert checked == [b"a/part/x", b"a/old/1", b"b/1", b"a/db/2"]
        await client.users.revoke("ann", write_prefix="a")
        await proxy.proxy.logins.learn("ann")
        late = proxy.converse("Watch/Watch")
        assert "permission denied" in (await created(late, key=b"a/db/1", start_revision=1)).cancel_reason
        for each in (stream, late):
            each.running.cancel()

    with_proxy(scenario)


def test_the_right_of_one_user_is_not_that_of_another():
    readers = feeds.Readers()
    readers.note(7, b"/db/", b"/db0", 3)
    assert [readers.may_read(user, b"/db/1", 3) for user in (7, 8)] == [True, False]


def test_a_progress_request_after_a_compaction_cancels_no_watch_of_a_shared_one():
    async def scenario(proxy):
        await shared_for(proxy)
        stream = proxy.converse("Watch/Watch")
        await created(stream, key=KEY, start_revision=await put(proxy, KEY))
        assert (await stream.next()).events
        for _ in range(2):
            await put(proxy, b"/elsewhere")
            await proxy.call(
                "KV/Compact", CompactionRequest(revision=(last := await put(proxy, b"/elsewhere")))
            )
            stream.ask(WatchRequest(progress_request=WatchProgressRequest()))
            assert shown(await stream.next()) == (watch.NO_WATCH, last, [])
        stream.running.cancel()

    with_proxy(scenario)


def test_a_watch_goes_on_if_its_shared_watch_ends_and_no_node_has_room_for_its_own():
    async def scenario(proxy):
        shared = await shared_for(proxy)
        stream = proxy.converse("Watch/Watch")
        await created(stream, key=KEY, start_revision=await put(proxy, KEY))
        assert (await stream.next()).events
        proxy.cluster.nodes["n1"].machine.watch_hub._max_streams = 0
        shared.running.cancel()
        for _ in range(2):
            last = await put(proxy, KEY)
            assert await revisions_until(stream, last) == [last]
        stream.running.cancel()

    with_proxy(scenario)
