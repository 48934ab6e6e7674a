"""What is held for a moment so that many subscribers get it in one message: when, in what order, how much."""

from random import Random

import pytest

from kvstore.protocol import MAX_PUBLISHED_BYTES, MalformedFrame
from kvstore.protocol import watch as watch_frames
from kvstore.protocol.watch import StreamHeader, stream_topic
from kvstore.watch import streams
from kvstore.watch.hub import MAX_BEATS, Audience, Frame
from kvstore.watch.streams import MAX_PAUSE_SECONDS, MAX_SPARED_HEARTBEATS, MIN_PAUSE_SECONDS
from tests.unit.kvstore.watch.fed_hub import APP, ONE, Hub, message, seen
from tests.unit.kvstore.watch.watch_desk import WatchDesk

CROWD = int(MAX_PAUSE_SECONDS / streams.PAUSE_SECONDS_PER_SUBSCRIBER) + 1


class Crowded(Hub):
    """With a clock, and many who subscribe to APP."""

    def __init__(self, subscriptions: int = CROWD, **limits: int) -> None:
        super().__init__(**limits)
        self.now = 100.0
        self.host.now = lambda: self.now
        self.subscribe(*[APP] * subscriptions)

    def later(self, seconds: float) -> list[Frame]:
        self.now += seconds
        return self.hub.announcements()


def test_what_comes_to_a_quiet_stream_leaves_at_once() -> None:
    hub = Crowded()
    for number in range(3):
        assert seen(hub.put(b"/app/a"), APP) == [(number + 1, number + 2, [b"/app/a"])]
        assert hub.hub.due_at() is None
        hub.now += MAX_PAUSE_SECONDS


def test_what_follows_closely_comes_in_one_message_at_the_end_of_the_pause() -> None:
    hub = Crowded()
    first_at = hub.now
    assert len(hub.put(b"/app/a")) == 1
    for key in (b"/app/b", b"/app/c", b"/app/a"):
        hub.now += 0.01
        assert hub.put(key) == []
    assert hub.hub.due_at() == first_at + MAX_PAUSE_SECONDS
    [frame] = hub.later(first_at + MAX_PAUSE_SECONDS - hub.now)
    _, header, events = message(frame)
    assert (header.sequence, header.revision) == (2, 5)
    assert [(event[1], event[4]) for event in events] == [(b"/app/b", 3), (b"/app/c", 4), (b"/app/a", 5)]
    assert hub.hub.due_at() is None and hub.later(1.0) == []


@pytest.mark.parametrize(
    "subscriptions", [1, int(MIN_PAUSE_SECONDS / streams.PAUSE_SECONDS_PER_SUBSCRIBER) - 1]
)
def test_for_few_subscribers_nothing_is_held(subscriptions: int) -> None:
    hub = Crowded(subscriptions)
    assert [len(hub.put(b"/app/a")) for _ in range(5)] == [1] * 5


def test_who_is_left_of_a_crowd_is_told_at_once() -> None:
    """The socket tells of the last one who leaves a stream, and of no other."""
    hub = Crowded()
    hub.put(b"/app/a")
    assert hub.put(b"/app/a") == []
    hub.hub.heartbeats(1.0, Audience(connections=2))
    assert [len(hub.put(b"/app/a")) for _ in range(5)] == [1] * 5


def test_without_a_clock_nothing_is_held() -> None:
    """Nobody would come back for it."""
    hub = Hub()
    hub.subscribe(*[APP] * CROWD)
    assert [len(hub.put(b"/app/a")) for _ in range(5)] == [1] * 5


def test_a_heartbeat_comes_behind_what_was_held() -> None:
    """It promises that all up to its revision was sent."""
    hub = Crowded()
    hub.put(b"/app/a")
    hub.hub.heartbeats(1.0)
    hub.put(b"/app/b")
    assert seen(hub.hub.heartbeats(2.0), APP) == [(2, 3, [b"/app/b"]), (2, 3, [])]
    hub.put(b"/app/c")
    assert seen(hub.subscribe(APP), APP) == [(3, 4, [b"/app/c"]), (3, 4, [])]


def test_a_crowd_that_hears_of_events_is_spared_most_heartbeats() -> None:
    """They would cost as much as the events. But who leaves those out hears of progress all the same."""
    hub = Crowded()
    hub.subscribe(ONE)
    crowds, others = [], []
    for at in range(1, 9):
        hub.now += MAX_PAUSE_SECONDS
        hub.put(b"/app/a")
        frames = hub.hub.heartbeats(float(at))
        crowds.append(len(seen(frames, APP)))
        others.append(len(seen(frames, ONE)))
    assert crowds == 2 * [*[0] * MAX_SPARED_HEARTBEATS, 1] and others == [1] * 8
    hub.hub.heartbeats(9.0)
    assert len(seen(hub.hub.heartbeats(10.0), APP)) == 1, "silence would tell of a failure"


def test_heartbeats_of_many_streams_are_told_bit_by_bit() -> None:
    """Each may go to hundreds: of 300 subscribers with a thousand keys each, the greetings and heartbeats of
    one turn took a third of a second, and wherever processors were short, two seconds."""
    hub = Crowded(0)
    topics = [stream_topic(b"/app/%03d" % number, b"") for number in range(3 * MAX_BEATS)]
    told = hub.hub.subscribed([b"\x01" + topic for topic in topics])
    assert len(told) == MAX_BEATS and hub.hub.due_at() == hub.now
    hub.unsubscribe(topics[-1])
    told = hub.hub.subscribed([b"\x01" + topic for topic in topics[:-1]])
    told += hub.later(0.0) + hub.later(0.0)
    assert sorted(frame[0] for frame in told) == topics[:-1], "each once, however many subscribed"
    assert hub.hub.due_at() is None
    assert len(hub.hub.heartbeats(1.0)) == MAX_BEATS


def test_a_history_that_has_what_was_held_says_so() -> None:
    """Its sequence counts the message that is about to come, which the watcher drops, therefore."""
    hub = Crowded()
    hub.put(b"/app/a")
    hub.put(b"/app/b")
    _, sequence = hub.hub.position(b"/app/", b"/app0")
    assert sequence == 2
    assert seen(hub.later(0.0), APP) == [(2, 3, [b"/app/b"])]


def test_no_message_is_large_and_one_large_revision_keeps_its_place() -> None:
    hub = Crowded()
    hub.put(b"/app/a")
    half = bytes(MAX_PUBLISHED_BYTES // 2)
    frames = hub.put(b"/app/b", b"/app/c", value=half)
    assert seen(frames, APP) == [(2, 3, [b"/app/b"])], "both together would be too large"
    frames = hub.put(b"/app/d", value=2 * half)
    assert seen(frames, APP) == [(3, 4, [b"/app/c"]), (3, 4, []), (4, 5, [])]


def test_what_all_streams_hold_together_is_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("kvstore.watch.hub.MAX_HELD_BYTES", 10_000)
    hub = Crowded()
    hub.put(b"/app/a")
    frames = [frame for _ in range(9) for frame in hub.put(b"/app/b", value=bytes(2000))]
    assert [len(message(frame)[2]) for frame in frames] == [5], "the rest waits for its time"
    assert hub.hub._held_bytes == sum(stream.held_bytes for stream in hub.hub._holding) > 0


def test_a_stream_that_ends_or_begins_anew_tells_nothing_of_before() -> None:
    hub = Crowded()
    hub.put(b"/app/a")
    hub.put(b"/app/b")
    hub.hub.restart(9)
    assert seen(hub.later(1.0), APP) == [(0, 9, [])]
    hub.put(b"/app/a")
    hub.put(b"/app/b")
    hub.unsubscribe(APP)
    assert hub.later(1.0) == [] and hub.hub.due_at() is None and hub.hub._held_bytes == 0
    hub.put(b"/app/a")
    assert hub.hub.cut_off() == []


def test_a_state_that_is_wrong_is_not_told_by_what_was_held() -> None:
    hub = Crowded()
    hub.put(b"/app/a")
    hub.put(b"/app/b")
    hub.now += MAX_PAUSE_SECONDS  # so it is due
    assert seen(hub.hub.cut_off(), APP) == [(0, 3, [])] and hub.later(1.0) == []


@pytest.mark.parametrize("seed", range(5))
def test_whatever_is_held_all_is_told_once_in_order_and_whole(seed: int) -> None:
    chance = Random(seed)
    hub, frames = Crowded(), list[Frame]()
    hub.subscribe(ONE)
    for _ in range(300):
        keys = [b"/app/%c" % chance.choice(b"abc") for _ in range(chance.choice((1, 1, 1, 4)))]
        frames += hub.put(*keys) if chance.random() < 0.8 else hub.delete(b"/app/", b"/app0")
        frames += hub.later(chance.choice((0.0, 0.003, 0.02, 0.06)))
        if chance.random() < 0.2:
            frames += hub.hub.heartbeats(hub.now)
    frames += hub.later(1.0)
    told: list[int] = []
    sequence = promised = 0
    for frame in frames:
        _, header, events = message(frame)
        if frame[0] == APP and events:
            watch_frames.check_revisions(header, events)
            sequence += 1
            assert header.sequence == sequence
            revisions = sorted({event[4] for event in events})
            assert not told or revisions[0] > told[-1], "a revision in two messages"
            assert revisions[0] > promised, "a heartbeat said that all up to there was sent"
            told += revisions
        elif frame[0] == APP:
            assert told[-1:] <= [header.revision] and header.sequence == sequence
            promised = header.revision
    assert told == list(range(2, hub.store.revision + 1))
    assert sequence < len(told) / 2, "nothing was held"


def test_revisions_of_a_message_ascend_up_to_that_of_its_header() -> None:
    def event(revision: int) -> tuple[int, bytes, bytes, int, int, int, int]:
        return 0, b"k", b"v", 1, revision, 1, 0

    for good in ([], [5], [5, 5], [3, 4, 4, 5]):
        watch_frames.check_revisions(StreamHeader(1, 1, 5), list(map(event, good)))
    for bad in ([4], [6], [5, 4, 5], [3, 6], [6, 5]):
        with pytest.raises(MalformedFrame):
            watch_frames.check_revisions(StreamHeader(1, 1, 5), list(map(event, bad)))


def crowd_at(desk: WatchDesk) -> None:
    """On every node's hub each stream has a crowd from its first subscriber on."""
    for machine in desk.machines.values():
        machine.watch_hub._host.now = lambda: desk.now


@pytest.fixture
def all_are_crowds(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(streams, "PAUSE_SECONDS_PER_SUBSCRIBER", MAX_PAUSE_SECONDS)


def test_a_client_makes_a_batch_of_each_revision_of_a_message(all_are_crowds: None) -> None:
    desk = WatchDesk("a")
    crowd_at(desk)
    watch = desk.established()
    for number in range(6):
        desk.store(f"/{number}")
    desk.now += MAX_PAUSE_SECONDS
    desk.publish("a", desk.machines["a"].watch_hub.announcements())
    assert desk.revisions(watch) == [2, 3, 4, 5, 6, 7]
    assert desk.core.counters["watch_gaps"] == 0


def test_of_a_message_only_what_the_watch_has_not_seen_is_new(all_are_crowds: None) -> None:
    """A node that lags tells an old and a new revision in one message."""
    desk = WatchDesk("a")
    watch = desk.established()
    watch.next_revision = 4
    bodies = [(0, b"/x", b"", 1, revision, 1, 0) for revision in (2, 3, 4, 5)]
    header = watch_frames.encode_stream_header(watch.epoch, watch.sequence + 1, 5)
    parts = [watch.topic, header, watch_frames.encode_events(bodies)]
    desk.watches.on_message(desk.subscribers("a")[0], parts, desk.now)
    assert desk.revisions(watch) == [4, 5]
