"""Demands that a node answers a waiting contender as soon as its own state gives it a reason.

A contender asks again when its time is up, so a missed wake-up only looks like a slow network to it.
"""

from typing import Any

from kvstore.protocol.command_decoding import decode_read
from kvstore.protocol.users import split_user_tag
from tests.simulator.cluster import Cluster, SimulatedNode
from tests.simulator.plain.followers import GUEST_RIGHT
from tests.simulator.plain.wait_oracle import LATE_SECONDS, LOOK_SECONDS, MOST_LOOKS, is_idle
from tests.simulator.tracing import Violation
from tests.unit.kvstore.state_machine.plain_locks import WAITING, state_of


class TurnOracle:
    """Owned by a run."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._looks: dict[Any, int] = {}  # by waiter: how often its idle node has owed it an answer

    def look(self) -> None:
        for node in self._cluster.living():
            if node.serves and is_idle(node, self._cluster.schedule.now):
                for waiter in node.gateway._lock_waiters._waiters:
                    self._look_at(node, waiter)
        self._cluster.schedule.after(LOOK_SECONDS, self.look)

    def _look_at(self, node: SimulatedNode, waiter: Any) -> None:
        machine, (user, body) = node.machine.inner, split_user_tag(waiter.body)
        _, *place, _ = decode_read(body)
        role = "learner" if node.name in node.core.configuration.learners else "voter"
        self._cluster.trace.counts[f"lock awaited at a {role}"] += 1
        if user and not machine.users.may(user, GUEST_RIGHT):
            complaint = "outlives its right"
        elif state_of(machine.store.range(b"/m/", b"/m0").records, *place) != WAITING:
            complaint = "missed its wake-up"
        elif node.clock.now() > waiter.until + LATE_SECONDS:
            complaint = "outlives its time"
        else:
            return
        self._looks[waiter] = self._looks.get(waiter, 0) + 1
        if self._looks[waiter] > MOST_LOOKS:
            raise Violation(f"{node.name} has a wait for a lock that {complaint}: {place}")
