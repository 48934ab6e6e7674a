"""Nodes that are `raft.Replica`s of a small state machine, each on a data directory."""

from __future__ import annotations

from random import Random

import msgpack

from raft.core.raft_config import RaftConfig
from raft.disk.data_directory import DataDirectory
from raft.replica import Replica, ReplicaSettings
from raft.state_machine import BaseStateMachine, WholeRestorer
from tests.simulator.beginnings.cluster import ListedCluster
from tests.simulator.bounds import bounds_of
from tests.simulator.cluster import CLUSTER_ID, SimulatedNode
from tests.simulator.disk import directory_of
from tests.simulator.nemesis import MAX_NODES
from tests.simulator.rules.witness import Witness
from tests.simulator.watched import WatchedStorage


class Dictionary(BaseStateMachine):
    def __init__(self) -> None:
        self.contents: dict[bytes, bytes] = {}

    def apply(self, first_index, bodies):
        self.contents.update(msgpack.unpackb(body) for body in bodies if body is not None)
        return [None if body is None else b"" for body in bodies]

    def query(self, bodies):
        return [self.contents.get(body, b"") for body in bodies]

    def snapshot(self):
        return iter([msgpack.packb(self.contents)])

    def restorer(self):
        return WholeRestorer(lambda data: setattr(self, "contents", msgpack.unpackb(data)))


class LibraryCluster(ListedCluster):
    """The nodes have no gateway and no store."""

    can_recover = False

    def __init__(self, *arguments) -> None:
        super().__init__(*arguments)
        self._replicas: dict[str, Replica] = {}

    def _build(self, node: SimulatedNode) -> None:
        swarm, name = self.swarm, node.name
        node.is_fenced = False
        node.data = self.ledger.directory(name, node.storage_id)
        directory = DataDirectory(
            directory_of(name), f"{CLUSTER_ID:016x}", name, node.disk, storage_id=f"{node.storage_id:016x}"
        )
        log = directory.open_log(segment_bytes=swarm.segment_bytes, drops_bodies=True)
        directory.open_log = lambda **_: WatchedStorage(log, node, node.watcher)
        everybody = self.addresses_of(f"n{number}" for number in range(1, MAX_NODES + 1))
        replica = self._replicas[name] = Replica(
            name,
            Dictionary(),
            members=self.listed if node.is_founder else everybody,
            joins=not node.is_founder,
            storage=directory,
            transport=self._transport(),
            settings=ReplicaSettings(
                CLUSTER_ID,
                swarm.election_seconds,
                swarm.heartbeat_ms / 1000,
                raft=bounds_of(RaftConfig(), swarm),
            ),
            clock=node.clock,
            rng=Random(node.rng.getrandbits(64)),
        )
        node.system = replica._system
        node.core = node.system._by_name["replication"].actor._core
        node.applier = node.system._by_name["applier"].actor
        node.witness = Witness(self.ledger, node.data, node.core, self.trace)

    def can_answer(self, node: SimulatedNode, names: set[str]) -> bool:
        """A replica has only the addresses in its log, and those that it was started with."""
        knows = not node.is_founder or names <= {*self.listed, *node.core.configuration.members}
        return knows and super().can_answer(node, names)

    def write(self, node: SimulatedNode, key: bytes, value: bytes) -> None:
        self._replicas[node.name].propose(msgpack.packb([key, value]), timeout_seconds=1)
        self._take_turn_at(node, self.schedule.now)

    def read(self, node: SimulatedNode) -> None:
        self._replicas[node.name].ask(b"k", timeout_seconds=1)
        self._take_turn_at(node, self.schedule.now)

    def contents_of(self, node: SimulatedNode) -> dict[bytes, bytes]:
        return node.applier._machine.contents

    def new_machine(self) -> Dictionary:
        return Dictionary()
