"""The keepers of several nodes' leases around one log, with a time that the test moves on."""

import random
from math import inf

from kvstore import protocol
from kvstore.protocol import leases as bodies
from kvstore.state_machine.lease_expiry import GRAIN_SECONDS, LOOK_SECONDS, LeaseExpiry
from raft.state_machine import Moment
from tests.unit.kvstore.state_machine.lease_log import LeaseLog

ASK_SECONDS = 0.25  # as the applier's tick
LATE_SECONDS = LOOK_SECONDS + GRAIN_SECONDS + 0.005
ELECTION_TIMEOUT_SECONDS = 0.4  # the default


class Cluster:
    """A log and the keepers of its nodes, with clocks that have nothing in common."""

    def __init__(self, nodes: int = 2, seed: int = 0, drift: float = 0.0) -> None:
        self.log = LeaseLog()
        self.chance = random.Random(seed)
        self.keepers = [LeaseExpiry(self.log.machine) for _ in range(nodes)]
        self.offsets = [self.chance.uniform(-1e5, 1e5) for _ in range(nodes)]
        self.rates = [self.chance.uniform(1.0 - drift, 1.0 + drift) for _ in range(nodes)]
        self.seconds = 0.0
        self.leader: int | None = None
        self._ask_at = 0.0
        self.stuck: list[bytes] | None = None  # what the leader has proposed, while it cannot commit
        for node, keeper in enumerate(self.keepers):
            keeper.was_applied(self.came(node))

    def clock(self, node: int) -> float:
        return self.offsets[node] + self.rates[node] * self.seconds

    def came(self, node: int) -> list[Moment]:
        """All that there is came just now."""
        return [(self.log.machine.applied_index, self.clock(node))]

    def lead(self, node: int | None) -> None:
        self.leader = node
        if node is not None:
            self.keepers[node].begin_leading()

    def restart(self, node: int) -> None:
        self.keepers[node] = LeaseExpiry(self.log.machine, found_index=self.log.machine.applied_index)
        self.keepers[node].was_applied(self.came(node))

    def apply(self, *bodies: bytes) -> None:
        """On all nodes at once."""
        if bodies:
            self.log.apply(*bodies)
            for node, keeper in enumerate(self.keepers):
                keeper.was_applied(self.came(node))

    def grant(self, ttl_seconds: int, lease: int) -> None:
        self.apply(bodies.grant_body(0, 0, 0, ttl_seconds, lease))

    def keep_alive(self, lease: int) -> bool:
        is_there = self.log.keep_alive(lease) != [0]
        self.apply(bodies.keepalive_body([lease]))
        return is_there

    def wanted(self) -> list[bytes]:
        if self.leader is None:
            return []
        return self.keepers[self.leader].due_commands(self.clock(self.leader))

    def due_at(self) -> float:
        """When the leader's keeper wants to be asked, by the true time."""
        at = self.keepers[self.leader].due_at() if self.leader is not None else None
        if at is None or self.leader is None:
            return inf
        return (at - self.offsets[self.leader]) / self.rates[self.leader]

    def run(self, seconds: float) -> None:
        """Whatever is wanted is applied at once."""
        until = self.seconds + seconds
        while self.seconds < until:
            if self.seconds >= min(self._ask_at, self.due_at()):
                if self.seconds >= self._ask_at:
                    self._ask_at = self.seconds + ASK_SECONDS
                if self.stuck is None:
                    self.apply(*self.wanted())
                else:
                    self.stuck += self.wanted()
            self.seconds = max(self.seconds, min(until, self._ask_at, self.due_at() + 1e-6))

    def commit_again(self) -> None:
        proposed, self.stuck = self.stuck or [], None
        self.apply(*proposed)

    def run_until_ended(self, lease: int, most_seconds: float = 100.0) -> float:
        until = self.seconds + most_seconds
        while lease in self.log.ids():
            assert self.seconds < until, "it has not ended"
            self.run(0.01)
        return self.seconds


def expiries(commands: list[bytes]) -> list[bytes]:
    return [body for body in commands if body[2] != protocol.LEASE_TICK]
