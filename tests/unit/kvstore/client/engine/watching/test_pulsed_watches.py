"""A client with many streams asks for pulses, and takes each position for a heartbeat and for no more."""

import pytest

from kvstore.client.engine.watching import subscribers
from kvstore.client.engine.watching.manager import Watch, WatchPhase
from kvstore.client.engine.watching.subscribers import MIN_PULSED_STREAMS
from kvstore.errors import ClientClosed
from kvstore.protocol import WATCH_HEARTBEAT_SECONDS, WATCH_SILENCE_SECONDS
from kvstore.protocol.watch import is_pulse_topic
from kvstore.watch.hub import Audience
from tests.unit.kvstore.watch.watch_desk import WatchDesk

ROUND_SECONDS = WATCH_HEARTBEAT_SECONDS + 0.1


class PulsingDesk(WatchDesk):
    """Its nodes send pulses instead of heartbeats to a subscriber that asks for them."""

    def __init__(self) -> None:
        super().__init__()
        self.former: list[bytes] = []  # pulses name these topics, too

    def audience(self, name: str) -> Audience:
        known = [sorted(self.known.get(number, ())) for number in self.subscribers(name)]
        pulsed = [(each, topics + self.former) for topics in known for each in topics if is_pulse_topic(each)]
        return Audience(pulsed=pulsed)

    def many(self, count: int = MIN_PULSED_STREAMS, **options: bool) -> list[Watch]:
        watches = [self.watch(f"/{number}/", **options) for number in range(count)]
        self.run(ROUND_SECONDS)
        assert {watch.phase for watch in watches} == {WatchPhase.STREAMING}
        return watches

    def asks_for_pulses(self) -> bool:
        return any(is_pulse_topic(topic) for topics in self.wire.topics.values() for topic in topics)


@pytest.mark.parametrize(("count", "asks"), [(MIN_PULSED_STREAMS, True), (MIN_PULSED_STREAMS - 1, False)])
def test_only_a_client_with_many_streams_asks(count: int, asks: bool) -> None:
    desk = PulsingDesk()
    desk.many(count)
    assert desk.asks_for_pulses() is asks


def test_pulses_keep_idle_watches_at_their_node_and_move_them_on() -> None:
    desk = PulsingDesk()
    watches = desk.many(progress=True)
    desk.lost = lambda frame: not is_pulse_topic(frame[0])
    revision = desk.store("/elsewhere")
    desk.run(2 * WATCH_SILENCE_SECONDS)
    assert {desk.revisions(watch)[-1] for watch in watches} == {revision}
    assert not desk.watches.counters["watch_silences"]


def test_the_next_pulse_shows_a_lost_last_event() -> None:
    desk = PulsingDesk()
    watch, *_ = desk.many()
    desk.lost = lambda frame: not is_pulse_topic(frame[0])
    revision = desk.store("/0/key")
    desk.run(ROUND_SECONDS)
    assert desk.revisions(watch) == [revision]


def test_a_pulse_says_nothing_about_a_stream_that_it_leaves_out() -> None:
    desk = PulsingDesk()
    watch, other, *_ = desk.many()
    first, before = desk.place_of(watch), watch.revision
    desk.known[watch.subscriber.connection].remove(watch.topic)
    desk.takes = lambda name, topic: (name, topic) != (first, watch.topic)
    revision = desk.store("/0/key")
    desk.run(ROUND_SECONDS)
    assert (watch.revision, other.revision) == (before, revision)
    desk.run(WATCH_SILENCE_SECONDS + 1)
    assert desk.revisions(watch) == [revision]
    assert desk.place_of(watch) != desk.place_of(other) == first


def test_watches_leave_a_node_whose_pulses_end() -> None:
    desk = PulsingDesk()
    watches = desk.many()
    first = desk.place_of(watches[0])
    desk.mute.add(first)
    desk.run(WATCH_SILENCE_SECONDS + ROUND_SECONDS)
    assert first not in set(map(desk.place_of, watches)) and desk.asks_for_pulses()


@pytest.mark.parametrize("parts", [[], [b"\x92\x01\x63"], [b"\x92\x01\x63", b"\x91\x01"], [b"", b"", b""]])
def test_a_malformed_pulse_is_counted_and_changes_nothing(parts: list[bytes]) -> None:
    desk = PulsingDesk()
    watch, *_ = desk.many()
    subscriber, before = watch.subscriber, watch.subscriber.revision
    desk.watches.on_message(subscriber.connection, [subscriber.pulse_topic, *parts], desk.now)
    assert desk.watches.counters["malformed_stream_messages"] == 1 and subscriber.revision == before


@pytest.mark.parametrize(("former", "keeps_pulses"), [(MIN_PULSED_STREAMS, True), (400, False)])
def test_a_client_returns_to_heartbeats_only_if_pulses_mostly_name_former_streams(
    former: int, keeps_pulses: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(subscribers, "MAX_SURPLUS", 500)
    desk = PulsingDesk()
    watch, *_ = desk.many()
    desk.former = [Watch(b"/former/%d" % number, b"", 0, progress=False).topic for number in range(former)]
    desk.machines[desk.place_of(watch)].watch_hub.subscribed([b"\x01" + topic for topic in desk.former])
    desk.run(2 * WATCH_SILENCE_SECONDS)
    desk.established("/later/")
    assert desk.asks_for_pulses() is keeps_pulses
    assert not desk.watches.counters["watch_silences"]


def test_with_queue_names_the_watches_that_have_a_batch_and_have_not_ended() -> None:
    desk = PulsingDesk()
    taken, *waiting = desk.many()[:3]
    for number in range(3):
        desk.store(f"/{number}/key")
    desk.taken(taken)
    assert desk.watches.with_queue() == waiting
    desk.watches.close(ClientClosed())
    assert waiting[0].queue and desk.watches.with_queue() == []
