"""The two ways to get a node's streams: a connection to its watch port, or a channel within its client link.

A watch must get its stream and its history from the same node, since sequence numbers are that node's own.
But the advertised address of the watch port may lead elsewhere from this machine, or nowhere.

So the port is tried first, and is used only once the link's node has identified itself there. The fallback is
a tunnel: a channel, which reaches the link's own node even behind a load balancer. The watch port is then
retried from time to time.

May know: links, topics, and time as it is passed in; nothing of what a stream says.
"""

from typing import Final, Protocol

from kvstore.base.codes import ID_TOPIC_BYTES, ID_TOPIC_PREFIX, PULSE_TOPIC_BYTES, PULSE_TOPIC_PREFIX
from kvstore.client.engine import timeouts
from kvstore.client.engine.routing.link import Link, LinkState
from kvstore.client.engine.routing.pool import LinkPool
from kvstore.client.engine.watching.watch import Subscriber
from kvstore.protocol import CLUSTER_TOPIC, WATCH_SILENCE_SECONDS, MalformedFrame, channels
from kvstore.protocol.clients import name_topic

# How long to wait for the watch port if the client port was reachable at its advertised address. A silent
# watch port is then probably only busy.
BUSY_PORT_SECONDS: Final = 1.0
# How long an idle connection stays open for the next watch. Closing one is costly, since libzmq then walks
# all topics of the node.
LINGER_SECONDS: Final = 10.0
MIN_PULSED_STREAMS: Final = 16  # a subscriber with fewer streams does not ask for pulses (bundled heartbeats)
# A node without encryption does not learn that a subscriber has left a stream that others still subscribe to.
# That subscriber's pulses go on naming the stream. If such former streams cost more than pulses save, the
# subscriber returns to heartbeats.
POSITIONS_PER_HEARTBEAT: Final = 4  # one heartbeat costs about as much as this many positions in a pulse
# A subscriber gives up pulses once their net waste, counted in stream positions, exceeds this. One round of
# pulses has fewer positions, so the order within a round does not matter.
MAX_SURPLUS: Final = 20_000


class SubscriberWire(Protocol):
    """The transport for subscriptions. Its connection numbers are shared with the core's wire."""

    def open_subscriber(self, connection: int, endpoint: str) -> None: ...

    def close(self, connection: int) -> None: ...

    def subscribe(self, connection: int, topic: bytes) -> None: ...

    def unsubscribe(self, connection: int, topic: bytes) -> None: ...


class Subscribers:
    """The subscribers of one client, owned by its watches.

    If a method here returns a subscriber as the result of a check, the caller must move its watches
    elsewhere.
    """

    def __init__(self, links: LinkPool, wire: SubscriberWire, *, lingers: bool) -> None:
        self._links = links
        self._wire = wire
        self._lingers = lingers
        self._by_connection: dict[int, Subscriber] = {}
        self.get = self._by_connection.get

    def all(self) -> list[Subscriber]:
        return list(self._by_connection.values())

    def of(self, link: Link, now: float) -> Subscriber:
        """Returns the subscriber for the node of this link, a new one if necessary."""
        for subscriber in self._by_connection.values():
            is_channel = bool(subscriber.head)
            if (
                subscriber.link is link
                and not subscriber.has_ended
                and is_channel is link.connection.watches_by_channel
            ):
                return subscriber
        if not link.connection.watches_by_channel:
            return self._named(self._connect(link, now))
        subscriber = Subscriber(self._links.take_connection(), link, now)
        subscriber.head = channels.request_head(subscriber.connection, channels.OWN_WATCHES)
        self._by_connection[subscriber.connection] = subscriber
        link.connection.channels.add(subscriber.connection)
        self._links.counters["watch_channels"] += 1
        self._try_port(subscriber, now)
        return self._named(subscriber)

    def _connect(self, link: Link, now: float) -> Subscriber:
        assert link.watch_endpoint is not None, f"{link.endpoint} told of no watch endpoint"
        subscriber = Subscriber(self._links.take_connection(), link, now)
        self._by_connection[subscriber.connection] = subscriber
        self._wire.open_subscriber(subscriber.connection, link.watch_endpoint)
        if link.watch_id:
            subscriber.id_topic = ID_TOPIC_PREFIX + self._links.rng.randbytes(ID_TOPIC_BYTES - 2)
            self.subscribe(subscriber, subscriber.id_topic)
        return subscriber

    def _named(self, subscriber: Subscriber) -> Subscriber:
        if (program := self._links.program) is not None:
            subscriber.name_topic = name_topic(program)
            self.subscribe(subscriber, subscriber.name_topic)
        return subscriber

    def close(self, subscriber: Subscriber) -> None:
        self._end_trial(subscriber)
        del self._by_connection[subscriber.connection]
        if subscriber.head:
            subscriber.unsent.clear()
            # If this is lost, the node ends the channel when no acknowledgements come.
            self._send(subscriber, b"")
            subscriber.link.connection.channels.discard(subscriber.connection)
        else:
            self._wire.close(subscriber.connection)

    def subscribe(self, subscriber: Subscriber, topic: bytes) -> None:
        if subscriber.head:
            self._send(subscriber, channels.SUBSCRIBE + topic)
        else:
            self._wire.subscribe(subscriber.connection, topic)

    def unsubscribe(self, subscriber: Subscriber, topic: bytes) -> None:
        if subscriber.head:
            self._send(subscriber, channels.UNSUBSCRIBE + topic)
        else:
            self._wire.unsubscribe(subscriber.connection, topic)

    def drop_stream(self, subscriber: Subscriber, topic: bytes, *, is_cancelled: bool) -> None:
        """Ends a stream that has lost its last watch. After the last stream, the subscriber is closed.

        After a cancelled watch, a connection that recently served a stream stays open for a while (it
        lingers). There are three exceptions. A channel is cheap to reopen. Pulses would keep an idle
        connection busy. And unread cluster events have no revision, so the next watch would mistake them for
        new ones.
        """
        stream = subscriber.streams.pop(topic)
        # A series of watches, each too short to notice a silence, must not keep a hung connection in use.
        was_heard_lately = stream.heard_at - subscriber.heard_at <= WATCH_SILENCE_SECONDS
        subscriber.has_served = stream.is_live or (subscriber.has_served and was_heard_lately)
        subscriber.may_linger &= self._lingers and topic != CLUSTER_TOPIC
        may_linger = subscriber.may_linger and is_cancelled and subscriber.has_served
        if subscriber.streams:
            self.unsubscribe(subscriber, topic)
        elif may_linger and not (subscriber.head or subscriber.pulse_topic):
            self.unsubscribe(subscriber, topic)
            subscriber.revision = 0  # it gets no more revisions, which must not look like a lagging node
        else:
            self.close(subscriber)

    # -- pulses ----------------------------------------------------------------------------------------

    def ask_for_pulses_if_many(self, subscriber: Subscriber) -> None:
        has_many = len(subscriber.streams) >= MIN_PULSED_STREAMS
        if has_many and not subscriber.pulse_topic:
            subscriber.pulse_topic = PULSE_TOPIC_PREFIX + self._links.rng.randbytes(PULSE_TOPIC_BYTES - 2)
            self.subscribe(subscriber, subscriber.pulse_topic)

    def weigh_pulse(self, subscriber: Subscriber, current: int, former: int) -> None:
        """Ends bundled heartbeats (pulses) if they name too many streams that the subscriber has left.

        `current` and `former` count the streams in one pulse that it still has, and that it has left.
        """
        subscriber.surplus = max(0, subscriber.surplus + former - POSITIONS_PER_HEARTBEAT * current)
        if subscriber.surplus > MAX_SURPLUS and subscriber.streams:  # without streams, it is closed anyway
            self.unsubscribe(subscriber, subscriber.pulse_topic)

    # -- channels --------------------------------------------------------------------------------------

    def _send(self, subscriber: Subscriber, frame: bytes) -> None:
        subscriber.unsent.append(frame)
        self._flush(subscriber)

    def _flush(self, subscriber: Subscriber) -> None:
        """Sends as many of a channel's queued frames as fit. Thousands of new watches can fill the link."""
        unsent, link = subscriber.unsent, subscriber.link
        if subscriber.connection in link.connection.channels:
            while unsent and self._links.send(link, subscriber.head + unsent[0]):
                unsent.popleft()

    def messages_in(self, connection: int, frame: bytes) -> list[list[bytes]]:
        """Returns the messages in a channel's frame, and acknowledges them, so that the node sends more."""
        subscriber = self.get(connection)
        if subscriber is None:
            return []
        self._flush(subscriber)
        subscriber.taken += 1
        subscriber.unreported_bytes += len(frame)
        if (
            subscriber.taken % channels.REPORT_FRAMES == 0
            or subscriber.unreported_bytes >= channels.REPORT_BYTES
        ):
            subscriber.unreported_bytes = 0
            self._send(subscriber, channels.encode_received(subscriber.taken))
        try:
            return channels.decode_messages(frame)
        except MalformedFrame:
            self._links.counters["malformed_stream_messages"] += 1
            return []

    # -- watch port or channel -------------------------------------------------------------------------

    def identify(self, subscriber: Subscriber, parts: list[bytes], now: float) -> Subscriber | None:
        """Checks whether a watch port belongs to the link's node, from its answer to the id subscription.

        Returns the subscriber whose watches must move, if any.
        """
        if parts[0] != subscriber.id_topic:
            # Safe to drop: the right node first identifies itself, then sends each stream a heartbeat.
            return None
        if parts[1:] != [subscriber.watch_id.to_bytes(8)]:
            return self.give_up(subscriber, now)
        self.unsubscribe(subscriber, subscriber.id_topic)
        subscriber.id_topic = b""
        channel = self._tried_by(subscriber)
        if channel is not None:
            channel.trial, channel.link.connection.watches_by_channel = None, False
            self._named(subscriber)
        return channel

    def give_up(self, subscriber: Subscriber, now: float) -> Subscriber | None:
        """Gives up a watch port at which the link's node was not found.

        Returns the subscriber whose watches must move, or None if the port was only being retried while the
        watches use a channel.
        """
        if (channel := self._tried_by(subscriber)) is not None:
            self._end_trial(channel)
            return None
        link = subscriber.link
        if link.watch_id == subscriber.watch_id:
            link.connection.give_up_watch_port(now)
            self._links.relayed.needs_relay = True
        return subscriber

    def tick(self, now: float) -> list[Subscriber]:
        """Gives up silent watch ports, and retries others.

        Returns the subscribers whose watches must move.
        """
        leaving = []
        for subscriber in self.all():
            link = subscriber.link
            if subscriber.head:
                self._flush(subscriber)
                self._try_port(subscriber, now)
            elif not subscriber.streams:
                is_lingering = self._lingers and now - subscriber.heard_at <= LINGER_SECONDS
                if not subscriber.id_topic and (subscriber.has_ended or not is_lingering):
                    # Idle since its last watch, or since a successful retry of the port.
                    self.close(subscriber)
            elif link.state is LinkState.READY and link.watch_id != subscriber.watch_id:
                leaving.append(subscriber)  # the link now reaches another node, whose history does not match
            elif subscriber.id_topic and now - subscriber.opened_at >= self._port_timeout_seconds(link, now):
                self.give_up(subscriber, now)
                leaving.append(subscriber)
        return leaving

    def silent_links(self, now: float) -> list[Link]:
        """Returns the links through a load balancer on which even a channel's heartbeats have stopped."""
        return [
            each.link
            for each in self._by_connection.values()
            if each.connection in each.link.connection.channels
            and now - max(each.link.health.heard_at, each.opened_at) > WATCH_SILENCE_SECONDS
            and now >= each.link.connection.kept_until
            and self._links.relayed.may_redial(each.link)
        ]

    def answers_only_probes(self, subscriber: Subscriber, now: float) -> bool:
        """Tells whether the node behind a load balancer is awake, but has stopped a channel's heartbeats.

        A node that lags behind its leader does that. Only a new connection can lead to another node.
        """
        link = subscriber.link
        return (
            subscriber.connection in link.connection.channels
            and link.health.answered_probe_at > max(subscriber.heard_at, link.health.served_at)
            and not self._links.relayed.has_carried_answers(link, now)
            and self._links.relayed.may_redial(link)
        )

    def _port_timeout_seconds(self, link: Link, now: float) -> float:
        is_likely = link.is_advertised and not self._links.relayed.needs_relay
        extra_seconds = (
            timeouts.CROWD_FACTOR * link.connection.delay_seconds(now) + self._links.margin.for_all()
        )
        return (BUSY_PORT_SECONDS if is_likely else timeouts.DIRECT_SECONDS) + extra_seconds

    def _try_port(self, channel: Subscriber, now: float) -> None:
        outer = channel.link.connection
        # A handshake would add to the work of a slow node.
        is_slow = channel.link.health.lag_seconds(now) > timeouts.SILENT_SECONDS
        if channel.connection in outer.channels and not is_slow and outer.take_retry(now):
            self._end_trial(channel)
            channel.trial = self._connect(channel.link, now)

    def _tried_by(self, trial: Subscriber) -> Subscriber | None:
        return next((each for each in self._by_connection.values() if each.trial is trial), None)

    def _end_trial(self, channel: Subscriber) -> None:
        trial, channel.trial = channel.trial, None
        if trial is not None:
            self.close(trial)
