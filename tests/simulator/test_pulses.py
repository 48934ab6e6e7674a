"""Clients with many watches get pulses, and spectators notice when a pulse promises too much."""

import re
from collections.abc import Callable

import pytest

from kvstore.client.engine.watching.decoder import StreamDecoder
from kvstore.client.engine.watching.watch import Subscriber
from kvstore.protocol.watch import StreamHeader, decode_pulse
from kvstore.watch.hub import Audience, Frame, WatchHub
from kvstore.watch.streams import Stream
from tests.simulator.run import first_failure, passed

SECONDS = 2.0
MAX_SEEDS = 30


def pulses_that_overtake_held_events(patch: pytest.MonkeyPatch) -> None:
    heartbeats, release = WatchHub.heartbeats, WatchHub._release

    def hasty(hub: WatchHub, now_seconds: float, *audience: Audience) -> list[Frame]:
        pulsed = {topic for each in audience for _, topics in each.pulsed for topic in topics}

        def release_unless_pulsed(stream: Stream) -> None:
            if stream.topic not in pulsed:
                release(hub, stream)

        with patch.context() as meanwhile:
            meanwhile.setattr(hub, "_release", release_unless_pulsed)
            return heartbeats(hub, now_seconds, *audience)

    patch.setattr(WatchHub, "heartbeats", hasty)


def clients_that_take_streams_outside_a_pulse_for_idle(patch: pytest.MonkeyPatch) -> None:
    take_pulse = StreamDecoder._take_pulse

    def credulous(messages: StreamDecoder, subscriber: Subscriber, parts: list[bytes], now: float) -> None:
        take_pulse(messages, subscriber, parts, now)
        revision, positions = decode_pulse(*parts[1:])
        named = {topic for topic, _, _ in positions}
        for topic, stream in list(subscriber.streams.items()):
            if topic not in named and stream.is_live and stream.watches:
                watch = stream.watches[0]
                messages._on_stream(stream, StreamHeader(watch.epoch, watch.sequence, revision), [], now)

    patch.setattr(StreamDecoder, "_take_pulse", credulous)


def test_watches_under_pulses_are_told_the_truth() -> None:
    counts = passed([3], SECONDS, "pulsed")[0].counts
    assert counts["watch pulse"] and counts["watch gaps"]


@pytest.mark.parametrize(
    "plant", [pulses_that_overtake_held_events, clients_that_take_streams_outside_a_pulse_for_idle]
)
def test_a_planted_bug_in_pulses_is_noticed(
    plant: Callable[[pytest.MonkeyPatch], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    plant(monkeypatch)
    found = first_failure(range(1, MAX_SEEDS + 1), SECONDS, "pulsed")
    assert re.search("is not (reliable|bookmarkable|complete)", found), found or "no seed failed"
