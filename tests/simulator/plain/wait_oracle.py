"""Demands that a node answers a waiting request as soon as its own state gives it a reason.

A client cannot tell a missed wake-up from a slow network, because the events still come when the time is up.
So this oracle notes each request where it reaches a node, and each answer where it leaves.
"""

import json
import math
from dataclasses import dataclass

from actors.memory_transport import MemoryFrame
from tests.simulator.cluster import Cluster, SimulatedNode
from tests.simulator.model import StoreModel
from tests.simulator.plain.asker import Fields
from tests.simulator.plain.followers import GUEST_KEY, GUEST_RIGHT, changes_for
from tests.simulator.tracing import Violation

LOOK_SECONDS = 0.05
MOST_LOOKS = 4  # at an idle node that owes an answer
LATE_SECONDS = 0.25  # by which a wait may exceed its time


@dataclass(slots=True)
class Wait:
    node: SimulatedNode
    life: int
    request: Fields
    is_guest: bool
    ends_at: float = math.inf  # at the latest, by the node's clock
    looks: int = 0


def is_idle(node: SimulatedNode, now: float) -> bool:
    """Tells whether the node has taken all requests, and has none whose read may wait for a leader."""
    is_busy = node.busy_until > now or node.system._transport.ready_ports
    return node.runs and not is_busy and not node.gateway._pending


class WaitOracle:
    """Owned by a run."""

    def __init__(self, cluster: Cluster, model: StoreModel) -> None:
        self._cluster = cluster
        self._model = model
        self._waits: dict[tuple[str, int], Wait] = {}  # by connection and id
        memory = self._memory = cluster.network.memory
        self._deliver, memory.deliver = memory.deliver, self._arrive
        self._route, memory.route = memory.route, self._depart

    def _arrive(self, frame: MemoryFrame) -> None:
        if frame.plane == "request" and frame.parts[0].startswith(b"{"):
            node, request = self._cluster.node_at(frame.endpoint), json.loads(frame.parts[0])
            is_guest = self._memory._keys[frame.source] == GUEST_KEY
            # A node may drop the frame of a key that it does not know.
            if request.get("wait") and node.alive and (not is_guest or self._knows_guest(node)):
                self._waits[frame.source, request["id"]] = Wait(node, node.life, request, is_guest)
        self._deliver(frame)

    def _knows_guest(self, node: SimulatedNode) -> bool:
        return 0 < self._model.guest.key_number <= node.machine.inner.applied_index

    def _depart(self, frame: MemoryFrame) -> None:
        if frame.plane == "reply" and frame.parts[0].startswith(b"{"):
            answer = json.loads(frame.parts[0])
            wait = self._waits.pop((frame.destination, answer["id"]), None)
            if wait is not None and wait.ends_at < math.inf:
                cause = answer.get("error") or ("events" if answer["events"] else "time")
                self._cluster.trace.counts[f"json wait ended by {cause}"] += 1
        self._route(frame)

    def look(self) -> None:
        for name, wait in list(self._waits.items()):
            node = wait.node
            if not node.alive or node.life != wait.life:
                del self._waits[name]
            elif is_idle(node, self._cluster.schedule.now):
                wait.ends_at = min(wait.ends_at, node.clock.now() + wait.request["wait"] + LATE_SECONDS)
                complaint = self._complaint(wait)
                wait.looks = wait.looks + 1 if complaint else 0
                if wait.looks > MOST_LOOKS:
                    raise Violation(f"{node.name} has a wait that {complaint}: {wait.request}")
        self._cluster.schedule.after(LOOK_SECONDS, self.look)

    def _complaint(self, wait: Wait) -> str:
        machine = wait.node.machine.inner
        if wait.is_guest and not machine.users.may(self._model.guest.key_number, GUEST_RIGHT):
            return "outlives its right"
        if changes_for(self._model, wait.request, machine.revision):
            return "missed its wake-up"
        return "outlives its time" if wait.node.clock.now() > wait.ends_at else ""
