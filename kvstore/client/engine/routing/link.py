"""One link: an endpoint, its node, and the calls that are under way there.

Connections come and go, but what the client has learned of an endpoint must last, such as its node's name and
health. So a link is a small state machine, with one connection after the other: CLOSED, OPENING until its
node has answered a probe, READY, and CLOSED again.

Calls are sent only on a READY link, and a CLOSED one has none pending. May know: calls, and time as it is
passed in. `failover.py` decides what happens to a link.
"""

from enum import Enum

from kvstore.client.engine import timeouts
from kvstore.client.engine.routing.connection import Connection
from kvstore.client.engine.routing.link_health import LinkHealth
from kvstore.client.ops.call import Call
lazy from kvstore.client.engine.wire.credentials import KeyRefusal


class LinkState(Enum):
    CLOSED = "closed"
    OPENING = "opening"  # not connected yet, or its node has not named its cluster yet
    READY = "ready"


class Link:
    """One endpoint and its node. It lasts as long as the client, with one connection after the other."""

    def __init__(self, endpoint: str) -> None:
        self.endpoint = endpoint
        self.state = LinkState.CLOSED
        self.connection = Connection()  # the present one, or the last one if it is CLOSED
        self.banned_until = float("-inf")
        self.key_refusal: KeyRefusal | None = None  # why its node rejected this client's key
        self.node: str | None = None  # its name, once it is known
        self.is_member = True  # False: it waits to be added, was removed, or is fenced
        self.leader_term = 0  # of the leader that it named last; 0: it named none
        self.watch_endpoint: str | None = None
        self.avoided_until = float("-inf")  # it was slow, so near reads and watches prefer others
        self.pending: dict[int, Call] = {}  # by request id, ascending; all sent on its present connection
        # Likewise, the calls of kind WAIT. Their node owes no answer, so they say nothing of its health.
        self.long_polls: dict[int, Call] = {}
        self.waiting: list[Call] = []  # pinned to this link, to be sent when it is READY
        self.health = LinkHealth(self)
        self.probed_at = 0.0
        self.reclaim_at: float | None = None  # of a former leader: when its pending calls go to the new one
        self.watch_id = 0  # names its node's watch port. 0: not known
        self.is_advertised = False  # its node, and no other, advertises this endpoint: it is no balancer's
        # Connections in a row at which no node answered: those that were given up, and those that ended.
        self.stalls = self.hang_ups = 0
        self.is_relayed = False
        self.had_large_answer = False  # from then on, its requests confirm the answers

    @property
    def is_connecting(self) -> bool:
        """Tells whether it is open, and no node has accepted the connection yet."""
        return self.state is LinkState.OPENING and self.connection.connected_at is None

    def note_expired(self, call: Call) -> None:
        """The node goes on owing the answer to a call whose caller has stopped waiting."""
        connection = self.connection
        if call.on_late is not None:
            connection.add_expired(call)
        connection.unserved_since = min(connection.unserved_since, call.sent_at)
        self.health.note_owing(call.sent_at)

    def may_probe(self, now: float) -> bool:
        """A node that has fallen behind is probed less often: the probes of a crowd are much of its work."""
        backlog_seconds = self.health.backlog_seconds(now)
        pause_seconds = min(timeouts.CROWD_FACTOR * backlog_seconds, timeouts.MAX_LATE_PROBE_SECONDS)
        due_at = max(self._next_probe_at(), self.probed_at + pause_seconds)
        return self.connection.connected_at is not None and now >= due_at

    def _next_probe_at(self) -> float:
        if not self.connection.open_probes:
            return self.probed_at
        is_opening = self.state is LinkState.OPENING
        first_seconds = timeouts.DEAD_SECONDS if is_opening else timeouts.PROBE_LOST_SECONDS
        doubled_seconds = first_seconds * 2 ** (len(self.connection.open_probes) - 1)
        return self.probed_at + min(doubled_seconds, timeouts.MAX_PROBE_LOST_SECONDS)

    def take_waiting(self) -> list[Call]:
        waiting, self.waiting = self.waiting, []
        return waiting

    def pending_between(self, first: int, end: int) -> list[Call]:
        """Returns the pending calls of a span of request ids. A node chose it, so it may have any length."""
        pending = self.long_polls if first in self.long_polls else self.pending
        if end - first <= len(pending):
            return [pending[number] for number in range(first, end) if number in pending]
        return [call for number, call in pending.items() if first <= number < end]
