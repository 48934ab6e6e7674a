"""The failure detector of one link: how late its node answers, how long it has been silent, and the verdict.

A client cannot tell a dead node from a slow one, and leaving a slow one adds a handshake to the cluster's
work. So the detector has adaptive timeouts in two stages. A node that owes a result for long is *slow*, which
mainly costs probes. One that sends nothing at all is *dropped*, sooner if other nodes answer. The limit of
silence grows with the node's measured lag, and doubles after each drop, up to a bound.

Only time in which the node owes an answer counts, so an idle link is never suspected. Judging changes
nothing: the caller acts. May know: what its own link is owed, and time as it is passed in.
"""

from enum import Enum

from kvstore.client.engine import timeouts
from kvstore.client.engine.routing.connection import NEVER
lazy from kvstore.client.engine.routing.link import Link


class LinkVerdict(Enum):
    KEEP = "keep"
    SLOW = "slow"  # keep it, but ask the other nodes who leads
    RECLAIM = "reclaim"  # send its pending calls elsewhere
    DROP = "drop"  # do so, and close the link. Its connection may still answer: see `suspected.py`


class LinkHealth:
    """Times one node's answers. Owned by its link, and outlasts its connections."""

    def __init__(self, link: Link) -> None:
        self._link = link
        self.heard_at = 0.0  # when its node last sent anything
        self.gap_ended_at = float("-inf")  # when it last did so after GAP_SECONDS
        self.served_at = 0.0  # when it last answered a call
        self._busy_until = float("-inf")
        self._silence_factor = 1  # for a while after a drop, it may be silent for longer by this factor
        self._silence_factor_until = float("-inf")
        self.answered_probe_at = float("-inf")  # when the last probe was sent that has its answer
        self.lag_noted_at = float("-inf")  # when that answer came
        self._lag_seconds = 0.0
        self._stays_late = False  # a probe was late although it was sent after a late answer
        self._distance_seconds = float("inf")  # the shortest time that any probe has taken

    def judge_greeting(self, now: float) -> LinkVerdict:
        """Judges a link that is not READY. Its node owes a greeting only while it is connected."""
        connected_at = self._link.connection.connected_at
        # A node with thousands of new clients answers a second connection even later.
        seconds = timeouts.SILENT_SECONDS if self._link.waiting else self._factor(now) * timeouts.DEAD_SECONDS
        return LinkVerdict.KEEP if connected_at is None or now - connected_at <= seconds else LinkVerdict.DROP

    def judge_answers(
        self, now: float, margin: timeouts.TimeoutMargin, *, others_answer: bool
    ) -> LinkVerdict:
        """Judges a link that is READY: first by its silence, then by how long it has owed a result."""
        connection, pending = self._link.connection, self._link.pending
        deadline = next(iter(pending.values())).deadline if pending else now
        greeting_seconds = 0.0 if connection.has_served else connection.greeting_seconds
        crowd_seconds = margin.for_node(greeting_seconds, deadline, now)
        if self.silent_seconds(now) > self._silence_limit_seconds(now, others_answer) + crowd_seconds:
            return LinkVerdict.DROP
        unserved_since = min(self._pending_since(), connection.unserved_since, now)  # expired calls count
        seconds = timeouts.SLOW_SECONDS if connection.has_served else timeouts.SLOW_TO_NEW_CLIENTS_SECONDS
        return LinkVerdict.SLOW if now - unserved_since > seconds + crowd_seconds else LinkVerdict.KEEP

    def _silence_limit_seconds(self, now: float, others_answer: bool) -> float:
        is_worse = others_answer and self._link.connection.has_served and now >= self._busy_until
        seconds = self._factor(now) * (timeouts.SILENT_SECONDS if is_worse else timeouts.DEAD_SECONDS)
        if self._stays_late and (lag_seconds := self.lag_seconds(now)) > timeouts.SILENT_SECONDS:
            return max(seconds, timeouts.DEAD_SECONDS + lag_seconds)
        return seconds

    def _factor(self, now: float) -> int:
        return self._silence_factor if now < self._silence_factor_until else 1

    def note_dropped(self, now: float) -> None:
        self._silence_factor = min(2 * self._factor(now), timeouts.MAX_SILENCE_FACTOR)
        self._silence_factor_until = now + timeouts.SILENCE_FACTOR_SECONDS

    def note_owing(self, sent_at: float) -> None:
        """The node owes the answer to a request that is not pending, unless it has sent something since."""
        if sent_at >= self.heard_at:
            self._link.connection.unanswered_since = min(self._unanswered_since(), sent_at)

    def was_late(self, now: float) -> bool:
        return self._lag_seconds >= timeouts.MIN_DELAY_SECONDS or self._link.connection.kept_until > now

    def note_answer(self, sent_at: float, now: float) -> None:
        """A quick answer to a request that was sent after the last late one shows that a stall is over."""
        if now - sent_at < timeouts.MIN_DELAY_SECONDS and sent_at >= self.lag_noted_at:
            self._lag_seconds, self._stays_late = 0.0, False
            self._link.connection.kept_until = float("-inf")

    def note_probe_answered(self, request_id: int, margin: timeouts.TimeoutMargin, now: float) -> None:
        """Takes how long a probe took. After a stall, all answers come at once, and the oldest one counts."""
        connection = self._link.connection
        self.answered_probe_at = max(connection.open_probes[request_id], connection.connected_at or 0.0)
        connection.end_probes(0, request_id + 1)  # an older answer would be out of date
        self._distance_seconds = min(self._distance_seconds, now - self.answered_probe_at)
        seconds = margin.waited_seconds(self.answered_probe_at, now)
        self.note_answer(self.answered_probe_at, now)
        if self.answered_probe_at >= self.lag_noted_at:
            self._stays_late = min(seconds, self.lag_seconds(now)) > timeouts.SLOW_SECONDS
        before_seconds = self._lag_seconds - (now - self.lag_noted_at)
        self._lag_seconds = min(max(seconds, before_seconds), timeouts.MAX_LAG_SECONDS)
        self.lag_noted_at = now

    def lag_seconds(self, now: float) -> float:
        """Returns how long the node has lately taken to answer a probe, which needs no disk and no leader."""
        return self._lag_seconds if now - self.lag_noted_at < timeouts.BUSY_SECONDS else 0.0

    def backlog_seconds(self, now: float) -> float:
        """Returns the part of the lag that the distance does not explain, or 0 if that is small."""
        seconds = self.lag_seconds(now) - self._distance_seconds
        return seconds if self._stays_late and seconds > timeouts.SLOW_SECONDS else 0.0

    def is_slow(self, now: float) -> bool:
        """Tells whether its last probe was answered late, or one is overdue."""
        owed_seconds = now - min(self._link.connection.open_probes.values(), default=now)
        return max(self.lag_seconds(now), owed_seconds) > timeouts.SLOW_PROBE_SECONDS

    def note_reclaimed(self) -> None:
        """The node's silence goes on when its calls are taken back, since it may get them again."""
        self._link.connection.unanswered_since = self._silent_since()

    def silent_seconds(self, now: float) -> float:
        """Returns for how long it has owed an answer, and sent nothing at all."""
        return now - min(self._silent_since(), now)

    def _silent_since(self) -> float:
        return min(max(self._pending_since(), self.heard_at), self._unanswered_since())

    def _pending_since(self) -> float:
        return next(iter(self._link.pending.values())).sent_at if self._link.pending else NEVER

    def _unanswered_since(self) -> float:
        since = self._link.connection.unanswered_since
        return since if since >= self.heard_at else NEVER

    def note_gap(self, now: float) -> None:
        """Called before `heard_at` moves."""
        if now - self.heard_at > timeouts.GAP_SECONDS:
            self.gap_ended_at = now

    def note_late_answer(self, now: float) -> None:
        """Called when a frame arrives after a silence. Marks the node as busy if the answer was slow."""
        self.note_gap(now)
        if self.silent_seconds(now) > timeouts.SLOW_SECONDS:
            self._busy_until = now + timeouts.BUSY_SECONDS
