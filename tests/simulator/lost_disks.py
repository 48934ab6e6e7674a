"""A node loses its disk and comes back with an empty one, under its old name. It has forgotten all promises.

It must take part in nothing before its leader is asked to replace the lost member by it. Soon afterwards it
must be what it was. What was on its way from the old disk has arrived when the node starts again.
"""

from collections.abc import Iterator
from random import Random

from kvstore.protocol.admin import split_address
from raft.actor_messages import ChangeConfiguration
from raft.changes import Verb
from tests.simulator.cluster import Cluster, SimulatedNode

QUIET_SECONDS = 1.0


class LostDisks:
    """One at a time: with more of them there might be no majority left. Owned by the nemesis."""

    def __init__(self, cluster: Cluster, rng: Random, tickets: Iterator[int]) -> None:
        self._cluster = cluster
        self._rng = rng
        self._tickets = tickets
        self._node: SimulatedNode | None = None  # the member that lost its disk, until it is back

    @property
    def are_replaced(self) -> bool:
        """Whether all voters vote again."""
        return self._node is None

    def trouble(self) -> None:
        leader = self._cluster.leader()
        if leader is None or self._node is not None:
            return
        now = leader.core.committed_configuration
        if now is not leader.core.configuration or not all(map(_storage_of, now.addresses.values())):
            return  # nobody could know yet that the disk is another one
        others = [node for node in self._cluster.living() if node is not leader]
        if not others:
            return
        node = self._node = self._rng.choice(others)
        self._cluster.kill(node)
        node.lose_disk()
        self._cluster.trace.say(node.name, "disk lost")
        self._cluster.schedule.after(QUIET_SECONDS, lambda: self._bring_back(node))

    def _bring_back(self, node: SimulatedNode) -> None:
        if not node.alive:
            self._cluster.start(node)
        self._ask(node)

    def _ask(self, node: SimulatedNode) -> None:
        """An operator has the member replaced, and asks again until that is done, also after the troubles."""
        leader = self._cluster.leader()
        if leader is not None and leader.runs:
            now = leader.core.committed_configuration
            if node.name in now.voters and _storage_of(now.addresses[node.name]) == node.storage_id:
                self._cluster.trace.say(node.name, "disk replaced")
                self._node = None
                return
            change = ChangeConfiguration(next(self._tickets), Verb.RENEW, [node.name], {}, False)
            self._cluster.post(leader, "replication", change)
        self._cluster.schedule.after(self._cluster.swarm.election_seconds, lambda: self._ask(node))


def _storage_of(address: str) -> int:
    return split_address(address)[1]
