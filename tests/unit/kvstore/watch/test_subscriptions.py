"""Who is interested in a key, and what it costs to find out, whatever others subscribe to."""

from typing import Any

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from kvstore.protocol import MAX_PUBLISHED_BYTES, Event, KeyValue, prefix_range, watch
from kvstore.protocol.key_paths import is_at_or_below, tree_range
from kvstore.protocol.watch import stream_topic
from kvstore.store.versions import ALL_FROM_KEY
from kvstore.watch.hub import MAX_PATH_EVENTS, WatchHub
from kvstore.watch.streams import Stream
from kvstore.watch.streams_by_key import PrefixTable, Subscriptions
from tests.harness.counted_calls import calls_of
from tests.harness.watch_host import FakeHost
from tests.unit.kvstore.watch.fed_hub import Hub, subscribe, within


class CountedKey(bytes):
    """Counts how many parts of it were looked at."""

    looks = 0

    def __getitem__(self, at: Any) -> Any:
        self.looks += 1
        return super().__getitem__(at)


@pytest.mark.parametrize("is_stream", [False, True])
def test_prefixes_longer_than_a_key_cost_its_changes_nothing(is_stream: bool) -> None:
    """One subscriber with a prefix of each length would make each put look at thousands of them."""
    hub = WatchHub(1, FakeHost())
    prefixes = [b"x" * size for size in range(1, 4097, 16)]
    topics = [stream_topic(prefix, b"x" * (len(prefix) - 1) + b"y") for prefix in prefixes]
    subscribe(hub, *(topics if is_stream else prefixes))
    key = CountedKey(b"/app/key")
    hub.feed([(key, b"v", 2, 2, 1, 0)], lambda *_: None)
    assert key.looks <= len(key) + 1
    assert hub.announcements() == []
    hub.subscribed([b"\x00" + topic for topic in (topics if is_stream else prefixes)])
    assert hub.status()["watch_streams"] == hub.status()["watch_prefixes"] == 0


@pytest.mark.parametrize("is_stream", [False, True])
def test_many_keys_at_once_are_not_looked_at_for_each_length_of_a_prefix(is_stream: bool) -> None:
    """A delete of 2000 long keys held up the node for 6 s when somebody had subscribed to a prefix of each
    length, though none of them had any."""
    hub = WatchHub(1, FakeHost())
    prefixes = [b"q" * size for size in range(1, 251)]
    topics = [stream_topic(*prefix_range(prefix)) for prefix in prefixes]
    topics += [stream_topic(b"z%d" % number, b"") for number in range(400)]
    subscribe(hub, *(topics if is_stream else prefixes))
    keys = [CountedKey(b"k%05d" % number + b"x" * 250) for number in range(500)]
    versions: list[KeyValue] = [(key, b"", 0, 2, 0, 0) for key in keys]
    hub.feed([(2, versions)], lambda *_: None)
    assert sum(key.looks for key in keys) <= len(topics)
    assert hub.announcements() == []


def test_large_records_before_are_not_encoded_to_be_thrown_away(monkeypatch: pytest.MonkeyPatch) -> None:
    """Of 180 keys with a megabyte each, each the prefix of the next, 180 full streams had their parts
    encoded: a second, for messages that are too large to be sent."""
    encoded: list[int] = []

    def encode(events: Any) -> bytes:
        encoded.append(len(events))
        return b""

    hub = WatchHub(1, FakeHost())
    keys = [b"k" * size for size in range(1, 9)]
    hub.subscribed([b"\x01" + stream_topic(*prefix_range(key), is_full=True) for key in keys])
    monkeypatch.setattr(watch, "encode_bodies", encode)
    value = bytes(MAX_PUBLISHED_BYTES // 2)
    change = (2, [(key, b"", 0, 2, 0, 0) for key in keys])
    hub.feed([change], lambda key, _: (key, value, 1, 1, 1, 0))
    assert encoded == [1]
    assert hub.status()["large_frames"] == 7 and len(hub.announcements()) == 1 + 2 * 7


@pytest.mark.parametrize("count", [7_000, 20_000], ids=["too many for a message", "too many for a turn"])
@pytest.mark.parametrize("is_full", [False, True])
def test_a_delete_of_many_keys_is_not_looked_at_key_by_key_for_each_stream(is_full: bool, count: int) -> None:
    """So many keys and some hundred streams would hold up the node for seconds."""
    hub = WatchHub(1, FakeHost())
    tops = [b"a", b"ab", b"abc"] + [b"k%d" % number for number in range(10)]
    ranges = [(key, b"") for key in tops] + [prefix_range(key) for key in tops] + [(b"a", b"\x00")]
    ranges += [(b"a", b"l%d" % number) for number in range(60)]
    hub.subscribed([b"\x01" + stream_topic(*span, is_full=is_full) for span in ranges])
    keys = [b"abc%05d" % number for number in range(count)]
    asked: list[bytes] = []

    def record_before(key: bytes, _: int) -> None:
        asked.append(key)

    change = (2, [(key, b"", 0, 2, 0, 0) for key in keys])
    calls = calls_of(lambda: hub.feed([change], record_before))
    assert calls < 5 * count, "there are 87 streams"
    assert asked == []
    heard = {parts[0] for parts in hub.announcements()}
    concerned = [span for span in ranges if any(within(key, *span) for key in (keys[0], keys[-1]))]
    assert heard == {stream_topic(*span, is_full=is_full) for span in concerned}
    assert hub.status()["large_frames"] == len(concerned) == 64


def test_path_topics_tell_no_more_of_one_revision_than_fits_into_a_queue() -> None:
    hub = Hub()
    hub.subscribe(b"k")
    keys = [b"a%05d" % number for number in range(9000)] + [b"k%05d" % number for number in range(9000)]
    hub.hub.feed([(2, [(key, b"", 0, 2, 0, 0) for key in keys])], lambda *_: None)
    assert len(hub.hub.announcements()) == MAX_PATH_EVENTS


def positions(low: int, high: int, neighbours: int) -> list[int]:
    """Those of a stream's keys, of what spread() says of it."""
    return [low, *range(low + 1 + neighbours, high)]


SPANS = st.tuples(st.binary(min_size=1, max_size=2), st.binary(max_size=2))


@settings(max_examples=200, deadline=None)
@given(
    st.sets(st.binary(min_size=1, max_size=2), min_size=2, max_size=40),
    st.sets(
        st.one_of(SPANS, st.binary(min_size=1, max_size=1).map(lambda root: (root, root + b"0"))), max_size=30
    ),
)
@example({b"a", b"b"}, {(b"a", ALL_FROM_KEY)})
def test_what_a_revision_means_to_streams_is_the_same_by_keys_and_by_streams(
    keys: set[bytes], ranges: set[tuple[bytes, bytes]]
) -> None:
    events: list[Event] = [(1, key, b"", 0, 2, 0, 0) for key in sorted(keys)]
    subscriptions = Subscriptions()
    for span in ranges:
        subscriptions.add(Stream(stream_topic(*span), *span, 1))
    spread = subscriptions.spread([event[1] for event in events])
    told = {
        stream.topic: [events[at] for at in positions(*bounds)]
        for *bounds, streams in spread
        for stream in streams
    }
    expected = {
        stream_topic(*span): [event for event in events if within(event[1], *span)] for span in ranges
    }
    assert told == {topic: found for topic, found in expected.items() if found}


@settings(max_examples=200, deadline=None)
@given(
    st.sets(st.text("-/0a", min_size=1, max_size=3).map(str.encode), min_size=2, max_size=8),
    st.lists(st.tuples(*[st.text("/0a", min_size=1, max_size=3).map(str.encode)] * 2), max_size=60),
)
def test_many_keys_at_once_concern_whom_each_of_them_concerns(
    names: set[bytes], spans: list[tuple[bytes, bytes]]
) -> None:
    """In the same order, too, wherever streams are more than keys: by the first key that concerns them."""
    keys, subscriptions, table = sorted(names), Subscriptions(), PrefixTable[bytes]()
    ranges: dict[tuple[bytes, bytes], None] = {}
    trees: list[Stream] = []
    for key, end in spans:
        if key not in table:
            table.add(key, key)
            ranges |= dict.fromkeys([(key, b""), prefix_range(key), tree_range(key)])
            trees.append(
                Stream(stream_topic(*tree_range(key), is_tree=True), *tree_range(key), 1, is_tree=True)
            )
        if key < end:
            ranges[(key, end)] = None
    for stream in (*trees, *(Stream(stream_topic(*span), *span, 1) for span in ranges)):
        subscriptions.add(stream)
    found: dict[Stream, list[int]] = {}
    for position, key in enumerate(keys):
        for stream in subscriptions.of(key):
            found.setdefault(stream, []).append(position)
    for stream in trees:
        inside = [at for at, key in enumerate(keys) if is_at_or_below(key, stream.key)]
        assert found.get(stream, []) == inside
    told = {stream: positions(*bounds) for *bounds, some in subscriptions.spread(keys) for stream in some}
    assert told == found
    if len(keys) < len(ranges) + len(trees):
        assert list(told) == list(found)
    assert list(table.concerned(keys)) == [at for at, key in enumerate(keys) if list(table.of(key))]


def test_trees_are_found_by_their_roots_however_many_are_watched() -> None:
    """They counted as ranges that have to be asked one by one: of 300 services that each watch a tree of
    their own, 44 were refused, and after the loss of another node they waited forever."""
    hub = Hub()
    roots = [b"/svc/%d" % number for number in range(300)]
    hub.subscribe(*[stream_topic(root, root + b"0", is_tree=True) for root in roots])
    assert hub.hub.status()["watch_streams"] == 300
    assert hub.hub.status()["refused_subscriptions"] == 0
    heard = {frame[0] for frame in hub.put(b"/svc/7/address")}
    assert heard == {stream_topic(b"/svc/7", b"/svc/70", is_tree=True)}
    key = CountedKey(b"/svc/29x")
    hub.hub.feed([(key, b"v", 3, 3, 1, 0)], lambda *_: None)
    assert hub.hub.announcements() == [] and key.looks <= len(key) + 1
    hub.hub.subscribed([b"\x00" + stream_topic(root, root + b"0", is_tree=True) for root in roots])
    assert hub.hub.status()["watch_streams"] == 0
