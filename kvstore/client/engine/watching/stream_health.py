"""The failure detector of streams: whether one is silent or behind, and whether another node would do better.

A watch cannot tell a range without changes from a dead node, so nodes send heartbeats, and a timeout on those
finds the failure. A move costs a handshake. So a silent stream moves only if some node answers probes
quickly, or after a long wait. A check that comes late blames no node, since the heartbeats may lie unread.

It only returns verdicts, on which `manager.py` acts. May know: subscribers, their streams, the health of
links, and time as it is passed in; no watch.
"""

from enum import Enum
from typing import Final

from kvstore.client.engine.routing.pool import LinkPool
from kvstore.client.engine.timeouts import BUSY_SECONDS, DEAD_SECONDS
from kvstore.client.engine.watching.node_choice import ASK_AGAIN_SECONDS
from kvstore.client.engine.watching.watch import STALL_SECONDS, Stream, Subscriber
from kvstore.protocol import WATCH_SILENCE_SECONDS

TICK_SECONDS: Final = 0.25  # between two checks of all streams
AWAKE_SECONDS: Final = 0.15  # after a stall, a heartbeat may come this long after the answer to a probe
PROBE_EARLY_SECONDS: Final = 0.5  # the client probes its nodes this long before a stream counts as silent
# Round trips from a new connection to the first message of a stream, without encryption and with it. Each
# number includes one to spare.
FIRST_MESSAGE_TRIPS: Final = 4, 7
# On a busy connection, one stream's message may wait behind those of all the others. So a stream may be
# silent this much longer for each stream on its connection.
QUEUEING_SECONDS: Final = 0.001


class StreamVerdict(Enum):
    KEEP = "keep"
    ASK_RIGHTS = "ask rights"  # it has never begun, which is how a node refuses a user
    USE_CHANNEL = "use channel"  # the watch port has never answered; a channel needs no handshake
    MOVE = "move"


class StreamHealth:
    """Each check calls begin_check(), and then judge() for the suspects(). Owned by the manager."""

    def __init__(self, links: LinkPool, *, has_keys: bool) -> None:
        self._links = links
        self._has_keys = has_keys  # with a key file, the user may lack the right to watch a range
        self.is_excused = False  # the present check came late, so it blames no node for silence
        self._was_silent = False  # the last check has found a silent stream

    def begin_check(self, late_seconds: float) -> None:
        """A process that was stopped or blocked has not yet read what arrived meanwhile.

        That excuse never holds twice in a row, or a client that is always late would never notice a silent
        node.
        """
        self.is_excused = late_seconds > TICK_SECONDS and not (self.is_excused or self._was_silent)
        self._was_silent = False

    def is_behind(self, subscriber: Subscriber, known_revision: int, now: float) -> bool:
        """Tells whether a follower keeps lagging behind a revision, while another node could serve."""
        if subscriber.behind_seconds(known_revision, now) <= DEAD_SECONDS or self.is_excused:
            return False
        return subscriber.link is not self._links.leader() and any(
            other.node != subscriber.link.node and other.watch_endpoint and now >= other.avoided_until
            for other in self._links.ready()
        )

    def suspects(self, subscriber: Subscriber, now: float) -> list[Stream]:
        """Returns the streams that have not begun, or will soon count as silent. Counts the node's stalls."""
        streams = subscriber.streams.values()
        if not self.is_excused and any(each.is_live for each in streams):
            subscriber.note_silence(now)
        long_ago = now - subscriber.silence_seconds() + PROBE_EARLY_SECONDS
        return [each for each in streams if each.heard_at < long_ago or not each.is_live]

    def judge(self, subscriber: Subscriber, stream: Stream, now: float) -> tuple[StreamVerdict, float]:
        """Also returns by how much the stream's silence exceeds its limit, which is negative within it."""
        overdue_seconds = self._overdue_seconds(subscriber, stream, now)
        if overdue_seconds > 0 and not self.is_excused:
            self._was_silent = True
            if subscriber.id_topic:
                return StreamVerdict.USE_CHANNEL, overdue_seconds
            if self._gains_by_moving(subscriber, stream, overdue_seconds, now):
                return StreamVerdict.MOVE, overdue_seconds
        may_lack_right = self._has_keys and not stream.is_live and now >= stream.ask_at
        return StreamVerdict.ASK_RIGHTS if may_lack_right else StreamVerdict.KEEP, overdue_seconds

    def _overdue_seconds(self, subscriber: Subscriber, stream: Stream, now: float) -> float:
        # With encryption, the first message of a distant node takes six round trips.
        seconds = WATCH_SILENCE_SECONDS * (2 if self._has_keys and not stream.is_live else 1)
        if stream.is_live and (limit_seconds := subscriber.silence_seconds()) < seconds:
            return now - subscriber.heard_at - limit_seconds
        if now - subscriber.heard_at <= seconds:
            seconds += QUEUEING_SECONDS * len(subscriber.streams)
        return now - stream.heard_at - seconds

    def _gains_by_moving(
        self, subscriber: Subscriber, stream: Stream, overdue_seconds: float, now: float
    ) -> bool:
        """Tells whether moving a silent stream would help, because some node has answered quickly meanwhile.

        If all nodes are slow, a move would only add a handshake to their work.
        """
        trips = FIRST_MESSAGE_TRIPS[self._has_keys and not stream.is_live]
        asked_since = now - overdue_seconds - PROBE_EARLY_SECONDS - ASK_AGAIN_SECONDS
        links = list(self._links.ready())
        if stream.is_live and subscriber.silence_seconds() == STALL_SECONDS:
            asked_since = subscriber.heard_at + STALL_SECONDS  # an earlier answer may predate this stall
            own = subscriber.link
            if own.health.answered_probe_at >= asked_since and now - own.health.lag_noted_at < AWAKE_SECONDS:
                return False
            if now - subscriber.heard_at <= WATCH_SILENCE_SECONDS:  # a new stream would stall, too
                links = [link for link in links if link.node != own.node]
        return overdue_seconds > BUSY_SECONDS or any(
            link.health.answered_probe_at >= asked_since
            and trips * link.health.lag_seconds(now) < now - stream.heard_at
            for link in links
        )
