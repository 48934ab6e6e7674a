"""Watches that call a function with each batch: one call after the other, and none lost."""

import asyncio
import sys
import threading

import pytest

from kvstore import protocol
from kvstore.client import AsyncClient, Client, Compacted
from tests.harness.waiting import WAIT_SECONDS, wait_for
from tests.unit.kvstore.client.forked_child import told_by_child

PUTS = [protocol.put_body(0, 0, 0, b"/a", value) for value in (b"1", b"2")]


def callers():
    return [thread for thread in threading.enumerate() if thread.name == "assent-client-watch"]


def test_each_batch_comes_once_in_order_and_in_one_thread(cluster, client):
    """Also if a leader is killed meanwhile. The program need not keep the watch."""
    seen, threads = [], set()

    def take(batch):
        threads.add(threading.current_thread())
        seen.append(batch.revision)
        if len(seen) % 7 == 0:
            client.put("/from-the-callback", "")  # the function may call the client

    client.watch("/a/", prefix=True, on_batch=take)
    revisions = [client.put(f"/a/{number}", "").revision for number in range(20)]
    cluster.kill("n1")
    cluster.lead("n2")
    revisions += [client.put(f"/a/{number}", "").revision for number in range(20)]
    wait_for(lambda: len(seen) == len(revisions))
    assert seen == revisions
    assert threads == set(callers())


@pytest.mark.parametrize("error", [ValueError, SystemExit])
def test_an_exception_is_logged_and_the_watch_goes_on(client, caplog, error):
    seen = []

    def take(batch):
        seen.append(batch)
        raise error("no")

    client.watch_tree("/a", on_batch=take)
    client.put("/a", "1")
    client.put("/a", "2")
    wait_for(lambda: len(seen) == 2)
    wait_for(lambda: caplog.text.count("event=callback_failed callback=watch") == 2)


def test_a_watch_that_ends_by_itself_says_why(cluster, client, caplog):
    seen, ends = [], []
    client.watch("/a", on_batch=seen.append, on_end=ends.append)
    client.watch("/a", on_batch=seen.append)
    wait_for(lambda: len(callers()) == 2)
    cluster.compact_unseen(*PUTS)
    wait_for(lambda: len(ends) == 1)
    wait_for(lambda: not callers())
    assert isinstance(ends[0], Compacted) and seen == []
    assert caplog.text.count("event=watch_ended error=Compacted") == 2


def test_cancel_and_close_end_it_in_silence(cluster, caplog):
    seen, ends = [], []
    with Client(cluster.endpoints) as client:

        def take(batch):
            seen.append(batch)
            first.cancel()

        first = client.watch("/a", on_batch=take, on_end=ends.append)
        second = client.watch("/a", on_batch=seen.append, on_end=ends.append)
        client.put("/a", "1")
        wait_for(lambda: len(seen) == 2 and len(callers()) == 1)
        with pytest.raises(RuntimeError, match="nobody else can read it"):
            second.next(timeout_seconds=0)
        assert second.revision == 2
    wait_for(lambda: not callers())
    assert ends == [] and caplog.text == ""


@pytest.mark.posix
def test_a_forked_child_calls_nothing_and_leaves_the_watch_to_its_parent(client):
    seen = []
    watch = client.watch("/a", on_batch=seen.append)
    assert told_by_child(lambda: [client.put("/a", "1").revision, watch.cancel(), seen]) == "[2, None, []]"
    client.put("/a", "2")
    wait_for(lambda: [batch.revision for batch in seen] == [2, 3])


def test_a_watch_of_the_cluster_calls_back_too(cluster, client):
    events = []
    client.watch_cluster(on_event=events.append)
    assert len(callers()) == 1
    with pytest.raises(TypeError, match="on_event: expected a function"):
        client.watch_cluster(on_event=5)
    with pytest.raises(TypeError, match="on_batch: expected a function"):
        client.watch("/a", on_batch=5)


# ---------------------------------------------------------------- asyncio


def test_asyncio_calls_functions_and_awaits_coroutine_functions(cluster, caplog):
    async def run():
        seen, inside = [], 0

        async def take(batch):
            nonlocal inside
            inside += 1
            await asyncio.sleep(0.001)
            assert inside == 1, "one call after the other"
            seen.append(batch.revision)
            inside -= 1
            if len(seen) == 3:
                sys.exit("no")

        async with AsyncClient(cluster.endpoints) as client:
            plain = []
            client.watch("/a", on_batch=take)
            watch = await client.watch("/a", on_batch=lambda batch: plain.append(batch.revision))
            for _ in range(10):
                await client.put("/a", "1")
            while len(seen) + len(plain) < 20:
                await asyncio.sleep(0.001)
            assert seen == plain == list(range(2, 12))
            with pytest.raises(RuntimeError, match="nobody else can read it"):
                await anext(watch)
            watch.cancel()
        assert caplog.text.count("event=callback_failed callback=watch") == 1

    asyncio.run(asyncio.wait_for(run(), WAIT_SECONDS))


def test_asyncio_says_why_a_watch_ended_by_itself(cluster, caplog):
    async def run():
        ended = asyncio.Event()

        async def end(error):
            assert isinstance(error, Compacted)
            ended.set()

        async with AsyncClient(cluster.endpoints) as client:
            await client.watch("/a", on_batch=print, on_end=end)
            cluster.compact_unseen(*PUTS)
            await ended.wait()

    asyncio.run(asyncio.wait_for(run(), WAIT_SECONDS))
    assert caplog.text.count("event=watch_ended error=Compacted") == 1


def test_callbacks_go_on_in_the_next_event_loop(cluster):
    """asyncio.run() cancels the first call, and leaves the second one where it is. Others are behind it."""
    client = AsyncClient(cluster.endpoints)
    seen = []

    async def take(batch):
        seen.append(batch.revision)
        if batch.revision <= 3:
            await asyncio.Event().wait()  # which nobody sets

    async def first():
        client.watch("/a", on_batch=take)
        for value in "123":
            await client.put("/a", value)
        while not seen:
            await asyncio.sleep(0.001)

    async def second():
        await client.put("/a", "4")
        while len(seen) < 4:
            await asyncio.sleep(0.001)
        await client.close()

    asyncio.run(asyncio.wait_for(first(), WAIT_SECONDS))
    asyncio.run(asyncio.wait_for(second(), WAIT_SECONDS))
    assert seen == [2, 3, 4, 5]


def test_asyncio_needs_a_running_loop(cluster):
    with pytest.raises(RuntimeError, match="works in coroutines only"):
        AsyncClient(cluster.endpoints).watch("/a", on_batch=print)
