"""Failover: what a client does when a connection ends, a node is slow or silent, or another node leads.

The end of a connection and a refusal are reported at once. But a frozen or cut-off leader reports nothing. So
a periodic health check has `link_health.py` judge each link that owes answers, and this file acts on the
verdict. Whatever may have changed the leader ends in follow_leader(), which begins or ends the search.

A link is closed only after its calls were taken back, so that none is lost with it. The calls stay with the
core, which is asked to send them elsewhere or to fail them.

May know: links, and time as it is passed in.
"""

from typing import Any

from kvstore import protocol
from kvstore.client.engine import timeouts
from kvstore.client.engine.calls.backoff import FIRST_BACKOFF_SECONDS, MAX_BACKOFF_SECONDS
from kvstore.client.engine.calls.pending import PendingCalls
from kvstore.client.engine.routing.link import Link, LinkState
from kvstore.client.engine.routing.link_health import LinkVerdict
from kvstore.client.errors import KeyRefused
from kvstore.client.results import State, decode_status
from kvstore.protocol import channels
lazy from kvstore.client.engine.core import ClientCore
lazy from kvstore.client.engine.wire.credentials import KeyRefusal


class Failover:
    """Takes the events of connections, and runs the timers of checks and searches. Owned by the core."""

    def __init__(self, core: ClientCore, pending_calls: PendingCalls) -> None:
        self._core, self._links, self._pending_calls = core, core.links, pending_calls
        self._redirected_at = float("-inf")
        self.check_at: float | None = None  # when to check the links next; None if nothing is pending
        self.is_check_deferred = False  # that is later than usual, because only long polls are under way
        self._last_link: Link | None = None  # the link used for reads when a leader was last known
        self._last_term = 0
        self._owing: set[Link] = set()  # an answer to a call that was given up since the last check

    def start(self, now: float) -> None:
        """Connects to the first endpoint, and to the others too if the first does not answer soon."""
        first = self._links.all[0]
        if first.state is LinkState.CLOSED:
            self._links.open(first, now)
        self._links.search.begin(now, after_seconds=timeouts.GRACE_SECONDS)

    def need_leader(self, now: float) -> None:
        """Connects to the leader, now that a call needs it."""
        self._links.connect_to_leader(now)
        if self._links.believed_leader is not None and self._links.leader() is None:
            self._links.search.begin(now, after_seconds=timeouts.GRACE_SECONDS)

    def follow_leader(self, now: float) -> None:
        """Starts or ends the search for the leader, and moves calls from the old leader to the new one.

        Called whenever the leader may have changed. A follower suffices until a call needs the leader itself.
        """
        link = self._links.for_reads()
        if link is None or (self._links.needs_leader and link is not self._links.leader()):
            self._links.search.begin(now)
            if link is None and self._core.state is State.CONNECTED:
                self._core.state_tracker.note_loss(now)
            return
        if self._links.search.due_at is not None:
            self._links.search.end()
        self._links.suspected.close_unawaited()
        last, self._last_link = self._last_link, link
        if self._last_term != self._links.leader_term:
            self._last_term = self._links.leader_term
            self._core.backoff.end_back_off()  # the pause came from a refusal in an earlier term
        if last is not None and last is not link and (last.pending or last.long_polls):
            last.reclaim_at = self._reclaim_time(last, now)
            self.check_link(last, now)
        self._core.state_tracker.note_leader(self._links.leader_term, now)
        if self._core.state is State.SUSPENDED:
            self.check_soon(now)  # keep checking until the state leaves SUSPENDED

    def _reclaim_time(self, link: Link, now: float) -> float:
        """Returns when the pending calls of a former leader go to the new one: at once if the former one is
        silent. So they do from a relayed link to the same node, or later writes would overtake them."""
        leader = self._links.believed_leader
        if link.is_relayed and leader is not None and leader.node == link.node:
            return now
        if any(number in link.connection.reclaimed for number in link.pending):
            return now  # the connection was given up before, so later writes may wait in the queue
        is_silent = now - link.health.heard_at > timeouts.RECLAIM_SECONDS
        return now if is_silent else now + timeouts.RECLAIM_SECONDS

    def redirect(self, link: Link, refusal: protocol.Refusal, now: float) -> None:
        """A node refused calls that are for the leader. Decides which node gets them now, and when."""
        if refusal.code != protocol.OVERLOADED:
            link.leader_term = 0  # send it no reads until it names a leader again
            self._core.state_tracker.note_failure(self._links.leader_term, now)
        if refusal.code == protocol.NOT_LEADER:
            self._links.connect_to_leader(now)
            is_redirect = self._links.on_hint(link, refusal.leader_name, refusal.leader_endpoint, now)
            # Two nodes may each name the other as leader. A pause keeps calls from bouncing between them.
            if not is_redirect or now - self._redirected_at < FIRST_BACKOFF_SECONDS:
                self._core.backoff.back_off(now)
            self._redirected_at = now
        else:
            if link is self._links.believed_leader and refusal.code != protocol.OVERLOADED:
                self._links.believed_leader = None  # if it does still lead, its next STATUS says so
            self._core.backoff.back_off(now)
        self.follow_leader(now)

    def on_probe(self, link: Link, result: list[Any], now: float) -> None:
        if result[0] != protocol.OK:
            return
        if not self._links.on_status(link, decode_status(result), now):
            self._drop(link, now, self._links.mismatch)
            if self._links.is_representative(link) and self._is_banned_everywhere(now):
                self._core.end_all_calls()
                self._core.on_rejected()
            elif self._links.is_representative(link) and self._links.first_ready() is None:
                self._core.state_tracker.note_other_cluster(self._links.mismatch)
        self.follow_leader(now)
        if self._links.search.due_at is None:
            self._links.close_duplicates()

    def _is_banned_everywhere(self, now: float) -> bool:
        """A link that is only closed between two attempts may still lead to the client's own cluster."""
        return all(
            link.state is LinkState.CLOSED
            and (now < link.banned_until or not self._links.is_representative(link))
            for link in self._links.all
        )

    # -- connections come and go -------------------------------------------------------------------------

    def on_connected(self, connection: int, now: float) -> None:
        self._links.suspected.close_if_overtaken(connection)
        link = self._links.by_connection.get(connection) or self.restore(connection, now)
        if link is not None:
            self._links.on_connected(link, now)
            self.check_soon(now)

    def on_refused(self, connection: int, now: float) -> None:
        """An attempt to connect failed. The wire goes on trying, but drops what was sent."""
        self._links.suspected.close(connection)
        if (link := self._links.by_connection.get(connection)) is None:
            return
        link.key_refusal = None
        if link.connection.note_refusal():
            self._links.search.hurry(now)
            self._end_if_rejected()
        self._core.fail_waiting(link)
        if self._links.search.due_at is None and not link.waiting:
            self._links.close(link)  # no leader search and no call needs this link

    def on_lost(self, connection: int, now: float) -> None:
        """A connection ended. Closes it, and decides whether to open another one."""
        self._links.suspected.close(connection)
        if (link := self._links.by_connection.get(connection)) is None:
            return
        self._links.counters["connections_lost"] += 1
        if self._links.relayed.tries_again(link):
            self.redial(link, now)
            return
        connected_at = link.connection.connected_at
        is_brief = connected_at is None or now - connected_at < MAX_BACKOFF_SECONDS
        self._drop(link, now)
        if not is_brief:
            self._links.search.hurry(now)  # look for a node at once, unless this one hung up right away
        self.follow_leader(now)

    def on_key_refused(self, connection: int, refusal: KeyRefusal, now: float) -> None:
        """Handles a node's refusal of this client's keys. While keys change, other nodes may accept them."""
        self._links.suspected.close(connection)
        if (link := self._links.by_connection.get(connection)) is None:
            return
        self._links.counters["keys_refused"] += 1
        self._links.on_key_refused(link, refusal, now)
        self._drop(link, now, KeyRefused((link.endpoint,), refusal.reason))
        self._links.search.hurry(now)
        self.follow_leader(now)
        if self._links.for_reads() is None:
            self._core.state_tracker.note_refusal(self._links.rejection, now)
        self._end_if_rejected()

    def _end_if_rejected(self) -> None:
        """Tells callers and watches at once if no node accepts the keys of this client."""
        if self._links.is_rejected:
            self._core.end_all_calls()
            self._core.on_rejected()

    def _drop(self, link: Link, now: float, why: Exception | None = None) -> None:
        """Closes a link. Its calls go to other nodes, except those pinned to it, which fail."""
        self._drop_channels(link, now)
        self._core.reclaim(link)
        self._core.fail_waiting(link, why)
        self._links.close(link)

    def restore(self, connection: int, now: float) -> Link | None:
        """Reinstates a connection that was given up but proved only slow. Returns its link, or None."""
        if connection not in self._links.suspected.by_connection:
            return None
        if calls := self._links.suspected.restore(connection, now):
            self._core.resume(calls)
            self.check_soon(now)
        self.follow_leader(now)
        return self._links.by_connection.get(connection)

    def redial(self, link: Link, now: float, *, may_be_slow: bool = False) -> None:
        """Reconnects a link without pending calls, so that a load balancer may choose another node."""
        self._links.counters["redials"] += 1
        if may_be_slow:
            self._links.suspected.keep(link, now)
        was_ready = link.state is LinkState.READY
        self._drop_channels(link, now)
        if link.long_polls:
            self._core.reclaim(link)
        self._links.close(link)
        self._links.open(link, now)
        if was_ready:
            self.follow_leader(now)

    def _drop_channels(self, link: Link, now: float) -> None:
        stays_open = link.connection.number in self._links.suspected.by_connection
        for channel in sorted(link.connection.channels):
            if (relayed := self._links.by_connection.get(channel)) is not None:
                if stays_open:
                    self._links.suspected.keep(relayed, now)
                self._drop(relayed, now)
            else:
                if stays_open:  # an empty frame ends the channel at the node
                    self._links.send(link, channels.request_head(channel, channels.OWN_WATCHES))
                self._core.ended_channels.append(channel)
        link.connection.channels.clear()

    # -- links that are connected but useless ------------------------------------------------------------

    def on_time(self, now: float) -> None:
        if self.check_at is not None and now >= self.check_at:
            self._note_time(now, self.check_at)
            self._check_all(now)
        search = self._links.search
        if search.due_at is not None and now >= search.due_at and not self._core.is_closed:
            self._note_time(now, search.due_at)
            for link, may_be_slow in self._links.relayed.to_redial(now):
                self.redial(link, now, may_be_slow=may_be_slow)
            search.step(now, is_awaited=self._pending_calls.outstanding > 0)

    def _note_time(self, now: float, due_at: float) -> None:
        self._links.margin.note_awake(now)
        if not self._pending_calls.outstanding:
            due_at = now  # an idle blocking client runs no timers, so being late is no stall
        self._links.margin.note_time(now, due_at, self._pending_calls.next_deadline())

    def check_soon(self, now: float) -> None:
        soon = now + timeouts.CHECK_SECONDS
        self.check_at, self.is_check_deferred = min(self.check_at or soon, soon), False

    def check_later(self, link: Link, now: float) -> None:
        """Checks a link once, when the sockets have been read: its answer may be there already."""
        self._owing.add(link)
        self.check_soon(now)

    def _check_all(self, now: float) -> None:
        """Finds links that are connected but useless: half open, or to a stopped node or a former leader."""
        needs_check = False
        for link in self._links.all:
            owes_greeting = link.state is LinkState.OPENING and link.connection.connected_at is not None
            if link.pending or owes_greeting or link in self._owing:
                self.check_link(link, now)
                needs_check = True
            elif link.long_polls:
                needs_check |= self._check_long_polls(link, now)
            elif any(not call.done for call in link.waiting):
                needs_check = True
                if self._links.relayed.gives_up_opening(link, now) or self._links.relayed.is_stuck(link, now):
                    self.redial(link, now, may_be_slow=True)
            elif link.state is LinkState.READY and link.connection.open_probes:
                needs_check |= now - link.probed_at < timeouts.MAX_LAG_SECONDS  # to time the answer
        self._owing.clear()
        self._links.refresh(now)
        self.check_at = now + timeouts.CHECK_SECONDS if needs_check or self._core.in_flight else None
        heard = [link.health.heard_at for link in self._links.all if link.long_polls]
        self.is_check_deferred = self.check_at is None and bool(heard)
        if self.is_check_deferred:
            self.check_at = max(min(heard) + timeouts.QUIET_SECONDS, now + timeouts.CHECK_SECONDS)
        self.follow_leader(now)

    def _check_long_polls(self, link: Link, now: float) -> bool:
        """Probes a quiet node, and judges it by that probe alone. Returns whether an answer is owed."""
        if now - link.health.heard_at >= timeouts.QUIET_SECONDS and link.may_probe(now):
            self._links.probe(link, now)
            link.health.note_owing(now)
        if link.health.silent_seconds(now) > timeouts.SLOW_SECONDS:
            self._on_slow(link, now)
        self.check_link(link, now)
        return bool(link.connection.open_probes) or link.reclaim_at is not None

    def check_suspect(self, link: Link, now: float) -> None:
        """Checks a link as if a call were pending on it. Called repeatedly while a watch is silent."""
        self._links.margin.note_awake(now)
        if link.state is LinkState.READY and link.connection.open_probes:
            link.health.note_owing(link.probed_at)
            self.check_link(link, now)
            if not link.connection.number:  # check_link() has closed the link
                self.follow_leader(now)

    def check_link(self, link: Link, now: float) -> None:
        """Acts on the verdict on a link that owes answers."""
        verdict = self._links.judge(link, now)
        if verdict is LinkVerdict.SLOW:
            self._on_slow(link, now)
        elif verdict is LinkVerdict.RECLAIM:
            self._core.reclaim(link, is_connected=True)
        elif verdict is LinkVerdict.DROP:
            link.health.note_dropped(now)
            self._links.counters["silent_links"] += 1
            self._links.suspected.keep(link, now)
            self._drop(link, now)

    def _on_slow(self, link: Link, now: float) -> None:
        is_silent = link.health.silent_seconds(now) > timeouts.SLOW_SECONDS
        self._links.connect_to_leader(now)  # a node that follows it may have much to apply yet
        self._links.probe_others(now, timeouts.CHECK_SECONDS if is_silent else timeouts.SLOW_PROBE_SECONDS)
        if self._links.prefers_near and self._links.leader() not in (None, link):
            link.avoided_until = now + timeouts.AVOID_SECONDS
            if now - link.health.served_at > timeouts.SLOW_SECONDS:
                self._core.reclaim(link, is_connected=True)
