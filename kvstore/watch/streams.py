"""A stream of a watched range, and the events that it holds back to send them together.

May know: ranges, revisions and encoded events, and a time that it is given. The fan-out of a stream costs a
node time for each message, not for each event. So a stream with many subscribers pauses after each
message, and sends the events of that pause together. A stream with few subscribers sends the events of each
turn of the applier at the end of that turn.
"""

from typing import Final

from kvstore.store.change_history import range_filter

# A message to one subscriber takes a node 4 to 12 microseconds, and the subscriber more. So one stream takes
# a fiftieth of a core at most, unless its pause would exceed MAX_PAUSE_SECONDS.
PAUSE_SECONDS_PER_SUBSCRIBER: Final = 0.000_6
MIN_PAUSE_SECONDS: Final = 0.01  # a stream whose pause would be shorter does not pause
MAX_PAUSE_SECONDS: Final = 0.2
# A stream with pauses skips this many heartbeats in a row while it has events. The next one reports progress
# to watchers that ignore these events.
MAX_SPARED_HEARTBEATS: Final = 3


class Stream:
    """One watched range or tree. Owned by the watch hub, from the first subscription to the last
    unsubscription."""

    __slots__ = (
        "concerns",
        "epoch",
        "held",
        "held_bytes",
        "held_events",
        "held_revision",
        "is_tree",
        "key",
        "pause_seconds",
        "range_end",
        "sequence",
        "sequence_before",
        "spared_heartbeats",
        "spoke_at",
        "subscriptions",
        "topic",
    )

    def __init__(
        self, topic: bytes, key: bytes, range_end: bytes, epoch: int, *, is_tree: bool = False
    ) -> None:
        self.topic = topic
        self.key = key
        self.range_end = range_end
        self.is_tree = is_tree  # without the neighbours that the range has
        self.concerns = range_filter(key, range_end, is_tree=is_tree)
        self.epoch = epoch  # unique among all streams that any node ever had
        self.sequence = 0  # of the last message; grows by one with each, published or dropped
        self.sequence_before = 0  # at the last round of heartbeats
        self.spared_heartbeats = 0  # in a row
        # Subscriptions since the stream began: the socket does not report every unsubscription. Each round of
        # heartbeats lowers the count to the number of connections.
        self.subscriptions = 0
        self.pause_seconds = 0.0  # between two messages with events; depends on `subscriptions`
        self.spoke_at = float("-inf")  # when the last message with events was made
        self.held: list[bytes] = []  # encoded events, in order, of whole revisions
        self.held_events = 0
        self.held_bytes = 0  # length of all held events
        self.held_revision = 0  # of the last held event

    def greet(self) -> None:
        self._count(self.subscriptions + 1)

    def has_at_most(self, connections: int) -> None:
        """Lowers the count of subscriptions, and with it the pause, after many subscribers have left."""
        if self.subscriptions > connections:
            self._count(connections)

    def _count(self, subscriptions: int) -> None:
        self.subscriptions = subscriptions
        pause_seconds = min(self.subscriptions * PAUSE_SECONDS_PER_SUBSCRIBER, MAX_PAUSE_SECONDS)
        self.pause_seconds = pause_seconds if pause_seconds >= MIN_PAUSE_SECONDS else 0.0

    def is_to_beat(self) -> bool:
        """Returns whether the stream needs a heartbeat in this round.

        A stream with many subscribers and new events needs none, because a heartbeat costs as much as events.
        """
        has_spoken, self.sequence_before = self.sequence > self.sequence_before, self.sequence
        if has_spoken and self.pause_seconds and self.spared_heartbeats < MAX_SPARED_HEARTBEATS:
            self.spared_heartbeats += 1
            return False
        self.spared_heartbeats = 0
        return True

    def hold(self, revision: int, count: int, bodies: bytes) -> None:
        self.held.append(bodies)
        self.held_events += count
        self.held_bytes += len(bodies)
        self.held_revision = revision

    def let_go(self) -> None:
        """Forgets the held events: they were published, or never will be."""
        self.held = []
        self.held_events = self.held_bytes = 0
