"""A watch hub with the store that feeds it, and what it publishes."""

from kvstore.protocol import Event, prefix_range, watch
from kvstore.protocol.watch import StreamHeader, stream_topic
from kvstore.store.store import Store
from kvstore.watch.hub import Frame, WatchHub
from tests.harness.watch_host import FakeHost

APP = stream_topic(*prefix_range(b"/app/"))
ONE = stream_topic(b"/app/a", b"")


def subscribe(hub: WatchHub, *topics: bytes) -> list[Frame]:
    """Returns the greetings, which take several turns if they are many."""
    first = hub.subscribed([b"\x01" + topic for topic in topics])
    return first + [frame for frames in iter(hub.announcements, []) for frame in frames]


class Hub:
    """A watch hub with the store that feeds it."""

    def __init__(self, incarnation: int = 1, **limits: int) -> None:
        self.store = Store()
        self.host = FakeHost()
        self.hub = WatchHub(incarnation, self.host, **limits)

    def subscribe(self, *topics: bytes) -> list[Frame]:
        return subscribe(self.hub, *topics)

    def unsubscribe(self, *topics: bytes) -> list[Frame]:
        return self.hub.subscribed([b"\x00" + topic for topic in topics])

    def put(self, *keys: bytes, value: bytes = b"v") -> list[Frame]:
        for key in keys:
            self.store.put(key, value, 0)
        return self.publish()

    def put_each(self, *keys: bytes) -> list[Frame]:
        """Each put has a turn, and so a message, of its own."""
        return [frame for key in keys for frame in self.put(key)]

    def delete(self, key: bytes, range_end: bytes = b"") -> list[Frame]:
        self.store.delete(key, range_end)
        return self.publish()

    def publish(self) -> list[Frame]:
        self.hub.feed(self.store.take_changes(), self.store.record_before)
        return self.hub.announcements()


def message(frame: Frame) -> tuple[bytes, StreamHeader, list[Event]]:
    topic, header, events = frame
    return topic, *watch.decode_stream_message(header, events)


def seen(frames: list[Frame], topic: bytes) -> list[tuple[int, int, list[bytes]]]:
    """(sequence, revision, keys) of each message on the topic."""
    messages = [message(frame) for frame in frames if frame[0] == topic]
    return [
        (header.sequence, header.revision, [event[1] for event in events]) for _, header, events in messages
    ]


def within(candidate: bytes, key: bytes, range_end: bytes) -> bool:
    if not range_end:
        return candidate == key
    return key <= candidate and (range_end == b"\x00" or candidate < range_end)
