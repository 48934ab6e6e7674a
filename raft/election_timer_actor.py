"""The election actor: tells replication when to campaign, send heartbeats and check the quorum.

It owns the timeouts, and decides nothing else. A mistake here can cost availability, but never safety: the
core decides who may vote and lead. May know the clock and the messages to replication; nothing of the log.

**A broken connection is a hint.** When a leader's process ends, the kernel closes its connections at once.
The others then campaign without waiting for an election timeout, and clients can write again after a third of
the time. A false hint is harmless: the connection is back within milliseconds, or the next heartbeat ends the
search, and a node that alone lost the leader gets no pre-votes. If a majority loses its connections to a
living leader at the same moment, another node may lead. A leader without power or network breaks no
connection; there the election timeout counts.
"""

import logging
import random
from math import ceil

from actors import Actor, Address
from raft.actor_messages import (
    Campaign,
    CheckQuorumDue,
    HeartbeatDue,
    LeaderContact,
    LeaderIdle,
    LeaderSilent,
    RoleChanged,
    TransferBegun,
    TransferOverdue,
)
from raft.core import Role
from raft.core.errors import BadArgument

log = logging.getLogger("assent.election")

# A higher priority than this does not make a node campaign any sooner.
MAX_PRIORITY = 8
# When the connection to the leader is lost, the vote gate opens after the first of these times, and campaigns
# begin after the second, both in heartbeat intervals. By then a connection that only broke is back, and the
# other nodes have noticed the loss, too.
GATE_OPENS_AFTER_LOSS = 0.3
CAMPAIGN_AFTER_LOSS = 0.4
CAMPAIGN_SPREAD = 1.0  # the nodes campaign at random times within this many further intervals
# Two rounds of votes that take a larger part of an election timeout are logged: with a little more delay, a
# campaign would not be over when the next one begins.
SLOW_VOTES = 0.7
# While no peer needs entries, heartbeats only keep the peers from campaigning. They then come half as often,
# provided that an election timeout still has this many.
MIN_IDLE_HEARTBEATS = 4


class ElectionActor(Actor):
    """One per node. It runs last in a turn, so that it knows of every contact before it decides.

    The `rng` is passed in, so that a simulated run can be repeated.
    """

    name = "election"
    runs_last = True

    def __init__(
        self,
        *,
        election_timeout_seconds: float,
        heartbeat_interval_seconds: float,
        rng: random.Random,
        priority: int = 1,
    ) -> None:
        super().__init__()
        if not 0 < heartbeat_interval_seconds < election_timeout_seconds:
            raise BadArgument(
                f"heartbeat_interval_seconds is {heartbeat_interval_seconds}, and must be above 0 and below "
                f"election_timeout_seconds, which is {election_timeout_seconds}"
            )
        self._election_timeout_seconds = election_timeout_seconds
        self._heartbeat_interval_seconds = heartbeat_interval_seconds
        self._idle_interval_seconds = min(
            2 * heartbeat_interval_seconds,
            max(heartbeat_interval_seconds, election_timeout_seconds / MIN_IDLE_HEARTBEATS),
        )
        self._is_idle = False
        self._rng = rng
        # A higher priority makes the first campaign come sooner, on average. With 0 the core never campaigns.
        self._priority = min(max(priority, 1), MAX_PRIORITY)
        self._role = Role.FOLLOWER.value
        self._term = 0
        self._leader_id: str | None = None
        # Follower and candidate: when to campaign, and when the vote gate opens (None: it is open).
        self._campaign_at = 0.0
        self._gate_opens_at: float | None = None
        # Since the connection to the leader was lost: when this node would have campaigned without the loss
        # (None: the connection is there), and when a message of the leader counts again.
        self._regular_campaign_at: float | None = None
        self._ignores_leader_until = 0.0
        self._campaigned_at: float | None = None  # the last campaign since a leader was last known
        self._has_told_of_slow_votes = False
        # Leader: when the next heartbeat and the next check of the quorum are due.
        self._heartbeat_at = 0.0
        self._check_quorum_at = 0.0
        self._give_up_transfer_at: float | None = None  # None: leadership is not being handed over

    def on_start(self) -> None:
        self._restart_timeout()
        self._schedule()

    def receive(self, batch: list[tuple[Address, object]]) -> None:
        for _, message in batch:
            if type(message) is LeaderContact:
                self._leader_heard(message)
            elif type(message) is RoleChanged:
                self._role_changed(message)
            elif type(message) is LeaderIdle:
                self._is_idle = message.is_idle
            elif type(message) is TransferBegun and message.term == self._term:
                self._give_up_transfer_at = self.now() + self._election_timeout_seconds
        self._schedule()

    def on_deadline(self) -> None:
        now = self.now()
        if self._role == Role.LEADER.value:
            self._lead(now)
        else:
            self._follow(now)
        self._schedule()

    def peer_lost(self, node: str) -> None:
        """The leader's process may have ended, so campaign sooner than after an election timeout.

        The campaign comes after a pause, in which the other nodes notice the loss, and at a random time, so
        that votes do not split. It is called off if the connection is back or the leader is heard. If only
        this node has lost the connection, the others refuse their pre-votes.
        """
        if node != self._leader_id or self._role == Role.LEADER.value:
            return
        if self._regular_campaign_at is not None:
            return  # the early campaign is planned already
        now, interval = self.now(), self._heartbeat_interval_seconds
        spread = interval * CAMPAIGN_SPREAD / self._priority
        self._regular_campaign_at = self._campaign_at
        self._gate_opens_at = self._ignores_leader_until = now + interval * GATE_OPENS_AFTER_LOSS
        early_campaign_at = now + interval * CAMPAIGN_AFTER_LOSS + spread * self._rng.random()
        self._campaign_at = min(self._campaign_at, early_campaign_at)
        self._schedule()

    def peer_found(self, node: str) -> None:
        if node == self._leader_id and self._regular_campaign_at is not None:
            self._regular_campaign_at = None
            self._restart_timeout()
            self._schedule()

    def _leader_heard(self, contact: LeaderContact) -> None:
        if contact.term != self._term or self._role != Role.FOLLOWER.value:
            return
        if self._regular_campaign_at is not None and self.now() < self._ignores_leader_until:
            return  # the leader may have sent this before its process ended
        # This actor may have forgotten the leader by asking for a campaign that replication did not begin.
        self._leader_id = contact.leader_id
        self._regular_campaign_at = None
        self._restart_timeout()

    def _role_changed(self, message: RoleChanged) -> None:
        was_leader = self._role == Role.LEADER.value
        if message.term != self._term or message.leader_id is not None:
            self._regular_campaign_at = None
        self._role, self._term, self._leader_id = message.role, message.term, message.leader_id
        self._give_up_transfer_at = None
        if self._role == Role.LEADER.value:
            if not was_leader:
                now = self.now()
                self._heartbeat_at = now + self._heartbeat_interval_seconds
                self._check_quorum_at = now + self._election_timeout_seconds
                self._tell_of_slow_votes(now)
        else:
            self._restart_timeout()
        if message.leader_id is not None:
            self._campaigned_at = None

    def _tell_of_slow_votes(self, now: float) -> None:
        """Warn of slow votes: only once, and only if this node leads after a campaign of its own."""
        if self._campaigned_at is None or self._has_told_of_slow_votes:
            return
        if self._term == 1:
            return  # a founder holds its first vote back while it waits for the other founders
        took_seconds = now - self._campaigned_at
        if took_seconds > SLOW_VOTES * self._election_timeout_seconds:
            self._has_told_of_slow_votes = True
            log.warning(
                "event=slow_votes seconds=%.3f election_timeout=%.3f remedy=%r",
                took_seconds,
                self._election_timeout_seconds,
                "if the nodes are far apart or their disks are slow, give all of them an election timeout of "
                f"{ceil(10 * took_seconds / SLOW_VOTES) / 10:.1f} s or more",
            )

    def _restart_timeout(self) -> None:
        """Draw a new time between one and two election timeouts, so that split votes end (Raft §5.2).

        A higher priority shortens only the first one after a leader was heard. After a failed campaign, nodes
        of equal priority need the whole spread.
        """
        now = self.now()
        spread = self._rng.random()
        if self._leader_id is not None:
            spread /= self._priority
        self._campaign_at = now + self._election_timeout_seconds * (1.0 + spread)
        if self._regular_campaign_at is not None and self._regular_campaign_at > now:
            # The early campaign has failed. It must not put off the regular one.
            self._campaign_at = min(self._campaign_at, self._regular_campaign_at)
        # Nobody may depose a leader that was heard within the minimum timeout (dissertation 4.2.3).
        self._gate_opens_at = now + self._election_timeout_seconds if self._leader_id is not None else None

    def _lead(self, now: float) -> None:
        # A heartbeat that is almost due goes along with a quorum check, so that an idle leader wakes once.
        if now >= self._heartbeat_at - self._heartbeat_interval_seconds / 8:
            pause_seconds = self._idle_interval_seconds if self._is_idle else self._heartbeat_interval_seconds
            self._heartbeat_at = now + pause_seconds
            self.send_local("replication", HeartbeatDue(self._term))
        if now >= self._check_quorum_at:
            self._check_quorum_at = now + self._election_timeout_seconds
            self.send_local("replication", CheckQuorumDue(self._term))
        if self._give_up_transfer_at is not None and now >= self._give_up_transfer_at:
            self._give_up_transfer_at = None
            self.send_local("replication", TransferOverdue(self._term))

    def _follow(self, now: float) -> None:
        if self._gate_opens_at is not None and now >= self._gate_opens_at:
            self._gate_opens_at = None
            self.send_local("replication", LeaderSilent(self._term))
        if now >= self._campaign_at:
            self._leader_id, self._campaigned_at = None, now
            self._restart_timeout()
            self.send_local("replication", Campaign(self._term))

    def _schedule(self) -> None:
        if self._role == Role.LEADER.value:
            due = min(self._heartbeat_at, self._check_quorum_at)
            self.set_deadline(min(due, self._give_up_transfer_at or due))
        elif self._gate_opens_at is not None:
            self.set_deadline(min(self._gate_opens_at, self._campaign_at))
        else:
            self.set_deadline(self._campaign_at)
