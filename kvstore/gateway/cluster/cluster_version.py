"""Finds out which cluster version all members know, and lets the leader raise the cluster to it.

In a rolling upgrade, a new rule must not hold before every member can apply it. So the version is a feature
gate in the log: the minimum over all members, which never falls.

Knows the members and messages, and nothing of the rules. Nodes tell each other their versions whenever they
connect. So the first leader of a new cluster knows them, and proposes the raise before any write.
"""

import logging
from collections.abc import Callable, Set
from dataclasses import dataclass

from kvstore.base.codes import CLUSTER_VERSION, FIRST_CLUSTER_VERSION
from kvstore.protocol import NONCE_BYTES
from raft.snapshot_actor_messages import OpenSnapshot

log = logging.getLogger("assent.gateway")


@dataclass(slots=True)
class KnownVersion:
    """gateway to another node's gateway: the newest version that this node knows. A question is answered."""

    version: int
    is_question: bool


@dataclass(slots=True)
class VersionApplied:
    """applier to gateway, at the start and after each change."""

    version: int
    raises: tuple[tuple[int, int, int], ...]  # since the start: (log index, former version, new version)

    @property
    def is_from_log(self) -> bool:
        """False if the version came by a snapshot."""
        return any(new == self.version for _, _, new in self.raises)

    def before(self, index: int) -> int:
        """Returns the version that held before an entry of this node's log."""
        return next((former for at, former, _ in self.raises if index <= at), self.version)


class ClusterVersion:
    """Owned by the gateway."""

    def __init__(self, tell: Callable[[list[str], object], None]) -> None:
        self._tell = tell  # to the gateways of other nodes
        self.applied = CLUSTER_VERSION  # until the applier has told it
        self.known: dict[str, int] = {}  # of the nodes that have told theirs since they connected last

    def note_connection(self, node: str) -> None:
        """The node may have been restarted with another release."""
        self.known.pop(node, None)
        self._tell([node], KnownVersion(CLUSTER_VERSION, True))

    def hear(self, node: str, message: KnownVersion) -> None:
        self.known[node] = message.version
        if message.is_question:
            self._tell([node], KnownVersion(CLUSTER_VERSION, False))

    def tick(self, nodes: Set[str]) -> None:
        """Repeats lost questions. `nodes` are those that this node is connected to, or tries to be."""
        self.known = {node: version for node, version in self.known.items() if node in nodes}
        if unknown := sorted(nodes - self.known.keys()):
            self._tell(unknown, KnownVersion(CLUSTER_VERSION, True))

    def due(self, others: Set[str]) -> int | None:
        """Returns the version to raise to, if there is one. `others` are all other members, with learners."""
        common = min([CLUSTER_VERSION, *(self.known.get(node, FIRST_CLUSTER_VERSION) for node in others)])
        return common if common > self.applied else None


def drop_older_log(ticket: int, version: int) -> OpenSnapshot:
    """Returns the request to replace the log with a snapshot, which nobody reads.

    An earlier release refuses that snapshot with a clear message, whether it joins later or is started on
    this directory. It would apply the log without a word, and get another state.
    """
    log.info("event=cluster_version version=%d", version)
    return OpenSnapshot(ticket, (b"version %d" % version).ljust(NONCE_BYTES), purges=True, is_read=False)
