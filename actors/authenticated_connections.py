"""Knows the connections to one port with keys: the key of each, and the topics that it may have. No I/O.

libzmq gives each frame the User-Id of its connection, which the transport chose during the handshake: the
number of the key, and a number of the connection. A routing id would not do. Clients may choose theirs, and
take over another one.

Connections are cut by their descriptors. The descriptor of a connection is known from its first frame on.
"""

import math
import struct
from collections import Counter, defaultdict
from collections.abc import Iterator, Set
from typing import Final

from actors.connection_permissions import EVERYTHING, DetailedGuard, Extent, Guard
from actors.refused_topics import RefusedTopics
from actors.transport import topic_cost

# These two numbers begin the name by which the owner of a port knows a connection.
HANDLE: Final = struct.Struct(">QQ")
HANDLE_BYTES: Final = HANDLE.size
# The most topics of one connection. libzmq keeps each of them in memory.
MAX_TOPICS: Final = 16_384
MAX_TOPIC_BYTES: Final = 32 << 20  # of all connections of one key, unless it may do everything
# A key with too many refused topics loses its connections. It is then barred for this long, because a SUB
# socket would send them all again.
BARRED_SECONDS: Final = 300
# When rights change, this many topics are judged at once, in about 15 milliseconds.
MAX_JUDGED_TOPICS: Final = 2048


class NoRoom(Exception):
    """This key has reached its limit of connections, or is barred. Its client tries again by itself."""


class KeyedConnection:
    """An open connection that has sent a frame; owned by its KeyedConnections."""

    __slots__ = ("descriptor", "handle", "key_number", "refused", "topics", "user_id")

    def __init__(self, user_id: str, key_number: int, handle: bytes, descriptor: int) -> None:
        self.user_id = user_id
        self.key_number = key_number
        self.handle = handle
        self.descriptor = descriptor
        self.topics: set[bytes] = set()  # for a subscriber: the topics that it was granted
        self.refused: set[bytes] = set()  # and the others that it has not withdrawn


class KeyedConnections:
    """The connections to one port; owned by its transport.

    The ConnectionLimit reports that a connection was opened before it asks for its User-Id, and the end of a
    connection before another one has its descriptor.
    """

    __slots__ = (
        "_barred_until",
        "_by_descriptor",
        "_extents",
        "_key_numbers",
        "_late",
        "_most_of_key",
        "_opened",
        "_port",
        "_refused",
        "_shares",
        "_silent",
        "_subscribers",
        "_topic_bytes",
        "_trusted_from",
        "by_user_id",
        "guard",
        "handles",
        "left_topics",
        "next_number",
    )

    def __init__(self, port: str, guard: Guard, most_of_key: int) -> None:
        """One key has at most `most_of_key` connections, unless it may do everything."""
        self._port = port
        self.guard = guard
        self._most_of_key = most_of_key
        self._key_numbers: dict[bytes, int] = {}  # by public key, for the keys that were let in
        self.next_number = 1  # of the next connection that is let in
        # A connection with a smaller number was cut, unless it is in `by_user_id`.
        self._trusted_from = 1
        self._opened: dict[int, int] = {}  # by descriptor: the least number that its connection can have
        self._by_descriptor: dict[int, KeyedConnection] = {}
        # Connections that were let in and have sent nothing: connection number to key number. Some may have
        # ended. Those that may do everything, such as all peers, are not counted.
        self._silent: dict[int, int] = {}
        self._shares: Counter[int] = Counter()  # by key: how many are in _by_descriptor and in _silent
        self.by_user_id: dict[object, KeyedConnection] = {}
        self.handles: set[bytes] = set()  # of the same connections
        self._subscribers: dict[bytes, int] = {}  # by topic: how many connections have it
        # By key that has asked for topics: its extent at the last judge_again(), or when it subscribed first.
        self._extents: dict[int, Extent] = {}
        self._topic_bytes: Counter[int] = Counter()  # by key: of the topics of its open connections
        self._refused: defaultdict[int, RefusedTopics] = defaultdict(RefusedTopics)  # by key
        # By key: topics that were read after their connection had ended, perhaps because it was cut in a jam.
        self._late: defaultdict[int, set[bytes]] = defaultdict(set)
        self._barred_until: dict[int, float] = {}  # by key
        self.left_topics: list[bytes] = []  # of connections that ended; still counted in `_subscribers`

    def open(self, descriptor: int) -> None:
        self.close(descriptor)
        self._opened[descriptor] = self.next_number

    def close(self, descriptor: int) -> None:
        self._opened.pop(descriptor, None)
        self._forget(descriptor)

    def close_all(self) -> None:
        for descriptor in list(self._opened):
            self.close(descriptor)
        self._forget_silent(self.next_number)

    def admit(self, public_key: bytes, asked_at: float, address: str = "") -> str | None:
        """Returns the User-Id of a new connection, or None if this key may not connect.

        Raises AskLater and NoRoom.
        """
        if isinstance(self.guard, DetailedGuard):
            key_number = self.guard.admit_from(address, self._port, public_key, asked_at)
        else:
            key_number = self.guard.admit(self._port, public_key, asked_at)
        if key_number is None:
            return None
        if self._is_barred(key_number, asked_at):
            raise NoRoom(f"key={key_number} reason='it kept too many refused subscriptions'")
        if key_number != EVERYTHING and not self._has_room(key_number):
            raise NoRoom(f"key={key_number} most={self._most_of_key}")
        self._key_numbers[public_key] = key_number
        number = self.next_number
        self.next_number += 1
        if key_number != EVERYTHING:
            self._silent[number] = key_number
            self._shares[key_number] += 1
        return f"{key_number}#{number}"

    def _has_room(self, key_number: int) -> bool:
        if self._is_full(key_number):
            # Any silent connection may have ended. Those older than the oldest open one certainly have.
            open_ones = (least for number, least in self._opened.items() if number not in self._by_descriptor)
            self._forget_silent(next(open_ones, self.next_number))
        return not self._is_full(key_number)

    def _is_full(self, key_number: int) -> bool:
        """All keys of one owner together have three quarters more than one key, so some room always stays."""
        if self._shares[key_number] >= self._most_of_key:
            return True
        keys = self.guard.keys_of_owner(key_number) if isinstance(self.guard, DetailedGuard) else ()
        return sum(self._shares[key] for key in keys) >= self._most_of_key * 7 // 4

    def descriptor_of(self, name: bytes) -> int | None:
        """Returns the descriptor of the open connection whose name begins with this handle."""
        if name[:HANDLE_BYTES] not in self.handles:
            return None
        return self.by_user_id["{}#{}".format(*HANDLE.unpack_from(name))].descriptor

    def _forget_silent(self, below: int) -> None:
        for number in [number for number in self._silent if number < below]:
            self._shares[self._silent.pop(number)] -= 1

    def meet(self, user_id: str, descriptor: int) -> KeyedConnection | None:
        """Returns the connection that has just sent its first frame; None if it was cut.

        It may have ended by now. Then its frames still count, but nothing can be sent to it.
        """
        key_number, number = map(int, user_id.split("#"))
        if self._silent.pop(number, None) is not None:
            self._shares[key_number] -= 1
        if number < self._trusted_from:
            return None
        connection = KeyedConnection(user_id, key_number, HANDLE.pack(key_number, number), descriptor)
        if number >= self._opened.get(descriptor, self.next_number):
            self._by_descriptor[descriptor] = self.by_user_id[user_id] = connection
            self.handles.add(connection.handle)
            self._shares[key_number] += 1
        return connection

    def judge_again(self) -> list[int]:
        """Returns the descriptors of the connections that may not stay, and forgets these connections."""
        # These keys were known. One that is not known any more was removed, however long ago.
        removed = {
            number
            for key, number in self._key_numbers.items()
            if self.guard.admit(self._port, key, -math.inf) != number
        }
        # There may be thousands of topics. To judge all after each change of any user would take too long.
        subscribed = {each.key_number for each in self._by_descriptor.values() if each.topics or each.refused}
        before, self._extents = self._extents, {key: self.guard.extent_of(key) for key in subscribed}
        shrunk = {key for key in subscribed if not before[key] <= self._extents[key]}
        grown = {key for key in subscribed if not self._extents[key] <= before[key]}
        doomed = {
            descriptor
            for descriptor, connection in self._by_descriptor.items()
            if connection.key_number in removed
        }
        doomed.update(self._overreaching(shrunk), self._refused_in_vain(grown))
        if removed:
            self._key_numbers = {key: n for key, n in self._key_numbers.items() if n not in removed}
            # Nobody knows the key of a connection that has sent nothing yet.
            doomed |= self._opened.keys() - self._by_descriptor.keys()
            self._trusted_from = self.next_number
            self._forget_silent(self.next_number)
        for descriptor in doomed:
            self._forget(descriptor)
        return sorted(doomed)

    def _overreaching(self, key_numbers: Set[int]) -> Iterator[int]:
        """Yields the descriptors of connections with these keys that have a topic which they may not have.

        Those with few topics are judged first. The rest may be too many for one turn, and must not receive
        anything before they are judged. So they are cut, too. They connect again, and each turn judges some
        of their topics.
        """
        left = MAX_JUDGED_TOPICS
        connections = [each for each in self._by_descriptor.values() if each.key_number in key_numbers]
        for connection in sorted(connections, key=lambda each: len(each.topics)):
            left -= len(connection.topics)
            if left < 0 or not self._may_keep_topics(connection):
                yield connection.descriptor

    def _refused_in_vain(self, key_numbers: Set[int]) -> Iterator[int]:
        """Yields the descriptors of connections with these keys that were refused what they may have by now.

        A node that restarts or lags judges by old rights, and a SUB socket asks again only on a new
        connection. As above, those with too many topics for one turn are cut unjudged.
        """
        left, may = MAX_JUDGED_TOPICS, self.guard.may_subscribe
        connections = [each for each in self._by_descriptor.values() if each.key_number in key_numbers]
        for each in sorted(connections, key=lambda each: len(each.refused)):
            left -= len(each.refused)
            if left < 0 or any(may(each.key_number, topic) for topic in each.refused):
                yield each.descriptor

    def _may_keep_topics(self, connection: KeyedConnection) -> bool:
        return all(self.guard.may_subscribe(connection.key_number, topic) for topic in connection.topics)

    def _forget(self, descriptor: int) -> None:
        connection = self._by_descriptor.pop(descriptor, None)
        if connection is not None:
            del self.by_user_id[connection.user_id]
            self.handles.discard(connection.handle)
            self._shares[connection.key_number] -= 1
            self.left_topics += connection.topics
            self._topic_bytes[connection.key_number] -= sum(map(topic_cost, connection.topics))
            for topic in connection.refused:
                self._refused[connection.key_number].remove(topic)

    # Subscriptions.

    def subscribe(self, connection: KeyedConnection, topic: bytes) -> bool:
        """Decides whether a connection may have the messages of a topic."""
        if connection.handle not in self.handles or not self.guard.may_subscribe(
            connection.key_number, topic
        ):
            return False
        if topic not in connection.topics:
            if len(connection.topics) >= MAX_TOPICS:
                return False
            if (
                connection.key_number != EVERYTHING
                and self._topic_bytes[connection.key_number] > MAX_TOPIC_BYTES
            ):
                return False
            self._topic_bytes[connection.key_number] += topic_cost(topic)
            self._note_extent(connection.key_number)
            self._forget_refused(connection, topic)
            connection.topics.add(topic)
            self._subscribers[topic] = self._subscribers.get(topic, 0) + 1
        return True

    def _note_extent(self, key_number: int) -> None:
        if key_number not in self._extents:
            self._extents[key_number] = self.guard.extent_of(key_number)

    def note_refused(self, connection: KeyedConnection, topic: bytes, now: float) -> list[int] | None:
        """If this topic bars the key, forgets the key's connections, and returns their descriptors."""
        key_number = connection.key_number
        if key_number == EVERYTHING or self._is_barred(key_number, now):
            return None
        if topic not in (topics := self._refused_topics(connection)):
            topics.add(topic)
            self._refused[key_number].add(topic)
            self._note_extent(key_number)
        if not self._refused[key_number].are_too_many(MAX_TOPIC_BYTES):
            return None
        self._barred_until[key_number] = now + BARRED_SECONDS
        doomed = [each.descriptor for each in self._by_descriptor.values() if each.key_number == key_number]
        for descriptor in doomed:
            self.close(descriptor)
        return doomed

    def _is_barred(self, key_number: int, now: float) -> bool:
        return now < self._barred_until.get(key_number, -math.inf)

    def _refused_topics(self, connection: KeyedConnection) -> set[bytes]:
        return connection.refused if connection.handle in self.handles else self._late[connection.key_number]

    def _forget_refused(self, connection: KeyedConnection, topic: bytes) -> None:
        if topic in (topics := self._refused_topics(connection)):
            topics.remove(topic)
            self._refused[connection.key_number].remove(topic)

    def forget_late_topics(self) -> None:
        """Called when all frames are read. libzmq has then dropped the topics of connections that ended."""
        while self._late:
            key_number, topics = self._late.popitem()
            for topic in topics:
                self._refused[key_number].remove(topic)

    def unsubscribe(self, connection: KeyedConnection, topic: bytes) -> bool:
        """Returns whether nobody has this topic any more."""
        self._forget_refused(connection, topic)
        if topic not in connection.topics:
            return False
        connection.topics.remove(topic)
        self._topic_bytes[connection.key_number] -= topic_cost(topic)
        return self._lose_subscriber(topic)

    def take_gone_topics(self, most: int) -> list[bytes]:
        """Looks at some of the topics of connections that ended. Returns those that have no subscriber."""
        some = self.left_topics[:most]
        del self.left_topics[:most]
        return [topic for topic in some if self._lose_subscriber(topic)]

    def _lose_subscriber(self, topic: bytes) -> bool:
        left = self._subscribers.pop(topic) - 1
        if left:
            self._subscribers[topic] = left
        return not left
