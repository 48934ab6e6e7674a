"""Settings and commands with which replicas soon take snapshots."""

from raft.core.raft_config import RaftConfig
from raft.replica import ReplicaSettings
from tests.unit.raft.replicas import HandCluster

SETTINGS = ReplicaSettings(
    raft=RaftConfig(snapshot_interval_entries=50, trailing_entries=10, snapshot_chunk_bytes=4096)
)


def add_up(cluster: HandCluster, count: int) -> None:
    commands = [cluster.leader().propose(b"1") for _ in range(count)]
    for command in commands:
        cluster.finish(command)
    cluster.run(0.3)
