"""What is published to whom: contiguous, atomic, never ahead of its events."""

import msgpack
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from kvstore import protocol
from kvstore.protocol import CLUSTER_TOPIC, Event, prefix_range, watch
from kvstore.protocol.watch import stream_topic
from kvstore.store.versions import change_events
from kvstore.watch.hub import Frame
from kvstore.watch.streams_by_key import MAX_SCANNED_STREAMS, prefix_of
from raft import Configuration
from tests.unit.kvstore.watch.fed_hub import APP, ONE, Hub, message, seen, within

ALL = stream_topic(b"\x00", b"\x00")


def test_a_new_subscription_is_greeted_at_once() -> None:
    """So that the watcher knows that it is heard, before it asks for the history."""
    hub = Hub()
    hub.put(b"/app/a")
    [frame] = hub.subscribe(APP)
    topic, header, events = message(frame)
    assert (topic, header.sequence, header.revision, events) == (APP, 0, 2, [])
    assert hub.hub.position(*prefix_range(b"/app/")) == (header.epoch, 0)


def test_every_watcher_is_greeted_but_a_crowd_only_once() -> None:
    """XPUB_VERBOSE passes on each subscription, and every watcher of the topic receives the heartbeat."""
    hub = Hub()
    assert len(hub.subscribe(APP, APP, APP)) == 1
    hub.put(b"/app/a")
    [frame] = hub.subscribe(APP)
    assert message(frame)[1].sequence == 1
    assert len(hub.hub) == 1


def test_the_sequence_of_a_stream_has_no_gap() -> None:
    hub = Hub()
    hub.subscribe(APP)
    frames = hub.put_each(b"/app/a", b"/other", b"/app/b") + hub.put(b"/app/a") + hub.delete(b"/app/b")
    assert seen(frames, APP) == [
        (1, 2, [b"/app/a"]),
        (2, 4, [b"/app/b"]),
        (3, 5, [b"/app/a"]),
        (4, 6, [b"/app/b"]),
    ]


def test_the_revisions_of_one_turn_share_messages_of_a_bounded_size() -> None:
    hub = Hub()
    hub.host.now = lambda: 0.0  # it stands still, so nothing may wait for it
    hub.subscribe(APP)
    assert seen(hub.put(b"/app/a", b"/other", b"/app/b"), APP) == [(1, 4, [b"/app/a", b"/app/b"])]
    assert seen(hub.put(b"/app/a"), APP) == [(2, 5, [b"/app/a"])]
    frames = hub.put(b"/app/a", b"/app/b", b"/app/c", value=bytes(protocol.MAX_PUBLISHED_BYTES // 2 - 100))
    assert seen(frames, APP) == [(3, 7, [b"/app/a", b"/app/b"]), (4, 8, [b"/app/c"])]


def test_all_events_of_one_revision_are_in_one_message() -> None:
    hub = Hub()
    names = [b"/app/%02d" % number for number in range(50)]
    hub.put(*names, b"/other")
    hub.subscribe(APP, ALL, ONE, stream_topic(b"/app/03", b""))
    frames = hub.delete(b"\x00", b"\x00")
    assert seen(frames, APP) == [(1, 53, names)]
    assert seen(frames, ALL) == [(1, 53, [*names, b"/other"])]
    assert seen(frames, stream_topic(b"/app/03", b"")) == [(1, 53, [b"/app/03"])]
    assert seen(frames, ONE) == []
    # An earlier revision of the same turn leaves room for only some of the events.
    hub.put(*names)
    hub.store.put(b"/app/large", bytes(protocol.MAX_PUBLISHED_BYTES - 200), 0)
    frames = hub.delete(names[0], names[-1])
    assert [keys for _, _, keys in seen(frames, APP)] == [[b"/app/large"], names[:-1]]


def test_a_put_and_a_delete_look_as_in_the_protocol() -> None:
    hub = Hub()
    hub.subscribe(ONE)
    [put] = hub.put(b"/app/a", value=b"x")
    [delete] = hub.delete(b"/app/a")
    assert message(put)[2] == [(protocol.EVENT_PUT, b"/app/a", b"x", 2, 2, 1, 0)]
    assert message(delete)[2] == [(protocol.EVENT_DELETE, b"/app/a", b"", 0, 3, 0, 0)]


@pytest.mark.parametrize(
    ("key", "range_end", "expected"),
    [
        (b"b", b"", [b"b"]),
        (*prefix_range(b"a"), [b"a", b"ab"]),
        (*prefix_range(b""), [b"a", b"ab", b"b", b"c", b"\xff"]),
        (*prefix_range(b"\xff"), [b"\xff"]),
        (b"ab", b"c", [b"ab", b"b"]),
        (b"ab", b"\x00", [b"ab", b"b", b"c", b"\xff"]),
        (b"b", b"b\x00", [b"b"]),
    ],
)
def test_the_forms_of_a_range_in_a_stream(key: bytes, range_end: bytes, expected: list[bytes]) -> None:
    hub = Hub()
    topic = stream_topic(key, range_end)
    hub.subscribe(topic)
    frames = hub.put_each(b"a", b"ab", b"b", b"c", b"\xff")
    assert [keys for _, _, keys in seen(frames, topic)] == [[name] for name in expected]


@pytest.mark.parametrize(
    ("key", "range_end", "expected"),
    [
        (b"a", b"b", b"a"),
        (b"\x00", b"\x00", b""),
        (b"a\xff", b"b", b"a\xff"),
        (b"a", b"", None),
        (b"a", b"c", None),
        (b"a", b"\x00", None),
    ],
)
def test_which_ranges_are_prefixes(key: bytes, range_end: bytes, expected: bytes | None) -> None:
    assert prefix_of(key, range_end) == expected


def test_the_last_unsubscription_ends_the_stream() -> None:
    hub = Hub()
    topics = [APP, ONE, ALL, stream_topic(b"a", b"c")]
    hub.subscribe(*topics)
    hub.subscribe(stream_topic(b"elsewhere", b""))
    hub.unsubscribe(*topics)
    assert len(hub.hub) == 1
    assert hub.put(b"/app/a", b"b") == []
    assert hub.hub.position(b"/app/a", b"") == (0, 0)
    hub.unsubscribe(*topics)


def test_a_stream_made_again_has_another_epoch() -> None:
    """A watcher whose connection broke for a moment must not take the new count for a continuation."""
    hub = Hub()
    hub.subscribe(ONE)
    hub.put(b"/app/a")
    first = hub.hub.position(b"/app/a", b"")
    hub.unsubscribe(ONE)
    hub.put(b"/app/a")
    hub.subscribe(ONE)
    second = hub.hub.position(b"/app/a", b"")
    assert first[0] != second[0]
    assert second[1] == 0


def test_no_two_incarnations_share_an_epoch() -> None:
    epochs = set()
    for incarnation in (1, 2, 2**31 - 1):
        hub = Hub(incarnation)
        for _ in range(3):
            hub.subscribe(ONE)
            epoch, _ = hub.hub.position(b"/app/a", b"")
            assert 0 < epoch <= protocol.MAX_INTEGER
            epochs.add(epoch)
            hub.unsubscribe(ONE)
    assert len(epochs) == 9


def test_a_heartbeat_never_overtakes_the_events_it_promises() -> None:
    """Neither the one of a new subscription nor the regular one."""
    for beat in ("subscription", "clock"):
        hub = Hub()
        hub.subscribe(ONE)
        hub.store.put(b"/app/a", b"v", 0)
        hub.hub.feed(hub.store.take_changes(), hub.store.record_before)
        frames = hub.subscribe(ONE) if beat == "subscription" else hub.hub.heartbeats(10.0)
        assert seen(frames, ONE) == [(1, 2, [b"/app/a"]), (1, 2, [])]
        assert hub.hub.announcements() == []


def test_heartbeats_come_each_half_second_of_the_given_clock() -> None:
    hub = Hub()
    hub.subscribe(ONE, APP)
    hub.put_each(b"/app/a", b"/app/b")
    counts = [len(hub.hub.heartbeats(at)) for at in (100.0, 100.25, 100.5, 100.75, 100.99, 101.0)]
    assert counts == [2, 0, 2, 0, 0, 2]
    frames = hub.hub.heartbeats(102.0)
    assert seen(frames, ONE) == [(1, 3, [])]
    assert seen(frames, APP) == [(2, 3, [])]


def test_a_heartbeat_carries_the_revision_of_the_store_also_when_others_are_written() -> None:
    hub = Hub()
    hub.subscribe(ONE)
    hub.put(b"/other", b"/other")
    assert seen(hub.hub.heartbeats(1.0), ONE) == [(0, 3, [])]


def test_what_a_bound_drops_leaves_a_gap_that_the_next_heartbeat_shows() -> None:
    hub = Hub(max_queued_bytes=3 * protocol.MAX_PUBLISHED_BYTES)
    hub.subscribe(ONE)
    frames = hub.put(*[b"/app/a"] * 20, value=bytes(protocol.MAX_PUBLISHED_BYTES // 2))  # a message for each
    received = [sequence for sequence, _, _ in seen(frames, ONE)]
    assert 1 <= len(received) < 20
    assert seen(hub.hub.heartbeats(1.0), ONE) == [(20, 21, [])]
    assert hub.hub.status()["dropped_frames"] == 20 - len(received)
    assert seen(hub.put(b"/app/a"), ONE) == [(21, 22, [b"/app/a"])]


# ---------------------------------------------------------------- path topics


def test_a_path_topic_is_the_key_with_header_and_value() -> None:
    hub = Hub()
    assert hub.subscribe(b"/app/") == []
    hub.put(b"/app/a")
    [frame] = hub.put(b"/app/a", value=b"second")
    assert (frame[0], frame[2]) == (b"/app/a", b"second")
    assert msgpack.unpackb(frame[1]) == [1, protocol.EVENT_PUT, 2, 3, 2, 0]
    [frame] = hub.delete(b"/app/a")
    assert (frame[0], frame[2]) == (b"/app/a", b"")
    assert msgpack.unpackb(frame[1]) == [1, protocol.EVENT_DELETE, 0, 4, 0, 0]


def test_path_topics_are_published_only_while_a_subscribed_prefix_matches() -> None:
    hub = Hub()
    assert hub.put(b"/app/a") == []
    hub.subscribe(b"/app/", b"/app/a", b"/x")
    assert [frame[0] for frame in hub.put(b"/app/a", b"/apple", b"/xy", b"/", b"/app/b")] == [
        b"/app/a",
        b"/xy",
        b"/app/b",
    ]
    hub.unsubscribe(b"/app/", b"/x")
    assert [frame[0] for frame in hub.put(b"/app/a", b"/app/b", b"/xy")] == [b"/app/a"]
    hub.unsubscribe(b"/app/a", b"never subscribed")
    assert hub.put(b"/app/a") == []


def test_the_empty_subscription_is_for_every_key_but_the_reserved() -> None:
    """A key may begin with the byte that streams begin with; published, it would look like one."""
    hub = Hub()
    hub.subscribe(b"")
    assert [frame[0] for frame in hub.put(b"a", ONE, CLUSTER_TOPIC, b"\x00")] == [b"a"]


# ---------------------------------------------------------------- cluster topic


def test_a_change_of_leader_is_told_once_and_again_to_whoever_comes_later() -> None:
    hub = Hub()
    [greeting] = hub.subscribe(CLUSTER_TOPIC)
    assert watch.decode_cluster_event(greeting[1]) == ("heartbeat", 0, "")
    [lost] = hub.hub.role_changed("candidate", 4, None)
    assert watch.decode_cluster_event(lost[1]) == ("leader_lost", 4, "")
    [frame] = hub.hub.role_changed("follower", 5, "n2")
    assert frame[0] == CLUSTER_TOPIC
    assert watch.decode_cluster_event(frame[1]) == ("leader_elected", 5, "n2")
    assert hub.hub.role_changed("follower", 5, "n2") == []
    assert hub.subscribe(CLUSTER_TOPIC) == [frame]
    assert len(hub.hub.role_changed("leader", 6, "n1")) == 1


def test_members_that_come_change_and_leave_are_told_and_those_to_begin_with_are_not() -> None:
    hub = Hub()
    hub.hub.role_changed("leader", 3, "n1")

    def told(voters: str, learners: str = "") -> list[watch.ClusterEvent]:
        frames = hub.hub.members_changed(Configuration(voters.split(), learners.split()))
        assert all(frame[0] == CLUSTER_TOPIC for frame in frames)
        return [watch.decode_cluster_event(frame[1]) for frame in frames]

    assert told("n1 n2 n3") == []
    assert told("n1 n2 n3", "n4") == [("member_added", 3, "n4")]
    assert told("n1 n2 n3", "n4") == []
    assert told("n1 n2 n4") == [("member_removed", 3, "n3"), ("member_promoted", 3, "n4")]
    assert told("n1 n4 n5", "n2") == [
        ("member_demoted", 3, "n2"),
        ("member_added", 3, "n5"),
        ("member_promoted", 3, "n5"),
    ]


def test_members_that_the_leader_does_not_hear_are_told_once_and_to_whoever_comes_later() -> None:
    hub = Hub()
    hub.hub.role_changed("follower", 3, "n1")

    def told(frames: list[Frame]) -> list[tuple[str, str]]:
        events = [watch.decode_cluster_event(frame[1]) for frame in frames]
        assert {event.term for event in events} <= {3, 4}
        return [(event.name, event.node) for event in events]

    assert hub.hub.health_changed(3, ["n2"]) == [], "who the members are is not known yet"
    hub.hub.members_changed(Configuration(["n1", "n2", "n3"], []))
    assert hub.hub.health_changed(3, []) == []
    assert told(hub.hub.health_changed(3, ["n2", "stranger"])) == [("member_unhealthy", "n2")]
    assert hub.hub.health_changed(3, ["n2"]) == []
    assert told(hub.subscribe(CLUSTER_TOPIC)) == [("leader_elected", "n1"), ("member_unhealthy", "n2")]
    assert told(hub.hub.health_changed(3, ["n3"])) == [
        ("member_unhealthy", "n3"),
        ("member_healthy", "n2"),
    ]
    hub.hub.role_changed("leader", 4, "n2")
    assert hub.hub.health_changed(3, ["n1"]) == [], "an older leader's"
    assert told(hub.hub.health_changed(4, ["n1", "n3"])) == [("member_unhealthy", "n1")]
    hub.hub.members_changed(Configuration(["n1", "n2"], []))
    assert told(hub.subscribe(CLUSTER_TOPIC)) == [("leader_elected", "n2"), ("member_unhealthy", "n1")]
    assert told(hub.hub.health_changed(4, [])) == [("member_healthy", "n1")]


def test_the_cluster_topic_beats_while_somebody_listens() -> None:
    hub = Hub()
    hub.hub.role_changed("follower", 3, "n1")
    assert hub.hub.heartbeats(1.0) == []
    hub.subscribe(CLUSTER_TOPIC)
    [beat] = hub.hub.heartbeats(2.0)
    assert watch.decode_cluster_event(beat[1]) == ("heartbeat", 3, "n1")
    hub.unsubscribe(CLUSTER_TOPIC)
    assert hub.hub.heartbeats(3.0) == []


# ---------------------------------------------------------------- foreign frames and bounds


@pytest.mark.parametrize(
    "frame",
    [
        b"",
        b"\x02/app/",
        b"hello",
        b"\x01\x00",
        b"\x01\x00S",
        b"\x01\x00S\xff\xff",
        b"\x01" + APP[:-1],
        b"\x01" + APP + b"x",
        b"\x01" + stream_topic(b"", b""),
        b"\x01" + stream_topic(b"b", b"a"),
        b"\x01" + stream_topic(b"b", b"b"),
        b"\x01" + stream_topic(b"k" * 5000, b""),
        b"\x01" + b"p" * 5000,
        b"\x00" + b"p" * 5000,
        b"\x00",
        b"\x00" + ONE,
        b"\x00\x00S",
        b"\xff" * 100_000,
    ],
)
def test_a_foreign_subscription_frame_is_ignored(frame: bytes) -> None:
    hub = Hub()
    assert hub.hub.subscribed([frame, frame]) == []
    status = hub.hub.status()
    assert (status["watch_streams"], status["watch_prefixes"]) == (0, 0)
    assert hub.put(b"/app/a", b"a", b"p" * 4096) == []
    hub.subscribe(ONE)
    assert len(hub.put(b"/app/a")) == 1


def test_the_number_of_streams_is_bounded_and_who_is_refused_is_told() -> None:
    hub = Hub(max_streams=3)
    topics = [stream_topic(b"k%d" % number, b"") for number in range(5)]
    told = {frame[0]: watch.decode_stream_message(*frame[1:]) for frame in hub.subscribe(*topics)}
    assert all(told[topic][0].epoch != watch.NO_EPOCH for topic in topics[:3])
    assert [told[topic] for topic in topics[3:]] == 2 * [((watch.NO_EPOCH, 0, 1), [])]
    assert hub.hub.status()["refused_subscriptions"] == 2
    assert hub.hub.position(b"k4", b"") == (0, 0)
    hub.unsubscribe(topics[0])
    assert [frame[0] for frame in hub.subscribe(topics[4])] == [topics[4]]


def test_ranges_which_have_to_be_asked_one_by_one_have_a_bound_of_their_own() -> None:
    hub = Hub()
    topics = [stream_topic(b"a", b"c%04d" % number) for number in range(MAX_SCANNED_STREAMS + 5)]
    told = [watch.decode_stream_message(*frame[1:])[0].epoch for frame in hub.subscribe(*topics)]
    assert told.count(watch.NO_EPOCH) == 5 and len(told) == len(topics)
    assert len(hub.put(b"b")) == MAX_SCANNED_STREAMS
    hub.unsubscribe(*topics)
    assert hub.put(b"b") == []


def test_the_number_of_path_prefixes_is_bounded() -> None:
    hub = Hub(max_path_prefixes=2)
    hub.subscribe(b"a", b"b", b"c", b"a")
    assert hub.hub.status()["watch_prefixes"] == 2
    assert [frame[0] for frame in hub.put(b"a", b"b", b"c")] == [b"a", b"b"]


KEYS = st.sampled_from([b"a", b"ab", b"abc", b"b", b"ba", b"c", b"\xff"])
ENDS = st.one_of(st.sampled_from([b"", b"\x00", b"b", b"c"]), KEYS)
RANGES = st.tuples(KEYS, ENDS).flatmap(lambda pair: st.sampled_from([pair, prefix_range(pair[0])]))
STEPS = st.one_of(
    st.tuples(st.sampled_from(["put", "put", "delete", "subscribe", "subscribe", "unsubscribe"]), RANGES)
)


@settings(max_examples=150, deadline=None)
@given(st.lists(STEPS, max_size=40))
def test_every_stream_says_exactly_what_concerns_its_range(
    steps: list[tuple[str, tuple[bytes, bytes]]],
) -> None:
    hub, expected, received = Hub(), dict[bytes, list[Event]](), dict[bytes, list[Event]]()
    ranges: dict[bytes, tuple[bytes, bytes]] = {}
    last: dict[bytes, tuple[int, int]] = {}
    for name, (key, range_end) in steps:
        topic = stream_topic(key, range_end)
        frames: list[Frame] = []
        if name == "subscribe":
            frames = hub.subscribe(topic)
            if frames:
                ranges[topic] = (key, range_end)
        elif name == "unsubscribe":
            hub.unsubscribe(topic)
            ranges.pop(topic, None)
            last.pop(topic, None)
        else:
            if name == "put":
                hub.store.put(key, b"v", 0)
            else:
                hub.store.delete(key, range_end)
            changes = hub.store.take_changes()
            hub.hub.feed(changes, hub.store.record_before)
            frames = hub.hub.announcements()
            for change in changes:
                events = change_events(change)
                for watched, (low, high) in ranges.items():
                    found = [event for event in events if within(event[1], low, high)]
                    expected.setdefault(watched, []).extend(found)
        for frame in frames:
            watched, header, events = message(frame)
            epoch, sequence = last.get(watched, (header.epoch, 0))
            assert (header.epoch, header.sequence) == (epoch, sequence + bool(events))
            last[watched] = (header.epoch, header.sequence)
            received.setdefault(watched, []).extend(events)
    assert {topic: events for topic, events in received.items() if events} == {
        topic: events for topic, events in expected.items() if events
    }
