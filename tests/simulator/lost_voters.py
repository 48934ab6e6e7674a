"""A voter is lost for good, with its machine. A spare must take its place, and nobody asks for that.

An operator sees to it that there is always a spare, also after another silent voter was replaced by it.
"""

from collections.abc import Iterator
from random import Random

from kvstore.protocol.admin import is_spare, join_address, mark_spare
from raft.actor_messages import ChangeConfiguration
from raft.changes import Verb
from raft.core.membership import Configuration
from tests.simulator.cluster import Cluster, SimulatedNode, peer_endpoint


class LostVoters:
    """One at a time: with more of them there might be no majority left. Owned by the nemesis."""

    def __init__(self, cluster: Cluster, rng: Random, tickets: Iterator[int]) -> None:
        self._cluster = cluster
        self._rng = rng
        self._tickets = tickets
        self._recruit: SimulatedNode | None = None  # the last one that was to be a spare
        self._lost: SimulatedNode | None = None  # until it is no member any more

    @property
    def are_replaced(self) -> bool:
        return self._lost is None

    def trouble(self) -> None:
        if self._recruit is None:
            self._recruit = self._cluster.recruit()
            self._look()
        leader = self._cluster.leader()
        if leader is None or self._lost is not None:
            return
        now = leader.core.committed_configuration
        if now is leader.core.configuration and not now.is_joint and _has_spare(now):
            node = self._lost = self._cluster.nodes[self._rng.choice(sorted(now.voters))]
            node.is_lost = True
            self._cluster.trace.say(node.name, "voter lost")
            if node.alive:
                self._cluster.kill(node, power=True)

    def _look(self) -> None:
        """Once in each election timeout, also after the troubles."""
        leader = self._cluster.leader()
        if leader is not None and leader.runs:
            now = leader.core.committed_configuration
            if self._lost is not None and self._lost.name in now.removed:
                self._cluster.trace.say(self._lost.name, "lost voter replaced")
                self._lost = None
            if not _has_spare(now):
                self._add_spare(leader, now)
        self._cluster.schedule.after(self._cluster.swarm.election_seconds, self._look)

    def _add_spare(self, leader: SimulatedNode, now: Configuration) -> None:
        if self._recruit is None or self._recruit.name in now.members | now.removed:
            self._recruit = self._cluster.recruit()
        name = self._recruit.name
        address = join_address(mark_spare(peer_endpoint(name)), self._recruit.storage_id)
        change = ChangeConfiguration(next(self._tickets), Verb.ADD_LEARNER, [name], {name: address}, False)
        self._cluster.post(leader, "replication", change)


def _has_spare(now: Configuration) -> bool:
    return any(is_spare(now.addresses.get(name, "")) for name in now.learners)
