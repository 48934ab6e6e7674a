"""A client with very many watches, or one that was paused, stays at its node and catches up there."""

import pytest

from kvstore import protocol
from kvstore.client.engine.watching import history_requests, stream_health
from kvstore.client.engine.watching.watch import Watch, WatchPhase
from kvstore.protocol import WATCH_SILENCE_SECONDS
from tests.unit.kvstore.watch.watch_desk import WatchDesk


def many(desk: WatchDesk, count: int) -> list[Watch]:
    begun = [desk.watch(f"/{number}/") for number in range(count)]
    desk.run(0.5)
    assert {watch.phase for watch in begun} == {WatchPhase.STREAMING}
    return begun


def test_only_some_watches_ask_for_the_history_at_a_time(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(history_requests, "MAX_ASKED", 4)
    desk = WatchDesk()
    begun = many(desk, 10)
    desk.mute = set("abc")
    revisions = [desk.store(f"/{number}/key") for number in range(10)]
    desk.mute, desk.holds_answers = set(), True
    desk.run(1.1)  # the heartbeats show the gaps
    asked = desk.take(protocol.STALE_READ)
    assert len(asked) == 4
    desk.holds_answers = False
    for sent in asked:
        desk.answer(sent)
    desk.run(0.3)
    assert [desk.revisions(watch) for watch in begun] == [[revision] for revision in revisions]
    assert desk.core.counters["watch_moves"] == 0


def test_a_pause_of_the_client_is_no_silence_of_its_node() -> None:
    desk = WatchDesk()
    many(desk, 2)
    desk.now += 5.0
    desk.run(1.0)
    assert desk.core.counters["watch_moves"] == 0


def test_a_client_that_always_looks_late_leaves_a_silent_node() -> None:
    desk = WatchDesk()
    desk.mute = {desk.place_of(desk.established())}
    for _ in range(2):
        desk.now += 5.0
        desk.turn()
    assert desk.core.counters["watch_silences"] == 1


@pytest.mark.parametrize("others_are_heard", [True, False])
def test_a_stream_may_wait_behind_others_that_are_heard(
    monkeypatch: pytest.MonkeyPatch, others_are_heard: bool
) -> None:
    monkeypatch.setattr(stream_health, "QUEUEING_SECONDS", 0.3)
    desk = WatchDesk()
    first, *_ = many(desk, 10)
    place = desk.place_of(first)
    if others_are_heard:
        desk.lost = lambda frame: frame[0] == first.topic
    else:
        desk.mute = {place}
    desk.run(WATCH_SILENCE_SECONDS + 1)
    assert (desk.place_of(first) == place) is others_are_heard
    desk.run(3)
    assert desk.place_of(first) != place
