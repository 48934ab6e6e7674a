"""A pulse says what the heartbeats of its streams would have said, and only to their subscriber."""

from random import Random

import msgpack
import pytest

from kvstore.gateway.clients import watchers as watchers_module
from kvstore.gateway.clients.watchers import Watchers
from kvstore.protocol import CLUSTER_TOPIC, MalformedFrame
from kvstore.protocol.clients import Program, name_topic
from kvstore.protocol.watch import decode_pulse, encode_pulse, stream_topic
from kvstore.watch.hub import PULSE_BYTES, Audience
from kvstore.watch.limits import WATCH_LIMITS, limits_of
from tests.harness.draws import draws
from tests.harness.fake_dependencies import ALWAYS_OPEN
from tests.unit.kvstore.watch.fed_hub import APP, ONE, Hub, message

PULSE = b"\x00H12345678"


def test_a_pulse_follows_the_events_that_were_held() -> None:
    hub = Hub()
    hub.host.now = lambda: 0.0
    hub.subscribe(*[APP] * 100)
    assert hub.put(b"/app/a") and not hub.put(b"/app/b")
    held, (topic, *parts) = hub.hub.heartbeats(1.0, Audience(pulsed=[(PULSE, [APP])]))
    revision, positions = decode_pulse(*parts)
    epoch, sequence, last = message(held)[1]
    assert (topic, revision, list(positions)) == (PULSE, last, [(APP, epoch, sequence)])


def test_a_node_that_is_behind_sends_no_pulse() -> None:
    hub = Hub()
    hub.host.is_behind = lambda: True
    hub.subscribe(APP)
    assert hub.hub.heartbeats(1.0, Audience(pulsed=[(PULSE, [APP])])) == []


def test_pulses_are_small_and_name_each_stream_once() -> None:
    hub, topics = Hub(), [stream_topic(b"/key/%04d" % number, b"") for number in range(1000)]
    topics.insert(500, stream_topic(b"/long" * 800, b""))  # it must not make the other pulses small
    hub.subscribe(*topics)
    frames = hub.hub.heartbeats(1.0, Audience(pulsed=[(PULSE, [b"/a path has no stream", *topics])]))
    assert [topic for _, *parts in frames for topic, _, _ in decode_pulse(*parts)[1]] == topics
    assert len(frames) < 10 and all(len(frame[2]) <= PULSE_BYTES for frame in frames)


def test_a_stream_keeps_its_heartbeats_while_any_subscriber_needs_them() -> None:
    watchers = Watchers(WATCH_LIMITS, limits_of, None, lambda user: 0, *ALWAYS_OPEN)
    large, small = watchers.watcher(b"large"), watchers.watcher(b"small")
    for watcher, topic in (large, APP), (large, ONE), (small, ONE):
        watchers.join(watcher, topic)
    large.pulse_topic = PULSE
    assert watchers.pulsed_topics() == [(PULSE, [APP])]
    for pid in 1, 2:
        watchers.takes_name(large, name_topic(Program("behind a relay", "host", pid)))
    assert watchers.pulsed_topics() == []


def asking(watchers: Watchers, connection: bytes, count: int) -> bytes:
    """Lets a connection watch keys of its own and ask for pulses. Returns the topic of these."""
    watcher = watchers.watcher(connection)
    for number in range(count):
        watchers.join(watcher, stream_topic(b"/%s/%d" % (connection, number), b""))
    watcher.pulse_topic = b"\x00H" + connection.ljust(8)
    return watcher.pulse_topic


def pulsed(watchers: Watchers) -> dict[bytes, int]:
    return {pulse_topic: len(topics) for pulse_topic, topics in watchers.pulsed_topics()}


@pytest.mark.parametrize(("bound", "most"), [("MAX_PULSED", 2), ("MAX_PULSED_TOPICS", 55)])
def test_only_the_largest_subscribers_get_pulses(
    bound: str, most: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(watchers_module, bound, most)
    watchers = Watchers(WATCH_LIMITS, limits_of, None, lambda user: 0, *ALWAYS_OPEN)
    _, large, middle = asking(watchers, b"a", 10), asking(watchers, b"b", 30), asking(watchers, b"c", 20)
    assert pulsed(watchers) == {large: 30, middle: 20}


def test_no_pulses_go_to_a_connection_that_has_no_name_has_ended_or_has_withdrawn() -> None:
    watchers = Watchers(
        WATCH_LIMITS, limits_of, None, lambda user: 0, lambda name: name != b"ended", lambda name: ""
    )
    *_, withdrawn, staying = (asking(watchers, name, 1) for name in (b"", b"ended", b"left", b"stays"))
    watchers.end(withdrawn)
    assert pulsed(watchers) == {staying: 1}


def test_the_heartbeat_of_the_cluster_comes_once_at_a_node_without_streams() -> None:
    hub = Hub()
    hub.subscribe(CLUSTER_TOPIC)
    assert len(hub.hub.heartbeats(1.0)) == 1
    assert hub.hub.announcements() == []


@pytest.mark.parametrize("seed", draws(range(4)))
def test_a_pulse_is_read_as_written_and_a_damaged_one_is_refused_or_well_formed(seed: int) -> None:
    rng = Random(seed)

    def number(least: int) -> int:
        return max(least, rng.getrandbits(rng.choice([1, 7, 8, 16, 32, 53, 63])))

    for _ in range(500):
        positions = [
            (rng.randbytes(rng.randrange(20)), number(1), number(0)) for _ in range(rng.randrange(5))
        ]
        parts = encode_pulse(revision := number(0), positions)
        read_revision, read_positions = decode_pulse(*parts)
        assert (read_revision, list(read_positions)) == (revision, positions)
        damaged = rng.randrange(2)
        at = rng.randrange(len(parts[damaged]))
        rest = parts[damaged][at + rng.choice([0, 1, 1, 1, 1000]) :]
        parts[damaged] = parts[damaged][:at] + rng.randbytes(rng.choice([0, 1, 1])) + rest
        try:
            read_revision, read_positions = decode_pulse(*parts)
        except MalformedFrame:
            continue
        assert type(read_revision) is int and 0 <= read_revision < 2**63
        for topic, epoch, sequence in read_positions:
            assert (type(topic), type(epoch), type(sequence)) == (bytes, int, int)
            assert 0 < epoch < 2**63 and 0 <= sequence < 2**63


@pytest.mark.parametrize(
    "fields", [5, [APP], [APP, 1], ["a", 1, 1], [APP, 0, 1], [APP, 1, -1], [APP, True, 1]]
)
def test_a_malformed_pulse_is_refused(fields: object) -> None:
    with pytest.raises(MalformedFrame):
        decode_pulse(encode_pulse(1, [])[0], msgpack.packb(fields))
