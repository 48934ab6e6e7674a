"""Watches beyond the bound of a node: they go elsewhere, or end with a reason, and never fall silent."""

from kvstore import errors
from kvstore.client.engine.watching.manager import WatchPhase
from kvstore.watch.hub import WatchHub
from tests.harness.watch_host import FakeHost
from tests.unit.kvstore.watch.watch_desk import WatchDesk, replace_watch_hub


def test_a_watch_that_a_node_refuses_goes_to_another_at_once() -> None:
    desk = WatchDesk(max_streams=1)
    watches = [desk.watch(f"/{number}/") for number in range(3)]
    desk.run(0.3)
    assert sorted(desk.place_of(watch) for watch in watches) == ["a", "b", "c"]
    assert desk.core.counters["watch_silences"] == 0
    revision = desk.store("/1/key")
    assert [desk.revisions(watch) for watch in watches] == [[], [revision], []]


def test_a_watch_that_no_node_takes_ends_with_a_reason_and_never_goes_silent() -> None:
    """It was sent from node to node forever, and its caller took that for peace."""
    desk = WatchDesk(max_streams=2)
    watches = [desk.established(f"/{number}/") for number in range(6)]
    seventh = desk.watch("/7/")
    desk.run(1.0)
    assert seventh.phase is WatchPhase.ENDED and isinstance(seventh.error, errors.Overloaded)
    lost = [watch for watch in watches if desk.place_of(watch) == "a"]
    desk.mute = {"a"}
    desk.run(5.0)
    assert len(lost) == 2
    revisions = [desk.store(f"/{number}/key") for number in range(6)]  # those that were accepted go on
    desk.run(1.0)
    assert [desk.revisions(watch) for watch in watches] == [[revision] for revision in revisions]


def test_a_revision_is_gone_only_if_no_node_may_have_it() -> None:
    desk = WatchDesk()
    for number in range(10):
        desk.store(f"/{number}")
    desk.compact(8, "ab")
    replace_watch_hub(desk.machines["c"], WatchHub(99, FakeHost(), max_streams=0))
    watch = desk.watch("/", 3)
    desk.run(1.0)
    assert isinstance(watch.error, errors.Overloaded)
