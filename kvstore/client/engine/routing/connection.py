"""One connection of a link: what is known of it from the attempt to connect until its end.

A report about an old connection may arrive after a new one was opened, and must not count for that one. So
each connection has a number that is never used again, which serves as a generation number. `LinkPool.open`
makes a new object with it, so nothing of an earlier connection can linger.

May know: time as it is passed in.
"""

from typing import Final

from kvstore.client.engine import timeouts
lazy from kvstore.client.engine.routing.link import Link
lazy from kvstore.client.ops.call import Call

NEVER: Final = float("inf")
MAX_OPEN_PROBES: Final = 8  # the answer to an older one is ignored
MAX_EXPIRED_CALLS: Final = 64  # likewise
MAX_RECLAIMED_CALLS: Final = 4096  # likewise


class Connection:
    """Owned by its link. A closed link keeps its last one, which tells when and how that attempt ended."""

    __slots__ = (
        "channels",
        "connected_at",
        "expired",
        "greeting_seconds",
        "has_served",
        "head",
        "is_introduced",
        "is_resumed",
        "kept_until",
        "number",
        "open_probes",
        "opened_at",
        "outlet",
        "reclaimed",
        "refused",
        "relay_link",
        "retry_at",
        "too_old",
        "unanswered_since",
        "unserved_since",
        "watches_by_channel",
    )

    def __init__(self, number: int = 0, now: float = float("-inf")) -> None:
        self.number = number  # 0 if and only if it has ended, or has never begun
        self.opened_at = now
        self.connected_at: float | None = None  # None unless connected
        self.refused = False  # an attempt to connect has failed
        self.greeting_seconds = 0.0  # how long its node took to first answer
        self.too_old = ""  # why its node gets no call but STATUS; empty if its release is supported
        self.is_introduced = False  # its node was told this client's name
        self.has_served = False  # its node has answered a call
        # When the first call was sent that has expired here: since its node last gave a result, and since it
        # last sent anything. The latter is void once `LinkHealth.heard_at` is later.
        self.unserved_since = self.unanswered_since = NEVER
        # When each probe without an answer was sent, by request id, ascending. A distant node is probed again
        # before its first answer arrives, and each answer counts.
        self.open_probes: dict[int, float] = {}
        self.kept_until = float("-inf")  # it is not replaced before this, because its node is slow but runs
        self.expired: dict[int, Call] = {}  # by request id: calls that have ended, and take a late answer
        self.reclaimed: dict[int, int] = {}  # by request id: the serials of calls that were taken back
        self.channels: set[int] = set()  # the numbers of the connections that are channels inside this one
        self.relay_link: Link | None = None  # inside whose connection this one is a channel, until it ends
        self.is_resumed = False  # this channel was given up, and then opened again
        self.outlet = number  # the wire's connection for its frames: its own, or that of its relay link
        self.head = b""  # precedes each frame of a channel
        self.watches_by_channel = False  # its node's watch port was not reached
        self.retry_at = 0.0  # when to try the direct way again: to a relayed node, or to the watch port

    def pass_through(self, relay_link: Link, head: bytes) -> None:
        """Makes this new connection a channel inside that of another link."""
        relay_link.connection.channels.add(self.number)
        self.relay_link, self.outlet, self.head = relay_link, relay_link.connection.number, head
        self.connected_at = self.opened_at
        self.retry_at = self.opened_at + timeouts.FIRST_DIRECT_AGAIN_SECONDS

    def end(self) -> None:
        if self.relay_link is not None:
            self.relay_link.connection.channels.discard(self.number)
        self.number, self.connected_at, self.relay_link = 0, None, None

    def delay_seconds(self, now: float) -> float:
        """Returns how late another greeting may be, judged by this one. Crowds pass, and distances stay."""
        if now - self.opened_at < timeouts.BUSY_SECONDS:
            return self.greeting_seconds
        return min(self.greeting_seconds, timeouts.SLOW_SECONDS)

    def note_refusal(self) -> bool:
        """The wire drops what was sent, and goes on trying. Returns whether this is the first refusal."""
        is_first, self.refused, self.open_probes = not self.refused, True, {}
        return is_first

    def keep_longer(self, late_seconds: float, now: float) -> None:
        """Gives a node that has just answered this late the time for a few more answers."""
        if late_seconds >= timeouts.MIN_DELAY_SECONDS:
            self.kept_until = now + timeouts.CROWD_FACTOR * min(late_seconds, timeouts.MAX_LAG_SECONDS)

    def add_probe(self, request_id: int, now: float) -> None:
        self.open_probes[request_id] = now
        if len(self.open_probes) > MAX_OPEN_PROBES:
            del self.open_probes[next(iter(self.open_probes))]

    def add_expired(self, call: Call) -> None:
        self.expired[call.request_id] = call
        if len(self.expired) > MAX_EXPIRED_CALLS:
            del self.expired[next(iter(self.expired))]

    def add_reclaimed(self, calls: list[Call]) -> None:
        if len(self.reclaimed) + len(calls) > MAX_RECLAIMED_CALLS:
            self.reclaimed.clear()
        self.reclaimed.update((call.request_id, call.serial) for call in calls[:MAX_RECLAIMED_CALLS])

    def end_probes(self, first: int, end: int) -> None:
        """Forgets the open probes in a span of request ids."""
        self.open_probes = {each: at for each, at in self.open_probes.items() if not first <= each < end}

    def give_up_watch_port(self, now: float) -> None:
        self.watches_by_channel = True
        self.retry_at = now + timeouts.FIRST_DIRECT_AGAIN_SECONDS

    def take_retry(self, now: float) -> bool:
        """Tells whether it is time to try the direct way again. If so, sets the time of the next attempt."""
        is_due = now >= self.retry_at
        if is_due:
            self.retry_at = now + timeouts.DIRECT_AGAIN_SECONDS
        return is_due
