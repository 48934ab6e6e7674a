"""The clusters of one run with seeds, each with oracles and clients of its own, and their archive.

A run has several after a loss of all data. An old one may return with its volumes, and serve beside the new.
"""

from random import Random
from types import SimpleNamespace
from typing import Any, NamedTuple
from unittest.mock import patch

from kvstore.archive.replay import Rebuilt
from kvstore.node.config.settings import NodeSettings
from kvstore.node.seeded import first_state
from kvstore.state_machine.state_machine import CLUSTER_VERSION, StoreMachine
from raft import Configuration
from raft.disk.file_system import Files
from raft.state_machine import restore_all
from tests.simulator.audience import Audience
from tests.simulator.lessees import Lessees
from tests.simulator.oracles import Oracles
from tests.simulator.workload import Workload
lazy from tests.simulator.seeded.cluster import SeededCluster, SeededNode


class Era:
    """One cluster id. To its clients it stands for the cluster: they reach only the nodes that serve it."""

    def __init__(self, cluster: SeededCluster, cluster_id: int, number: int, rng: Random) -> None:
        self._cluster = cluster
        self._rng = rng
        self.cluster_id = cluster_id
        self.number = number
        self.oracles = Oracles(cluster.trace)
        self.oracles.cluster = cluster
        self.oracles.model.max_sessions = cluster.swarm.max_sessions
        self.restored_from: Era | None = None
        self.has_clients = False  # they come with the first leader

    def __getattr__(self, name: str) -> Any:
        return getattr(self._cluster, name)

    def client_endpoint(self, name: str) -> str:
        return endpoint_of(name, self.number, "client")

    def begin_clients(self) -> None:
        self.has_clients = True
        workload = self.workload = Workload(self, self.oracles, self._rng, f"e{self.number}c")
        self.audience = Audience(self, self.oracles, self._rng, lambda: workload.newest_revision)
        self.lessees = Lessees(workload, self.oracles.model, self._rng)
        for each in (workload, self.audience, self.lessees):
            each.start()

    @property
    def configuration(self) -> Configuration:
        """The last one that was committed."""
        committed = self.oracles.membership.committed
        return committed[-1][1] if committed else Configuration()

    def deciding(self) -> list[Configuration]:
        return self.oracles.membership.deciding(len(self.oracles.committed))

    def may_give_up(self, name: str, storage_id: int) -> bool:
        return self.oracles.is_replaced(name, storage_id) or not self.oracles.has_promised(name, storage_id)


def endpoint_of(name: str, era_number: int, port: str) -> str:
    return f"ipc:///simulated/{name}/{era_number}/{port}"


class _Saved(NamedTuple):
    era: Era
    term: int
    content: list[bytes]


class Archive:
    """Has a state of one cluster, and then of one that was restored from it. Owned by the cluster."""

    def __init__(self) -> None:
        self._saved: _Saved | None = None
        self._successors: dict[int, str] = {}

    def successor_of(self, cluster_id: int) -> str:
        return self._successors.get(cluster_id, "")

    def save(self, leader: SeededNode) -> None:
        machine, era = leader.machine.inner, leader.era
        term = leader.core.log.term_at(machine.applied_index)
        before = era if self._saved is None else self._saved.era
        is_ready = term and machine.cluster_version == CLUSTER_VERSION and not machine.numbering.awaits_bump
        if is_ready and before in (era, era.restored_from):
            if before is not era:
                self._successors[before.cluster_id] = f"{era.cluster_id:016x}"
            self._saved = _Saved(era, term, list(machine.snapshot()))

    def restore(
        self,
        node: SeededNode,
        era: Era,
        storage_id: int,
        settings: NodeSettings,
        members: dict[str, str],
        files: Files,
    ) -> bool:
        """Production's restore, but for the reading of the source and the clock."""
        if self._saved is None:
            return False
        old, term, content = self._saved
        machine = StoreMachine.offline()
        restore_all(machine, content)
        era.restored_from = old
        era.oracles.begin_from(old.oracles, machine.applied_index, node, storage_id)
        rebuilt = Rebuilt(machine, f"{old.cluster_id:016x}", term)
        found = first_state._Found(rebuilt, [], rebuilt.mark.time_ms)
        clock = SimpleNamespace(time=lambda: era.date_of(node))
        with patch.multiple(first_state, _read=lambda _: found, time=clock):
            return first_state._restore(settings, era.cluster_id, storage_id, members, files)
