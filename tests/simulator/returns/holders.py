"""Holders that renew a lease until they die, and a judge of when leases end.

The judge measures by the true time in which the cluster could answer, which no node knows. It allows each
interruption a moment in both directions, because nodes learn of one only from missing ticks.
"""

from dataclasses import dataclass
from random import Random
from typing import Any, NamedTuple

from kvstore import protocol
from kvstore.protocol import leases
from tests.simulator.cluster import Cluster
from tests.simulator.lessees import Lessee, Lessees
from tests.simulator.oracles import Oracles
from tests.simulator.tracing import Violation
from tests.simulator.workload import Command, Workload

TTLS = (2, 2, 3, 5, 10, 20)
GRACE_SECONDS = 10.0  # as the manual has it
NOTICE_SECONDS = 1.1  # of an interruption, which may count
UNSEEN_SECONDS = 0.7  # before an interruption, which may not count
SLACK_SECONDS = 0.5
WAIT_SECONDS = 0.3  # until a leader that can commit again has sent its entries once more
# An interruption between these two may or may not be taken for an outage.
ORDINARY_SECONDS, OUTAGE_SECONDS = 1.3, 3.0


class Holder(Lessee):
    """Renews each third of its TTL. When it dies, another program takes its place with a new lease."""

    def __init__(self, owner: Lessees, workload: Workload, name: str, rng: Random) -> None:
        super().__init__(owner, workload, name, rng)
        self._ttl_seconds = 0

    def _invent(self) -> list[Command]:
        self._asked_at = self._cluster.schedule.now
        if self._lease and self._rng.random() < 0.8:
            self._on_result, body = self._renewed, leases.keepalive_body([self._lease])
        else:
            self._sequence += 1
            self._on_result, self._ttl_seconds = self._granted, self._rng.choice(TTLS)
            body = leases.grant_body(self._session, self._sequence, self._floor(), self._ttl_seconds)
        return [Command(protocol.WRITE, body, None, self._workload)]

    def _next(self) -> None:
        self.pending = []
        self._attempt += 1
        self._cluster.schedule.after(self._ttl_seconds / 3, self.begin)

    def _refused(self, node: str, refusal: Any) -> None:
        """It waits for its attempt's end, as a program that backs off."""
        if self._rng.random() < 0.5:
            super()._refused(node, refusal)


@dataclass(slots=True)
class Interruption:
    served: float  # seconds of service before it
    tick_index: int  # of the last tick before it
    seconds: float = 0.0
    has_restart: bool = False  # the next leader was not there all the time
    has_forgotten: bool = False  # that leader may have the last tick only in a snapshot, without its count


class Renewal(NamedTuple):
    ttl_seconds: int
    served: float
    interruptions: int  # that had begun before it


class LeaseJudge:
    """Owned by one run, which calls look() at short intervals."""

    def __init__(self, cluster: Cluster, oracles: Oracles) -> None:
        self._cluster, self._oracles, self._model = cluster, oracles, oracles.model
        self._served = 0.0
        self._interruptions: list[Interruption] = []
        self._server: tuple[str, int] | None = None  # the leader that answers, and its term
        self._lives: dict[str, int] = {}  # when the cluster last answered
        self._renewals: dict[int, tuple[int, Renewal]] = {}  # by lease, with the index of the last one
        promises = self._model.expired
        self._model.expired = lambda lease: (promises(lease), self._judge_end(lease))

    def look(self, seconds: float, *, is_stuck: bool) -> None:
        server = None if is_stuck else self._who_answers()
        if self._server is not None and server != self._server:
            self._interruptions.append(Interruption(self._served, self._oracles.times.tick_index))
        if server is None and self._interruptions:
            self._interruptions[-1].seconds += seconds
        elif server is not None:
            if server != self._server and self._interruptions:
                last, node = self._interruptions[-1], self._cluster.nodes[server[0]]
                last.has_restart = self._lives.get(node.name) != node.life
                last.has_forgotten = node.life > 1 and node.core.snapshots.index >= last.tick_index
            self._served += seconds
            self._lives = {node.name: node.life for node in self._cluster.living() if node.core.leader_id}
        self._server = server
        for lease in self._model.leases:
            self._judge_life(lease, self._renewal_of(lease))

    def _who_answers(self) -> tuple[str, int] | None:
        cluster, leader = self._cluster, self._cluster.leader()
        if leader is None or not leader.runs or cluster.network.cut:
            return None
        core = leader.core
        following = {node.name for node in cluster.living() if node.core.leader_id == leader.name}
        is_ready = core.log.term_at(max(leader.applier.applied_index, core.log.snapshot_index)) == core.term
        return (leader.name, core.term) if is_ready and core.configuration.has_quorum(following) else None

    def _renewal_of(self, lease: int) -> Renewal:
        known = self._model.leases[lease]
        if lease not in self._renewals or self._renewals[lease][0] != known.renewed_at:
            renewal = Renewal(known.ttl_seconds, self._served, len(self._interruptions))
            self._renewals[lease] = known.renewed_at, renewal
        return self._renewals[lease][1]

    def _judge_life(self, lease: int, renewal: Renewal) -> None:
        """Graces do not add up, and an ordinary election gives none."""
        since = self._interruptions[max(0, renewal.interruptions - 1) :]
        recent = [each for each in self._interruptions if each.served > renewal.served - GRACE_SECONDS]
        graces = any(each.seconds > ORDINARY_SECONDS or each.has_restart for each in recent)
        graces += sum(each.has_forgotten for each in recent)
        most = renewal.ttl_seconds + UNSEEN_SECONDS * len(since) + GRACE_SECONDS * graces + SLACK_SECONDS
        if (served := self._served - renewal.served) > most:
            raise Violation(f"lease {lease} of {renewal.ttl_seconds} s lives after {served:.1f} s of service")

    def _judge_end(self, lease: int) -> None:
        _, renewal = self._renewals.pop(lease)
        since, ttl_seconds = self._interruptions[renewal.interruptions :], renewal.ttl_seconds
        # The renewal may have waited in the log during an interruption that ended just before it was applied.
        noticed = sum(each.served > renewal.served - WAIT_SECONDS for each in self._interruptions)
        left = ttl_seconds - NOTICE_SECONDS * noticed - SLACK_SECONDS
        if (served := self._served - renewal.served) < left:
            raise Violation(f"an outage used up lease {lease} of {ttl_seconds} s: {served:.1f} s of service")
        if since and (last := since[-1]).seconds > OUTAGE_SECONDS and last.served - renewal.served < left:
            self._cluster.trace.counts["lease ended after an outage"] += 1
            if (served := self._served - last.served) < GRACE_SECONDS - SLACK_SECONDS:
                raise Violation(f"lease {lease} had no grace: it ended {served:.1f} s after an outage")
