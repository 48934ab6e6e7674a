"""A cluster in memory that takes snapshots often, and the parts of its nodes."""

from kvstore import protocol
from kvstore.state_machine.state_machine import StoreMachine
from raft.applier.applier_actor import ApplierActor
from raft.core import Core
from raft.replication.replication_actor import ReplicationActor
from tests.harness.memory_cluster import Caller, MemoryCluster

INTERVAL = 40


def make(seed: int) -> MemoryCluster:
    return MemoryCluster(seed, snapshot_interval_entries=INTERVAL, trailing_entries=5)


def core_of(cluster: MemoryCluster, name: str) -> Core:
    replication = cluster.systems[name]._by_name["replication"].actor
    assert isinstance(replication, ReplicationActor)
    return replication._core


def machine_of(cluster: MemoryCluster, name: str) -> StoreMachine:
    applier = cluster.systems[name]._by_name["applier"].actor
    assert isinstance(applier, ApplierActor) and isinstance(applier._machine, StoreMachine)
    return applier._machine


def write(client: Caller, count: int, size: int = 100) -> None:
    for number in range(count):
        body = protocol.put_body(0, 0, 0, b"/%02d" % (number % 30), b"%d" % number * (size // 3))
        assert client.call(protocol.WRITE, [body])[0][0] == protocol.OK


def converge(cluster: MemoryCluster) -> None:
    for _ in range(40):
        cluster.run(0.1)
        applied = {machine_of(cluster, name).applied_index for name in cluster.systems}
        if len(applied) == 1:
            break
    digests = {machine_of(cluster, name).digest() for name in cluster.systems}
    assert len(applied) == len(digests) == 1
