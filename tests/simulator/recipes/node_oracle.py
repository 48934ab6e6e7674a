"""Demands that no waiter sleeps while its node has a job or slot for it, and that no lease outlives its put.

A waiter asks again when its time is up, so a missed wake-up only looks like a slow network to it.
"""

from typing import Any

from kvstore.protocol.command_decoding import decode_read
from tests.simulator.cluster import DATE, Cluster, SimulatedNode
from tests.simulator.model import untagged
from tests.simulator.plain.wait_oracle import LATE_SECONDS, LOOK_SECONDS, MOST_LOOKS, is_idle
from tests.simulator.tracing import Violation
from tests.unit.kvstore.state_machine.plain_locks import WAITING
from tests.unit.kvstore.state_machine.recipes.plain_places import UNCLAIMED, place_of
from tests.unit.kvstore.state_machine.recipes.plain_recipes import OWN_LEASES, SPARE_LEASES


class NodeOracle:
    """Owned by a run. Delayed jobs count only where the cluster's date is right."""

    def __init__(self, cluster: Cluster, *, trusts_dates: bool) -> None:
        self._cluster, self._trusts_dates = cluster, trusts_dates
        self._looks: dict[Any, int] = {}  # by waiter: how often its idle node has owed it an answer

    def look(self) -> None:
        for node in self._cluster.living():
            if node.serves and is_idle(node, self._cluster.schedule.now):
                machine = node.machine.inner
                for lease in machine.leases.ids():
                    if (lease >= OWN_LEASES or lease in SPARE_LEASES) and not machine.store.leased_keys(
                        lease
                    ):
                        raise Violation(f"{node.name} has kept the lease {lease} of a put without its key")
                for waiter in node.gateway._lock_waiters._waiters:
                    self._look_at(node, waiter)
        self._cluster.schedule.after(LOOK_SECONDS, self.look)

    def _look_at(self, node: SimulatedNode, waiter: Any) -> None:
        _, *place, _ = decode_read(untagged(waiter.body))
        records = {record[0]: record for record in node.machine.inner.store.range(b"/r/", b"/r0").records}
        now_ms = round(1000 * (DATE + self._cluster.schedule.now)) * self._trusts_dates
        self._cluster.trace.counts[f"recipe {'slot' if place[1] else 'job'} awaited"] += 1
        if place_of(records, *place, now_ms)[0] not in (WAITING, UNCLAIMED):
            complaint = "missed its wake-up"
        elif node.clock.now() > waiter.until + LATE_SECONDS:
            complaint = "outlives its time"
        else:
            return
        self._looks[waiter] = self._looks.get(waiter, 0) + 1
        if self._looks[waiter] > MOST_LOOKS:
            raise Violation(f"{node.name} has a wait for a place that {complaint}: {place}")
