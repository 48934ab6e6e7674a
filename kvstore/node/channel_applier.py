"""The applier's part in channels: watches over the client port, for clients that reach no watch port.

Knows channels, topics and rights. To the watch plane and to the limits, a channel is one more subscriber. It
gets the messages of the watch port, as long as its client reports that it takes them. Otherwise they are
dropped, as for a slow subscriber there, and the watcher finds the gap.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Callable
from functools import partial
from typing import Any, Final

from actors.connection_permissions import Extent
from actors.reserve import has_room
from kvstore.gateway.callers import KEY_NUMBER_BYTES
from kvstore.gateway.gateway_actor import CLIENT_PORT
from kvstore.gateway.overview import Sources
from kvstore.gateway.relay import WatchFrames
from kvstore.gateway.watchers import Watcher
from kvstore.node.store_applier import StoreApplier
from kvstore.protocol import CLUSTER_TOPIC, MAX_PUBLISHED_BYTES, MAX_TOPIC_BYTES, channels
from kvstore.protocol.channels import RECEIVED, REPORT_BYTES, REPORT_FRAMES, SUBSCRIBE, UNSUBSCRIBE
from kvstore.protocol.watch import NO_EPOCH, encode_stream_header, encode_users_note, join_events
from kvstore.protocol_codes import NAME_TOPIC_PREFIX, USERS_TOPIC
from kvstore.state_machine.state_machine import StoreMachine
from kvstore.watch.rights import is_id_topic, may_subscribe
from raft.actor_messages import QueryStatus
from raft.applier.applier_actor import WATCH_PORT
from raft.state_machine import Frame

# The loop itself sends to each channel, while libzmq serves the watch port in a thread. So there are fewer.
MAX_CHANNELS: Final = 4096  # with a reserve beyond it
MAX_UNREAD_FRAMES: Final = 8 * REPORT_FRAMES  # of one channel; leaves room for replies in the socket's queue
MAX_UNREAD_BYTES: Final = 8 * REPORT_BYTES
MAX_TOTAL_UNREAD_BYTES: Final = 128 << 20  # of all channels, with a reserve beyond it
STALL_SECONDS: Final = 10.0  # a channel ends whose client owes a report for this long
SWEEP_SECONDS: Final = 1.0
_NAME_END: Final = b"\xff watches"  # after the name of its connection; no subscriber at the port has it


class _Channel:
    __slots__ = (
        "connection",
        "extent",
        "head",
        "id",
        "key",
        "name",
        "owes_since",
        "sent",
        "topics",
        "unread",
        "unread_bytes",
    )

    def __init__(self, connection: bytes, channel_id: int, key: int, extent: Extent) -> None:
        self.connection = connection
        self.id = channel_id
        self.head = channels.reply_head(channel_id)
        self.name = connection + _NAME_END  # as the watchers know it
        self.key = key  # its number; 0 for root, and without keys
        self.extent = extent  # what the key could read when the users changed last
        self.topics: set[bytes] = set()
        self.sent = 0  # frames
        self.unread: deque[int] = deque()  # the sizes of the last of them, which are not reported as taken
        self.unread_bytes = 0
        self.owes_since: float | None = None  # None: no report is due


class ChannelApplier(StoreApplier):
    """One per node. A connection has at most one channel to the watches."""

    def __init__(self, machine: StoreMachine, **others: Any) -> None:
        super().__init__(machine, **others)
        self._watch_id = b""
        self._is_connected: Callable[[bytes], bool] = lambda connection: True
        self._channels: dict[bytes, _Channel] = {}  # by connection
        self._channels_of: Counter[int] = Counter()  # how many, by key
        self._listeners: dict[bytes, dict[_Channel, None]] = {}  # by topic; none is empty
        self._port_topics: set[bytes] = set()  # those with a subscriber at the watch port
        self._left: list[bytes] = []  # topics that lost their last channel since the plane was last told
        self._unread_bytes = 0
        self._channels_swept_at = 0.0

    def serve_channels(self, watch_id: int, sources: Sources) -> None:
        """`watch_id` is that in the node's status. `sources` knows the connections of the client port."""
        self._watch_id = watch_id.to_bytes(8)
        self._is_connected = sources.is_open
        watchers, plane, by_connection = self.watchers, self._plane, self._channels
        is_open, address_of, at_port = watchers.is_open, watchers.address_of, plane.connections
        watchers.is_open = lambda name: (
            name.removesuffix(_NAME_END) in by_connection if name.endswith(_NAME_END) else is_open(name)
        )
        watchers.address_of = lambda name: (
            sources.address_of(name.removesuffix(_NAME_END)) if name.endswith(_NAME_END) else address_of(name)
        )
        if at_port is not None:
            plane.connections = lambda: at_port() + len(by_connection)

    def _all_handlers(self) -> dict[type, Callable[[Any], None]]:
        return {**super()._all_handlers(), WatchFrames: self._on_watch_frames}

    def _report(self, message: QueryStatus) -> None:
        at_port: Any = message.fields.get("watchers", 0)
        message.fields["watchers"] = at_port + len(self._channels)
        super()._report(message)

    # -- subscriptions ---------------------------------------------------------------------------------

    def receive_frames(self, port: str, frames: list[tuple[bytes, bytes]]) -> None:
        """Takes the frames of the watch port. A topic stays while a channel has it."""
        passed = []
        for connection, payload in frames:
            verb, topic = payload[:1], payload[1:]
            if is_id_topic(topic):
                if verb == SUBSCRIBE:
                    self.publish(WATCH_PORT, [topic, self._watch_id])
                continue
            if verb == SUBSCRIBE:
                self._port_topics.add(topic)
            elif verb == UNSUBSCRIBE:
                self._port_topics.discard(topic)
                if topic in self._listeners:
                    self.watchers.end(topic, but=set(map(self._watcher_of, self._listeners[topic])))
                    continue
            passed.append((connection, payload))
        self._tell_plane(passed)

    def _watcher_of(self, channel: _Channel) -> Watcher:
        return self.watchers.watcher(channel.name)

    def _tell_plane(self, frames: list[tuple[bytes, bytes]]) -> None:
        """Tells the plane of the departures, too. It loses a topic when its last subscriber has left."""
        left, self._left = self._left, []
        gone = [topic for topic in left if topic not in self._listeners and topic not in self._port_topics]
        super().receive_frames(WATCH_PORT, [*frames, *((b"", UNSUBSCRIBE + topic) for topic in gone)])

    def _on_watch_frames(self, message: WatchFrames) -> None:
        asked: list[tuple[_Channel, bytes]] = []
        for connection, channel_id, frame in message.frames:
            verb, topic = frame[:1], frame[1:]
            channel = self._channels.get(connection)
            if verb == SUBSCRIBE and (channel is None or channel.id < channel_id):
                channel = self._begin(connection, channel_id, topic)
            if channel is None or channel.id != channel_id:
                continue
            if verb == SUBSCRIBE:
                if self._may_have(channel, topic):
                    self._join(channel, topic)
                    asked.append((channel, topic))
            elif verb == UNSUBSCRIBE:
                self._leave(channel, topic)
            elif verb == RECEIVED:
                self._confirm(channel, int.from_bytes(topic[:8]))
            else:
                self._forget(channel)
        asked = [(channel, topic) for channel, topic in asked if topic in channel.topics]
        if asked or self._left:
            self._tell_plane([(channel.name, SUBSCRIBE + topic) for channel, topic in asked])
        for channel, topic in asked:  # only what the limits count is kept, so they bound the topics here, too
            watcher = self._watcher_of(channel)
            if topic not in watcher.topics and topic not in (CLUSTER_TOPIC, USERS_TOPIC, watcher.name_topic):
                self._leave(channel, topic)

    def _begin(self, connection: bytes, channel_id: int, topic: bytes) -> _Channel | None:
        if (former := self._channels.get(connection)) is not None:
            self._forget(former)
        key = 0 if self._judge_again is None else int.from_bytes(connection[:KEY_NUMBER_BYTES])
        if not has_room(self._channels_of[key] + 1, len(self._channels) + 1, MAX_CHANNELS):
            self._plane.counters["refused_subscriptions"] += 1
            refusal = [topic, encode_stream_header(NO_EPOCH, 0, 0), join_events(0, [])]
            frame = channels.reply_head(channel_id) + channels.encode_message(refusal)
            self.send_frame(CLIENT_PORT, connection, frame)
            return None
        channel = _Channel(connection, channel_id, key, self._store.users.readable_by(key))
        self._channels[connection] = channel
        self._channels_of[key] += 1
        return channel

    def _may_have(self, channel: _Channel, topic: bytes) -> bool:
        """Path topics are prefixes, and exist only at the watch port."""
        if not topic.startswith(b"\0") or len(topic) > MAX_TOPIC_BYTES:
            return False
        if topic.startswith(NAME_TOPIC_PREFIX):
            return not channel.topics  # so a channel has one name at most
        return not channel.key or may_subscribe(topic, partial(self.may, channel.key))

    def _join(self, channel: _Channel, topic: bytes) -> None:
        channel.topics.add(topic)
        self._listeners.setdefault(topic, {})[channel] = None

    def _leave(self, channel: _Channel, topic: bytes) -> None:
        if topic in channel.topics:
            channel.topics.remove(topic)
            self.watchers.leave(self._watcher_of(channel), topic)
            del self._listeners[topic][channel]
            if not self._listeners[topic]:
                del self._listeners[topic]
                self._left.append(topic)

    def _forget(self, channel: _Channel) -> None:
        for topic in list(channel.topics):
            self._leave(channel, topic)
        self._confirm(channel, channel.sent)
        del self._channels[channel.connection]
        self._channels_of[channel.key] -= 1
        if not self._channels_of[channel.key]:
            del self._channels_of[channel.key]

    def _end(self, channel: _Channel) -> None:
        self._forget(channel)
        self.send_frame(CLIENT_PORT, channel.connection, channel.head)

    def _tell_users(self) -> None:
        """Ends the channels of users that have lost a right, before anything later is published.

        Their clients subscribe again, and each topic is judged anew.
        """
        for channel in [each for each in self._channels.values() if each.key]:
            before, channel.extent = channel.extent, self._store.users.readable_by(channel.key)
            if not before <= channel.extent:
                self._end(channel)
        super()._tell_users()

    def _tick(self) -> None:
        now = self.now()
        if now - self._channels_swept_at >= SWEEP_SECONDS:
            self._channels_swept_at = now
            for channel in list(self._channels.values()):
                if channel.owes_since is None and _owes_report(channel):
                    channel.owes_since = now
                if not self._is_connected(channel.connection):
                    self._forget(channel)
                elif channel.owes_since is not None and now - channel.owes_since >= STALL_SECONDS:
                    self._end(channel)
        if self._left:
            self._tell_plane([])
        super()._tick()

    # -- messages --------------------------------------------------------------------------------------

    def _publish(self, frames: list[Frame]) -> None:
        super()._publish(frames)
        if not (self._listeners and frames):
            return
        if USERS_TOPIC in self._listeners:
            frames = [
                [USERS_TOPIC, encode_users_note(self._store.users.revision, self._store.revision)],
                *frames,
            ]
        due: dict[_Channel, bytearray] = {}
        for parts in frames:
            if parts[0] in self._listeners:
                message = channels.encode_message(parts)
                for channel in self._listeners[parts[0]]:
                    frame = due.setdefault(channel, bytearray())
                    frame += message
                    if len(frame) >= MAX_PUBLISHED_BYTES:
                        self._send_messages(channel, due.pop(channel))
        for channel, frame in due.items():
            self._send_messages(channel, frame)

    def _send_messages(self, channel: _Channel, frame: bytearray) -> None:
        own_bytes, total_bytes = channel.unread_bytes + len(frame), self._unread_bytes + len(frame)
        if (
            len(channel.unread) < MAX_UNREAD_FRAMES
            and own_bytes <= MAX_UNREAD_BYTES
            and has_room(own_bytes, total_bytes, MAX_TOTAL_UNREAD_BYTES)
            and self.send_frame(CLIENT_PORT, channel.connection, channel.head + frame) is not False
        ):
            channel.sent += 1
            channel.unread.append(len(frame))
            channel.unread_bytes, self._unread_bytes = own_bytes, total_bytes
        elif channel.owes_since is None:
            channel.owes_since = self.now()

    def _confirm(self, channel: _Channel, taken: int) -> None:
        while len(channel.unread) > max(0, channel.sent - taken):
            size_bytes = channel.unread.popleft()
            channel.unread_bytes -= size_bytes
            self._unread_bytes -= size_bytes
            channel.owes_since = None


def _owes_report(channel: _Channel) -> bool:
    return len(channel.unread) >= REPORT_FRAMES or channel.unread_bytes >= REPORT_BYTES
