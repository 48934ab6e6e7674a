"""Who holds the watches of a node, and who may have another one.

This is quota accounting for subscriptions. For each limit, the sum over all holders is what the node uses,
because each topic is charged to exactly one of them.

Bookkeeping only: knows topics, connections and users, and is told what a topic costs. A topic costs the node
the same however many subscribe to it. So its oldest subscriber pays for it, and joining it is never refused.
"""

from collections import Counter
from collections.abc import Callable, Container, Iterator, Mapping
from dataclasses import dataclass, field
from heapq import nlargest
from itertools import filterfalse
from typing import Final

from actors.reserve import has_room
from actors.transport import topic_cost
from kvstore.gateway.clients.callers import KEY_NUMBER_BYTES, title_of
from kvstore.protocol.clients import Program, parse_name_topic
from kvstore.protocol.limits import Bound, is_nearly_full
from kvstore.protocol.watch import is_pulse_topic

TOPIC_BYTES: Final = "watch_bytes"  # the limit that every topic counts for, by topic_cost()
# A connection without a user may be an etcd proxy. It keeps a reserve among its own callers, so it gets more.
_USER_WEIGHT: Final = 2
_PROXY_WEIGHT: Final = 4
# The node's loop makes the pulses of all connections in one turn, while libzmq spreads a heartbeat to any
# number of subscribers. So these bound the connections with pulses, and the sum of their topics.
MAX_PULSED: Final = 64
MAX_PULSED_TOPICS: Final = 100_000


class _Holder:
    """A user, or a connection without one."""

    __slots__ = ("held", "number", "title", "watches")

    def __init__(self, number: int, title: str) -> None:
        self.number = number  # of the user, or 0
        self.title = title
        self.held: Counter[str] = Counter()  # what it pays for, by limit
        self.watches = 0  # the topics of all its connections


@dataclass(slots=True, eq=False)
class Watcher:
    """One connection to the watch port."""

    holder: _Holder
    key_number: int
    address: str
    program: Program = field(default_factory=Program)
    name_topic: bytes = b""  # under which it hears why it is refused; empty: it has not named itself
    topics: dict[bytes, None] = field(default_factory=dict)  # an ordered set
    pulse_topic: bytes = b""  # empty: it has not asked for pulses
    is_shared: bool = False  # it has had several names, so it may be a relay for several subscribers


class Watchers:
    """Owned by the applier."""

    def __init__(
        self,
        limits: Mapping[str, int],
        limits_of: Callable[[bytes], tuple[str, ...]],
        user_of: Callable[[int], tuple[int, str]] | None,
        watches_allowed: Callable[[int], int],
        is_open: Callable[[bytes], bool],
        address_of: Callable[[bytes], str],
    ) -> None:
        """`limits_of` names the limits that a topic counts for, none if it is no watch. `user_of` returns the
        number and name of a key's user; None: there are no keys. `watches_allowed` returns a user's limit."""
        self._limits = limits
        self._limits_of = limits_of
        self._user_of = user_of
        self._watches_allowed = watches_allowed
        self.address_of = address_of
        self.is_open = is_open
        self._watchers: dict[bytes, Watcher] = {}  # by connection
        self._users: dict[int, _Holder] = {}
        # By topic: its limits, and its subscribers as an ordered set that is never empty.
        self._topics: dict[bytes, tuple[tuple[str, ...], dict[Watcher, None]]] = {}
        self._used: Counter[str] = Counter()  # by limit: the sum over all holders
        self._largest: dict[str, _Holder] = {}  # by limit; forgotten at each sweep

    def __iter__(self) -> Iterator[Watcher]:
        return iter(self._watchers.values())

    def __contains__(self, topic: bytes) -> bool:
        return topic in self._topics

    def watcher(self, connection: bytes) -> Watcher:
        found = self._watchers.get(connection)
        if found is None:
            address, key_number = self.address_of(connection), 0
            holder = _Holder(0, title_of(Program(), address))
            if self._user_of and (key_number := int.from_bytes(connection[:KEY_NUMBER_BYTES], "big")):
                number, name = self._user_of(key_number)
                holder = self._users.setdefault(number, _Holder(number, name))
            found = self._watchers[connection] = Watcher(holder, key_number, address)
        return found

    def takes_name(self, watcher: Watcher, topic: bytes) -> bool:
        """Returns whether this is the topic by which a watcher names itself, and notes the name."""
        program = parse_name_topic(topic)
        if program is not None:
            watcher.is_shared |= watcher.name_topic not in (b"", topic)
            watcher.program, watcher.name_topic = program, topic
            if not watcher.holder.number:
                watcher.holder.title = title_of(program, watcher.address)
        return program is not None

    def pulsed_topics(self) -> list[tuple[bytes, list[bytes]]]:
        """Returns the pulse topic of each watcher that gets pulses, and the topics that its pulses name.

        A topic is left out if a watcher without pulses has it, because its heartbeats reach all subscribers.
        """
        pulsed = self._pulsed()
        if not pulsed:
            return []
        beaten = set[bytes]().union(*(each.topics for each in self if each not in pulsed))
        return [(each.pulse_topic, [*filterfalse(beaten.__contains__, each.topics)]) for each in pulsed]

    def _pulsed(self) -> dict[Watcher, None]:
        """Returns an ordered set: the largest watchers that ask for pulses, as far as the bounds allow."""
        asking = [
            each
            for connection, each in self._watchers.items()
            # An empty name stands for all connections that the transport cannot tell apart.
            if each.pulse_topic and not each.is_shared and connection and self.is_open(connection)
        ]
        pulsed: dict[Watcher, None] = {}
        room = MAX_PULSED_TOPICS
        for watcher in nlargest(MAX_PULSED, asking, key=lambda each: len(each.topics)):
            if len(watcher.topics) <= room:
                pulsed[watcher] = None
                room -= len(watcher.topics)
        return pulsed

    def join(self, watcher: Watcher, topic: bytes) -> Bound | None:
        """Notes a subscription, or returns the limit that forbids it."""
        holder = watcher.holder
        if topic not in self._topics:
            limits = self._limits_of(topic)
            if not limits:
                return None
            if (refusal := self._refusal(holder, topic, limits)) is not None:
                return refusal
            self._topics[topic] = limits, {}
            self._charge(holder, topic, 1)
        if topic not in watcher.topics:
            watcher.topics[topic] = None
            holder.watches += 1
            self._topics[topic][1][watcher] = None
        return None

    def _refusal(self, holder: _Holder, topic: bytes, limits: tuple[str, ...]) -> Bound | None:
        if holder.number and 0 < (most := self._watches_allowed(holder.number)) <= holder.watches:
            return Bound("user_watches", holder.title, holder.watches, most, holder.title, holder.watches)
        weight = _USER_WEIGHT if holder.number else _PROXY_WEIGHT
        for name in limits:
            more = topic_cost(topic) if name == TOPIC_BYTES else 1
            if not has_room(holder.held[name] + more, self._used[name] + more, self._limits[name], weight):
                return self._bound(name)
        return None

    def _charge(self, holder: _Holder, topic: bytes, sign: int) -> None:
        for name in self._topics[topic][0]:
            amount = sign * topic_cost(topic) if name == TOPIC_BYTES else sign
            holder.held[name] += amount
            self._used[name] += amount

    def leave(self, watcher: Watcher, topic: bytes) -> None:
        if topic not in watcher.topics:
            return
        del watcher.topics[topic]
        watcher.holder.watches -= 1
        subscribers = self._topics[topic][1]
        has_paid = next(iter(subscribers)) is watcher
        del subscribers[watcher]
        if has_paid:
            self._charge(watcher.holder, topic, -1)
            if subscribers:
                self._charge(next(iter(subscribers)).holder, topic, 1)
            else:
                del self._topics[topic]

    def end(self, topic: bytes, but: Container[Watcher] = ()) -> None:
        """The topic has lost its last subscriber at the watch port. Without keys, no earlier departure is
        reported."""
        if is_pulse_topic(topic):
            for watcher in self:
                if watcher.pulse_topic == topic:
                    watcher.pulse_topic = b""
        if topic in self._topics:
            for watcher in reversed(list(self._topics[topic][1])):
                if watcher not in but:
                    self.leave(watcher, topic)

    def sweep(self) -> None:
        """Forgets the connections that have ended."""
        for connection in [each for each in self._watchers if not self.is_open(each)]:
            watcher = self._watchers.pop(connection)
            for topic in list(watcher.topics):
                self.leave(watcher, topic)
        if self._users:
            self._users = {each.holder.number: each.holder for each in self if each.holder.number}
        self._largest.clear()

    def _bound(self, name: str) -> Bound:
        if name not in self._largest:
            holders = (watcher.holder for watcher in self)
            self._largest[name] = max(holders, key=lambda each: each.held[name], default=_Holder(0, ""))
        holder = self._largest[name]
        return Bound(name, "", self._used[name], self._limits[name], holder.title, holder.held[name])

    def nearly_full(self) -> list[Bound]:
        found = [
            self._bound(name) for name, most in self._limits.items() if is_nearly_full(self._used[name], most)
        ]
        for user in self._users.values():
            if is_nearly_full(user.watches, most := self._watches_allowed(user.number)):
                found.append(Bound("user_watches", user.title, user.watches, most, user.title, user.watches))
        return found
