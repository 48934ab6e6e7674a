"""Leader discovery: while no leader is in reach, when to try which node.

Nobody announces a new leader to a client, so the client polls. It probes the connected nodes round robin, one
in each step. The interval is short while an election may be the reason, and then backs off exponentially.
Jitter keeps the clients that have lost the same leader from probing in step.

A new client staggers its connections instead, as Happy Eyeballs does (RFC 8305). Its first node may only be
busy, and thousands of clients that each connect to all nodes would make that worse.

A search is under way if and only if `due_at` is set. It only asks: `pool.py` takes the answers, and
`failover.py` ends it. May know: links, and time as it is passed in.
"""

from kvstore.client.engine import timeouts
from kvstore.client.engine.routing.link import LinkState
lazy from kvstore.client.engine.routing.pool import LinkPool


class LeaderSearch:
    """The schedule of a search: begin(), step() whenever `due_at` has come, end(). Owned by the pool."""

    def __init__(self, links: LinkPool) -> None:
        self._links = links
        self.due_at: float | None = None  # time of the next step; None: there is no search
        self._began_at = 0.0
        self._interval_seconds = timeouts.SEARCH_SECONDS
        self._rotation = 0  # position of the link to probe next

    def begin(self, now: float, *, after_seconds: float = 0.0) -> None:
        """Begins to look for the leader, unless a search is under way."""
        if self.due_at is None:
            self._began_at = now
            self._interval_seconds = timeouts.SEARCH_SECONDS
            self.due_at = now + after_seconds

    def hurry(self, now: float) -> None:
        """Makes the next step due now, because something changed."""
        if self.due_at is not None:
            self.due_at = min(self.due_at, now)

    def seconds(self, now: float) -> float:
        return now - self._began_at if self.due_at is not None else 0.0

    def end(self) -> None:
        """Ends the search, because the leader was found. Links that are not connected yet are closed."""
        self.due_at = None
        for link in self._links.all:
            if link.is_connecting and not link.waiting:
                self._links.close(link)

    def step(self, now: float, *, is_awaited: bool) -> None:
        """Opens closed links, probes one node, and sets the time of the next step."""
        is_long = now - self._began_at > timeouts.SEARCH_IS_LONG_SECONDS
        is_new = self._is_new()
        if now - self._began_at < self._links.margin.for_all():
            pass  # the nodes may have answered, and this process did not read it yet
        elif is_new:
            if not self._is_received(now):  # otherwise the node runs and has much to do, as others may have
                self._links.open_next(now)
        elif not self._awaits_greeting() or now - self._began_at > timeouts.DEAD_SECONDS:
            self._links.open_all(now)
        self._probe_next(now)
        if is_new or self._awaits_greeting():
            self._interval_seconds = timeouts.NEXT_ENDPOINT_SECONDS
        elif is_long:
            is_urgent = is_awaited and self._links.believed_leader is None
            limit_seconds = timeouts.MAX_SEARCH_SECONDS if is_urgent else timeouts.MAX_IDLE_SEARCH_SECONDS
            self._interval_seconds = min(self._interval_seconds * 1.3, limit_seconds)
        else:
            self._interval_seconds = timeouts.SEARCH_SECONDS
        seconds = min(self._interval_seconds, self._links.relayed.seek_leader(now))
        self.due_at = now + seconds * self._links.rng.uniform(0.75, 1.25)

    def _probe_next(self, now: float) -> None:
        count = len(self._links.all)
        for step in range(count):
            position = (self._rotation + step) % count
            link = self._links.all[position]
            if link.state is not LinkState.CLOSED and link.may_probe(now):
                self._links.probe(link, now)
                self._rotation = position + 1
                break

    def _is_new(self) -> bool:
        """Tells whether no node has answered or refused this client yet. The first one may only be busy."""
        return self._links.cluster_id is None and not any(link.connection.refused for link in self._links.all)

    def _is_received(self, now: float) -> bool:
        """Tells whether a node has just accepted the connection, and has not answered yet."""
        calm_seconds = timeouts.DEAD_SECONDS + self._links.margin.for_all()
        limit_seconds = (
            timeouts.SHORT_GREETING_SECONDS if self._links.margin.is_deadline_near else calm_seconds
        )
        return any(
            link.connection.connected_at is not None and now - link.connection.connected_at < limit_seconds
            for link in self._links.all
            if link.state is LinkState.OPENING
        )

    def _awaits_greeting(self) -> bool:
        """Tells whether the leader is known but has not answered yet. It is busy with other new clients, and
        thousands of clients probing all nodes would keep it busy."""
        leader = self._links.believed_leader
        is_unheard = leader is not None and leader.node is None and not leader.connection.refused
        return self._links.needs_leader and is_unheard
