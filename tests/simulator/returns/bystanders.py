"""A bare subscriber and a local reader at each node. Neither gets what the node had left behind.

After a clean stop or with a new disk, that is all that it had applied. After a crash, it is what it had
applied a second earlier.
"""

from collections import deque

import msgpack

from kvstore import protocol
from kvstore.gateway.refusals import CATCHING_UP
from tests.simulator.cluster import Cluster, SimulatedNode, watch_endpoint
from tests.simulator.tracing import Violation

LOOK_SECONDS = 0.02
LOOKS_PER_READ = 5
MAY_REPEAT_SECONDS = 1.2
MOD_REVISION = 3  # in the header of a path topic's message


class Bystander:
    """Owned by one run, which calls look() every LOOK_SECONDS."""

    def __init__(self, cluster: Cluster, node: SimulatedNode) -> None:
        self._cluster, self._node = cluster, node
        self._life, self._storage_id = 0, node.storage_id
        self._recent: deque[int] = deque(maxlen=round(MAY_REPEAT_SECONDS / LOOK_SECONDS))  # revisions
        self._past = 0  # the revision that this node has left behind
        self._applied_index = 0  # the highest of its earlier lives
        self._is_rebuilt = False
        self._looks = 0
        self._due: set[int] = set()  # the reads that were sent when the node had all that it had before

    def stopping(self, *, is_clean: bool) -> None:
        self._applied_index = max(self._applied_index, self._node.applier.applied_index)
        if is_clean:
            self._past = max(self._past, self._node.machine.inner.revision)
        elif len(self._recent) == self._recent.maxlen:
            self._past = max(self._past, self._recent[0])

    def look(self) -> None:
        node, memory = self._node, self._cluster.network.memory
        if node.storage_id != self._storage_id:
            self._storage_id, self._is_rebuilt = node.storage_id, True
            self._past = max([self._past, *self._recent])
        if not node.runs:
            return
        if node.life != self._life:
            self._life, self._due = node.life, set()
            self._recent.clear()
            self._link = memory.connect_client(self._cluster.client_endpoint(node.name))
            self._subscriber = memory.connect_subscriber(watch_endpoint(node.name))
            self._subscriber.subscribe(self._cluster.swarm.all_keys[0])
        self._recent.append(node.machine.inner.revision)
        self._judge_events()
        self._judge_answers()
        self._looks += 1
        if self._looks % LOOKS_PER_READ == 0:
            if not self._is_rebuilt and 0 < self._applied_index <= node.applier.applied_index:
                self._due.add(self._looks)
            body = protocol.range_body(b"none")
            self._link.send(protocol.encode_request(protocol.STALE_READ, self._looks, 1000, [body]))

    def _judge_events(self) -> None:
        for _, header, _ in self._subscriber.receive():
            self._cluster.trace.counts["event of a bare subscriber"] += 1
            if (revision := msgpack.unpackb(header)[MOD_REVISION]) <= self._past:
                raise Violation(f"{self._node.name} publishes its past: {revision} after {self._past}")

    def _judge_answers(self) -> None:
        counts, name = self._cluster.trace.counts, self._node.name
        for reply in map(protocol.decode_reply, self._link.receive()):
            if isinstance(reply, protocol.Results):
                counts["local read" if self._node.core.leader_id else "local read without a leader"] += 1
                [[_, revision, *_]] = protocol.split_results(reply.blob, reply.request_count)
                if revision < self._past:
                    raise Violation(f"{name} answers from its past: {revision} after {self._past}")
            elif reply.message == CATCHING_UP.text:
                counts["local read refused during a replay"] += 1
                if reply.first_request_id in self._due and self._past > 1:
                    raise Violation(f"{name} refuses a local read after its replay")
