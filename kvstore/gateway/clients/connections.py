"""The connections of a gateway's clients: direct ones, and those that another node relays (`relay.py`).

The rest of the gateway does not tell the two kinds apart.
"""

from collections.abc import Callable, Set
from dataclasses import dataclass
from typing import Final

from actors import Actor, Address
from actors.transport import ServerTransport
from kvstore.gateway.clients.callers import KEY_NUMBER_BYTES, Caller
from kvstore.gateway.dependencies import Process
from kvstore.gateway.replies.send_queues import SendQueues
from kvstore.gateway.replies.unread_replies import LARGE_REPLY_BYTES

CLIENT_PORT: Final = "client"
NUMBER_BYTES: Final = 8  # of a channel's number
# This follows the key's number in a relayed connection's name. No direct connection has it.
_NO_HANDLE: Final = b"\xff" * 8


@dataclass(slots=True)
class Forwarded:
    """gateway to another node's gateway: a frame of a client. An empty one ends the channel."""

    number: int  # of the channel
    sequence: int  # from 0 on
    key: bytes  # the number of the client's key; empty without keys
    address: str  # of the client; only in the first message
    frame: bytes


@dataclass(slots=True)
class Returned:
    """gateway to the relay's gateway: a frame for the client. An empty one ends the channel."""

    number: int
    sequence: int
    taken: int  # how many frames of the channel have arrived
    frame: bytes


@dataclass(slots=True)
class OpenChannels:
    """gateway to another node's gateway, each second: all its channels to there. The others have ended."""

    numbers: bytes  # 8 bytes each


class _Relayed:
    """The far end of a channel: a client of another node."""

    __slots__ = ("address", "connection", "number", "relay", "returned", "taken")

    def __init__(self, relay: str, first: Forwarded) -> None:
        self.relay = relay
        self.number = first.number
        self.address = first.address
        self.connection = first.key + _NO_HANDLE + first.number.to_bytes(NUMBER_BYTES) + relay.encode()
        self.taken = self.returned = 0


class ClientConnections:
    """Sends to a client by the name of its connection, direct or relayed. Owned by the gateway."""

    def __init__(self, host: Actor, transport: ServerTransport, process: Process, *, has_keys: bool) -> None:
        self._host = host
        self._transport = transport
        self.queues = SendQueues(transport, CLIENT_PORT, process)
        self._has_keys = has_keys
        self._relayed: dict[bytes, _Relayed] = {}  # by the name of their connection
        self._by_relay: dict[str, dict[int, _Relayed]] = {}  # by relay and number
        self.arrived: list[tuple[bytes, bytes]] = []  # their frames, until take_arrived()

    def send(self, connection: bytes, payload: bytes) -> bool:
        """Returns whether the frame has joined a queue of this node's port."""
        if connection not in self._relayed:
            return self._host.send_frame(CLIENT_PORT, connection, payload) is not False
        client = self._relayed[connection]
        self._tell(client.relay, Returned(client.number, client.returned, client.taken, payload))
        client.returned += 1
        return False

    def pass_back(self, caller: Caller, payload: bytes) -> bool:
        """Sends another node's reply, unless this node's memory has no room for it."""
        queues, size_bytes = self.queues, len(payload)
        is_large = size_bytes >= LARGE_REPLY_BYTES  # the other node counts it until it is confirmed
        if not (queues.has_memory_for(size_bytes) if is_large else queues.may_queue(caller, size_bytes)):
            return False
        if self.send(caller.connection, payload) and not is_large:
            queues.note_queued(caller, size_bytes)
        return True

    def is_relayed(self, connection: bytes) -> bool:
        return connection in self._relayed

    def is_open(self, connection: bytes) -> bool:
        return connection in self._relayed or self._transport.is_open(CLIENT_PORT, connection)

    def address_of(self, connection: bytes) -> str:
        client = self._relayed.get(connection)
        return self._transport.address_of(CLIENT_PORT, connection) if client is None else client.address

    def keep_relays(self, relays: Set[str]) -> None:
        """Ends the connections that come through any other node."""
        for relay in self._by_relay.keys() - relays:
            self.on_open_channels(relay, b"")

    def on_forwarded(self, relay: str, message: Forwarded, members: Callable[[], Set[str]]) -> None:
        client = self._by_relay.get(relay, {}).get(message.number)
        key_bytes = KEY_NUMBER_BYTES if self._has_keys else 0
        is_new = client is None and not message.sequence and len(message.key) == key_bytes
        if is_new and relay in members():
            client = _Relayed(relay, message)
            self._by_relay.setdefault(relay, {})[client.number] = client
            self._relayed[client.connection] = client
        if client is not None and message.frame and message.sequence == client.taken:
            client.taken += 1
            self.arrived.append((client.connection, message.frame))
            return
        if client is not None:
            self._dismiss(client)
        if message.frame:
            self._tell(relay, Returned(message.number, 0, 0, b""))

    def on_open_channels(self, relay: str, numbers: bytes) -> None:
        starts = range(0, len(numbers), NUMBER_BYTES)
        named = {int.from_bytes(numbers[start : start + NUMBER_BYTES]) for start in starts}
        clients = self._by_relay.get(relay, {})
        for number in sorted(named - clients.keys()):  # so an idle client finds out before it needs them
            self._tell(relay, Returned(number, 0, 0, b""))
        for number in clients.keys() - named:
            self._dismiss(clients[number])

    def _dismiss(self, client: _Relayed) -> None:
        """Its frames that have arrived are still carried out, as are those of a connection that has ended."""
        self.take_arrived()
        del self._relayed[client.connection], self._by_relay[client.relay][client.number]
        if not self._by_relay[client.relay]:
            del self._by_relay[client.relay]

    def take_arrived(self) -> None:
        arrived, self.arrived = self.arrived, []
        if arrived:
            self._host.receive_frames(CLIENT_PORT, arrived)

    def _tell(self, relay: str, message: Returned) -> None:
        self._host.send(Address(relay, self._host.name), message)
