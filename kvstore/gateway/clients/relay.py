"""The relay: carries the channels of this node's clients to other nodes.

A client may reach only some nodes, as behind a load balancer. So it multiplexes channels over the connection
that it has, and this node is their proxy.

Knows channels and the messages between gateways, and nothing of what a request says. The node at the far end
treats a channel as a connection of its own, with the client's key and address (`connections.py`). So rights,
authors, turns, limits and sessions need no rule here.

Messages between nodes may be lost. Both ends number theirs, and a gap ends the channel, as if a connection
had broken. Nothing is ever sent again: only the client knows whether that is safe.
"""

from collections import Counter, deque
from collections.abc import Callable
from dataclasses import dataclass
from itertools import count
from typing import Final

from actors import Actor, Address
from actors.envelopes import has_envelope
from actors.reserve import has_room
from kvstore import protocol
from kvstore.gateway.clients.callers import KEY_NUMBER_BYTES, Callers
from kvstore.gateway.clients.connections import (
    NUMBER_BYTES,
    ClientConnections,
    Forwarded,
    OpenChannels,
    Returned,
)
from kvstore.gateway.pending_requests import MAX_BYTES
from kvstore.protocol import channels

_FRAME_OVERHEAD_BYTES: Final = 128  # so that the bound in bytes limits the number of frames, too
_NO_ROOM: Final = "too much is waiting to be forwarded to another node: try again later"


@dataclass(slots=True)
class WatchFrames:
    """gateway to applier: frames of channels to this node's watches, as (connection, channel, frame)."""

    frames: list[tuple[bytes, int, bytes]]


class _RelayChannel:
    """From a client of this node to another node."""

    __slots__ = ("connection", "id", "node", "number", "owner", "returned", "sent", "under_way")

    def __init__(self, connection: bytes, channel_id: int, node: str, number: int, owner: int) -> None:
        self.connection = connection
        self.id = channel_id  # as the client calls it
        self.node = node
        self.number = number  # as the nodes call it
        self.owner = owner  # the number of the client's tenant
        self.sent = self.returned = 0
        self.under_way: deque[int] = deque()  # the sizes of the last frames, whose arrival is not confirmed


class Relay:
    """Owned by the gateway. A connection has one channel to each node at most, and one for its JSON."""

    def __init__(
        self,
        host: Actor,
        connections: ClientConnections,
        callers: Callers,
        *,
        incarnation: int,
        has_keys: bool,
        relays_to: Callable[[str], bool],
        knows: Callable[[str], bool],
        count_refused: Callable[[int, int], None],
        on_own_reply: Callable[[bytes, bytes], None],
    ) -> None:
        """`incarnation` is random for each start, so that no answer for a former run finds a channel.

        `knows` tells whether a name is a node's. `count_refused` gets a kind of request and a number.
        """
        self._host = host
        self._connections = connections
        self._callers = callers
        self._has_keys = has_keys
        self._relays_to = relays_to
        self._knows = knows
        self._count_refused = count_refused
        self._numbers = count(incarnation // 2)
        # By connection and node. One that has ended stays, so that its later frames are dropped.
        self._channels: dict[tuple[bytes, str], _RelayChannel] = {}
        self._open: dict[int, _RelayChannel] = {}  # by number
        self._told: set[str] = set()  # the nodes that had channels when they were last told
        self._under_way_bytes = 0
        self._bytes_of: Counter[int] = Counter()  # the same, by owner
        self.watch_frames: list[tuple[bytes, int, bytes]] = []  # for the applier, until hand_over()
        # A channel that this node opens for a client has an envelope in its name, which no other may have.
        self._on_own_reply = on_own_reply

    def __len__(self) -> int:
        return len(self._open)

    def reaches(self, node: str) -> bool:
        return self._relays_to(node) and self._host.reaches(node)

    def take(self, connection: bytes, payload: bytes) -> None:
        """Takes a client's frame for a channel. Raises MalformedFrame."""
        channel_id, node, frame = channels.split_request(payload)
        if node == channels.OWN_WATCHES:
            self.watch_frames.append((connection, channel_id, frame))
            return
        channel = self._channels.get((connection, node))
        if frame and (channel is None or channel.id < channel_id):
            channel = self._begin(connection, channel_id, node)
        if channel is not None and channel.id == channel_id and channel.number in self._open:
            self._forward(channel, frame)

    def hand_over(self) -> None:
        self._host.hand_over("applier", WatchFrames(self.watch_frames))
        self.watch_frames = []

    def peer_lost(self, node: str) -> None:
        """Clients then need not wait for answers that will not come."""
        for channel in [each for each in self._open.values() if each.node == node]:
            self._end(channel)

    def tick(self) -> None:
        """Ends the channels that have lost one of their ends, and tells each node which ones are left."""
        for place, channel in list(self._channels.items()):
            if not self._callers.is_open(channel.connection):
                self._forget(self._channels.pop(place))
            elif not self._relays_to(channel.node):
                self._end(channel)
        numbers = {node: bytearray() for node in sorted(self._told)}
        for channel in self._open.values():
            numbers.setdefault(channel.node, bytearray()).extend(channel.number.to_bytes(NUMBER_BYTES))
        self._told = {node for node in numbers if numbers[node]}
        for node in filter(self._relays_to, numbers):
            self._host.send(Address(node, self._host.name), OpenChannels(bytes(numbers[node])))

    def _begin(self, connection: bytes, channel_id: int, node: str) -> _RelayChannel | None:
        if (former := self._channels.pop((connection, node), None)) is not None:
            self._forget(former)
        is_passable = self.reaches(node)
        if not is_passable:
            self._reply(connection, channels.reply_head(channel_id))
            if not self._knows(node):
                return None  # made-up names must not fill the table
        caller = self._callers.get(connection) or self._callers.meet(connection)
        channel = _RelayChannel(connection, channel_id, node, next(self._numbers), caller.tenant.number)
        self._channels[connection, node] = channel
        if is_passable:
            self._open[channel.number] = channel
        return channel

    def _forward(self, channel: _RelayChannel, frame: bytes) -> None:
        size_bytes = len(frame) + _FRAME_OVERHEAD_BYTES
        total_bytes = self._under_way_bytes + size_bytes
        if frame and not has_room(self._bytes_of[channel.owner] + size_bytes, total_bytes, MAX_BYTES):
            self._refuse_for_room(channel, frame)
            return
        if not self._relays_to(channel.node):
            self._end(channel)
            return
        key = channel.connection[:KEY_NUMBER_BYTES] if self._has_keys else b""
        address = "" if channel.sent else self._connections.address_of(channel.connection)
        forwarded = Forwarded(channel.number, channel.sent, key, address, frame)
        self._host.send(Address(channel.node, self._host.name), forwarded)
        channel.sent += 1
        channel.under_way.append(size_bytes)
        self._under_way_bytes = total_bytes
        self._bytes_of[channel.owner] += size_bytes
        if not frame:
            self._forget(channel)

    def _refuse_for_room(self, channel: _RelayChannel, frame: bytes) -> None:
        try:
            request = protocol.decode_request(frame)
        except protocol.MalformedFrame:
            self._end(channel)
            return
        first, refused = request.first_request_id, max(1, len(request.bodies))
        self._count_refused(request.kind, refused)
        refusal = protocol.encode_refused(first, refused, protocol.OVERLOADED, _NO_ROOM)
        self._reply(channel.connection, channels.reply_head(channel.id) + refusal)

    def on_returned(self, node: str, message: Returned) -> None:
        channel = self._open.get(message.number)
        if channel is None or channel.node != node:
            return
        if message.sequence != channel.returned or not message.frame:
            self._end(channel)
            return
        channel.returned += 1
        self._confirm(channel, message.taken)
        reply = channels.reply_head(channel.id) + message.frame
        if (caller := self._callers.get(channel.connection)) is None:  # this node's own channel
            self._reply(channel.connection, reply)
        elif not self._connections.pass_back(caller, reply):
            self._end(channel)

    def _reply(self, connection: bytes, payload: bytes) -> None:
        send = self._on_own_reply if has_envelope(connection) else self._connections.send
        send(connection, payload)

    def _confirm(self, channel: _RelayChannel, taken: int) -> None:
        while len(channel.under_way) > max(0, channel.sent - taken):
            size_bytes = channel.under_way.popleft()
            self._under_way_bytes -= size_bytes
            self._bytes_of[channel.owner] -= size_bytes
        if not self._bytes_of[channel.owner]:
            del self._bytes_of[channel.owner]

    def _end(self, channel: _RelayChannel) -> None:
        if channel.number in self._open:
            self._forget(channel)
            self._reply(channel.connection, channels.reply_head(channel.id))

    def _forget(self, channel: _RelayChannel) -> None:
        if self._open.pop(channel.number, None) is not None:
            self._confirm(channel, channel.sent)
            self._told.add(channel.node)
