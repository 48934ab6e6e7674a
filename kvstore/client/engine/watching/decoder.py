"""Reads the messages that a node publishes to a subscriber, and notes which streams were heard.

One connection carries many streams, so this demultiplexes them by topic. A *pulse* bundles the heartbeats of
many streams in one message, and is unpacked into these here. A malformed message is counted and dropped. If
it had events, the next sequence number shows the gap.

May know: the formats of messages, subscribers and their streams, and time as it is passed in; no watch.
"""

from collections import Counter
from collections.abc import Callable

from kvstore.base.codes import USERS_TOPIC
from kvstore.client.engine.watching.watch import Stream, Subscriber
from kvstore.client.results import WatchBatch, make_batch, make_full_batch, split_batch
from kvstore.protocol import CLUSTER_TOPIC, MalformedFrame
from kvstore.protocol import watch as watch_frames
from kvstore.protocol.watch import NO_EPOCH, ClusterEvent, StreamHeader


class StreamDecoder:
    """Decodes published messages, and calls the client's watches back.

    Malformed ones are counted and dropped.
    """

    def __init__(
        self,
        counters: Counter[str],
        *,
        on_stream: Callable[[Stream, StreamHeader, list[WatchBatch], float], None],
        on_pulse: Callable[[Subscriber, int, int], None],
        on_refusal: Callable[[Stream, float], None],
        on_cluster: Callable[[Stream, ClusterEvent, float], None],
        on_users: Callable[[int, int], None],
    ) -> None:
        """Takes the callbacks.

        `on_stream` gets one batch for each revision in a message, and none for a heartbeat. After the
        heartbeats of a pulse, `on_pulse` gets how many current and former streams the pulse named.
        """
        self._counters = counters
        self._on_stream = on_stream
        self._on_pulse = on_pulse
        self._on_refusal = on_refusal
        self._on_cluster = on_cluster
        self._on_users = on_users

    def take(self, subscriber: Subscriber | None, parts: list[bytes], now: float) -> None:
        """Handles one message. `subscriber` is None if it was closed meanwhile."""
        topic = parts[0]
        if topic == USERS_TOPIC:
            self._take_users_note(parts)
        elif subscriber is None:
            return
        elif (stream := subscriber.streams.get(topic)) is not None:
            subscriber.heard_at = now
            if topic == CLUSTER_TOPIC:
                self._take_cluster_event(stream, parts, now)
            else:
                self._take_stream_message(subscriber, stream, parts, now)
        elif subscriber.pulse_topic and topic == subscriber.pulse_topic:
            self._take_pulse(subscriber, parts, now)
        elif topic == subscriber.name_topic and len(parts) == 2:
            subscriber.refusal = parts[1].decode(errors="replace")

    def _take_stream_message(
        self, subscriber: Subscriber, stream: Stream, parts: list[bytes], now: float
    ) -> None:
        try:
            topic, header_part, events_part = parts
            header, batches = _decode(topic, header_part, events_part)
        except MalformedFrame, ValueError:
            self._counters["malformed_stream_messages"] += 1
            return
        if header.epoch == NO_EPOCH:
            self._on_refusal(stream, now)
            return
        if header.revision > subscriber.revision:
            subscriber.revision = header.revision
        stream.heard_at, stream.is_live = now, True
        self._on_stream(stream, header, batches, now)

    def _take_pulse(self, subscriber: Subscriber, parts: list[bytes], now: float) -> None:
        """Splits a pulse, which bundles the heartbeats of many streams, and passes on each heartbeat.

        A stream that the pulse omits is not affected.
        """
        try:
            _, header_part, positions_part = parts
            revision, positions = watch_frames.decode_pulse(header_part, positions_part)
        except MalformedFrame, ValueError:
            self._counters["malformed_stream_messages"] += 1
            return
        subscriber.heard_at, subscriber.revision = now, max(subscriber.revision, revision)
        current = former = 0
        for topic, epoch, sequence in positions:
            stream = subscriber.streams.get(topic)
            if stream is None or topic == CLUSTER_TOPIC:
                former += 1
            else:
                current += 1
                stream.heard_at, stream.is_live = now, True
                self._on_stream(stream, StreamHeader(epoch, sequence, revision), [], now)
        self._on_pulse(subscriber, current, former)

    def _take_cluster_event(self, stream: Stream, parts: list[bytes], now: float) -> None:
        try:
            _, event_part = parts
            event = watch_frames.decode_cluster_event(event_part)
        except MalformedFrame, ValueError:
            self._counters["malformed_stream_messages"] += 1
            return
        stream.heard_at, stream.is_live = now, True
        self._on_cluster(stream, event, now)

    def _take_users_note(self, parts: list[bytes]) -> None:
        try:
            _, note = parts
            revisions = watch_frames.decode_users_note(note)
        except MalformedFrame, ValueError:
            self._counters["malformed_stream_messages"] += 1
            return
        self._on_users(*revisions)


def _decode(topic: bytes, header_part: bytes, events_part: bytes) -> tuple[StreamHeader, list[WatchBatch]]:
    """Decodes a stream's message into one batch for each revision, or none for a heartbeat.

    Raises MalformedFrame.
    """
    if watch_frames.is_full_topic(topic):
        header, full_events = watch_frames.decode_full_message(header_part, events_part)
        watch_frames.check_revisions(header, full_events)
        return header, split_batch(make_full_batch(header.revision, full_events))
    header, events = watch_frames.decode_stream_message(header_part, events_part)
    watch_frames.check_revisions(header, events)
    return header, split_batch(make_batch(header.revision, events))
