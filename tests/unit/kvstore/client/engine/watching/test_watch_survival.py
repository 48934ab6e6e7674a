"""A watch that was accepted outlives the loss of a node, and a compaction that took nothing from it."""

import asyncio

import pytest

from kvstore import errors
from kvstore.client import AsyncClient, Client
from kvstore.client.engine.watching.history_requests import POLLING_SECONDS
from kvstore.client.engine.watching.manager import MAX_BATCHES, Watch, WatchPhase
from kvstore.protocol import MAX_PUBLISHED_BYTES
from tests.unit.kvstore.client.fake_server import FakeCluster
from tests.unit.kvstore.watch.watch_desk import WatchDesk


def without_room() -> tuple[WatchDesk, Watch]:
    """Each of two nodes had room for one watch. Returns the watch whose node has none any more."""
    desk = WatchDesk("ab", max_streams=1)
    desk.established("other")
    watch = desk.watch("/")
    desk.run(1.0)
    assert desk.place_of(watch) == "b"
    desk.max_streams = 0
    desk.restart("b")
    return desk, watch


def test_a_watch_for_which_no_node_has_room_any_more_misses_nothing() -> None:
    desk, watch = without_room()
    for _ in range(3):  # also while it asks for a stream again
        written = []
        for _ in range(int(POLLING_SECONDS)):
            written.append(desk.store("/key"))
            desk.run(0.5)
        desk.run(1.0)
        assert desk.revisions(watch) == written
    assert watch.phase is WatchPhase.POLLING


def test_it_gets_a_stream_again_when_there_is_room() -> None:
    desk, watch = without_room()
    desk.run(1.0)
    assert watch.phase is WatchPhase.POLLING
    desk.max_streams = 1
    desk.restart("b")
    first = desk.store("/1")
    desk.run(POLLING_SECONDS + 1.0)
    assert watch.phase is WatchPhase.STREAMING
    second = desk.store("/2")
    assert desk.revisions(watch) == [first, second]


def test_meanwhile_it_waits_through_an_outage_tells_progress_and_bounds_its_queue() -> None:
    desk, watch = without_room()
    desk.leaderless = set("ab")
    desk.run(5.0)
    desk.leaderless.clear()
    revision = desk.store("elsewhere")
    desk.watches.request_progress(watch, desk.now)
    desk.run(3.0)
    assert [(batch.revision, batch.events) for batch in desk.taken(watch)] == [(revision, [])]
    written = [desk.store("/key") for _ in range(MAX_BATCHES + 1)]
    desk.run(1.0)
    assert watch.phase is WatchPhase.FULL
    written.append(desk.store("/key"))
    seen = desk.revisions(watch)
    desk.run(2.0)
    assert seen + desk.revisions(watch) == written


def test_a_new_watch_is_still_refused() -> None:
    desk, _ = without_room()
    new = desk.watch("/new")
    desk.run(1.5)
    assert isinstance(new.error, errors.Overloaded)


def test_both_clients_go_on_over_sockets() -> None:
    async def scenario(cluster: FakeCluster, blocking: Client) -> None:
        async with asyncio.timeout(30), AsyncClient(cluster.endpoints) as client, client.watch("/a") as one:
            with blocking.watch("/a") as other:
                cluster.nodes["n2"].machine.watch_hub._max_streams = 0
                cluster.kill("n1")
                cluster.lead("n2")
                for _ in range(2):
                    revision = (await client.put("/a", "")).revision
                    assert (await anext(one)).revision == other.next(30).revision == revision
                assert one._watch.phase is other._watch.phase is WatchPhase.POLLING

    with FakeCluster(2) as cluster, Client(cluster.endpoints) as blocking:
        asyncio.run(scenario(cluster, blocking))


def compacted_behind_its_back() -> tuple[WatchDesk, Watch, int]:
    desk = WatchDesk()
    watch = desk.established()
    desk.store("elsewhere")
    desk.compact(revision := desk.store("elsewhere"))
    return desk, watch, revision


def test_a_large_event_right_after_a_compaction_comes() -> None:
    desk, watch, _ = compacted_behind_its_back()
    large = desk.store("/large", b"x" * 2 * MAX_PUBLISHED_BYTES)
    desk.run(0.1)
    assert (desk.revisions(watch), watch.error) == ([large], None)


def test_progress_right_after_a_compaction_comes() -> None:
    desk, watch, revision = compacted_behind_its_back()
    desk.watches.request_progress(watch, desk.now)
    desk.run(1.0)
    assert [(batch.revision, batch.events) for batch in desk.taken(watch)] == [(revision, [])]
    assert watch.phase is WatchPhase.STREAMING


@pytest.mark.parametrize("size_bytes", [1, 2 * MAX_PUBLISHED_BYTES])
def test_a_compaction_that_took_an_event_still_ends_it(size_bytes: int) -> None:
    desk = WatchDesk()
    watch = desk.established()
    desk.mute = set("abc")
    desk.store("/lost")
    desk.mute.clear()
    desk.store("elsewhere")
    desk.compact(desk.store("elsewhere"))
    desk.watches.request_progress(watch, desk.now)
    desk.store("/later", b"x" * size_bytes)
    desk.run(2.0)
    assert isinstance(watch.error, errors.Compacted) and not desk.taken(watch)


def test_events_that_a_watch_does_not_want_count_as_progress() -> None:
    desk = WatchDesk()
    watch = desk.established(progress=True, puts=False)
    desk.taken(watch)
    revision = desk.store("/put")
    desk.run(1.0)
    assert [(batch.revision, batch.events) for batch in desk.taken(watch)] == [(revision, [])]
