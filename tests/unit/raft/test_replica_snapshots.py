"""Snapshots of a machine of one's own: its log is cut, and whoever is behind gets the state instead."""

from contextlib import closing
from pathlib import Path

import pytest

from actors import Address
from examples.sqlite_storage import SqliteStorage
from raft.core.errors import Overloaded
from raft.replica import Replica
from raft.snapshot_actor_messages import SnapshotGone
from tests.unit.raft.replicas import Adder, HandCluster
from tests.unit.raft.snapshot_replicas import SETTINGS, add_up

PATIENCE_SECONDS = 10.0


def first_index(cluster: HandCluster, name: str) -> int:
    return cluster.disks[name].load().first_index


def test_a_restart_begins_with_the_snapshot_and_goes_on_with_the_log() -> None:
    cluster = HandCluster(settings=SETTINGS)
    for _ in range(5):
        add_up(cluster, 60)
    for name in cluster.members:
        cluster.crash(name)
    assert min(first_index(cluster, name) for name in cluster.members) > 100
    for name in cluster.members:
        cluster.start(name)
    assert cluster.finish(cluster.leader().propose(b"1")) == b"301"
    assert cluster.run_until(lambda: {machine.total for machine in cluster.machines.values()} == {301})


def test_who_was_away_for_long_gets_the_state_and_then_the_log() -> None:
    cluster = HandCluster(settings=SETTINGS)
    leader = cluster.leader()
    away = next(name for name in cluster.members if name != leader.node_id)
    cluster.crash(away)
    for _ in range(5):
        add_up(cluster, 60)
    cluster.start(away)
    assert cluster.run_until(lambda: cluster.machines[away].total == 300)
    assert cluster.finish(cluster.replicas[away].ask(b"")) == b"300"
    assert first_index(cluster, leader.node_id) > 100


def test_a_storage_of_ones_own_keeps_snapshots_too(tmp_path: Path) -> None:
    members = {"n1": f"ipc://{tmp_path}/n1"}
    for round_number in range(1, 4):
        storage = SqliteStorage(tmp_path / "n1.sqlite")
        with Replica("n1", Adder(), members=members, storage=storage, settings=SETTINGS) as replica:
            replica.wait_for_leader(PATIENCE_SECONDS)
            for _ in range(120):
                result = replica.apply(b"1", timeout_seconds=PATIENCE_SECONDS)
            assert result == b"%d" % (120 * round_number)
    with closing(SqliteStorage(tmp_path / "n1.sqlite")) as storage:
        recovered = storage.load()
    assert recovered.snapshot is not None and recovered.first_index > 100


def test_a_replica_takes_a_snapshot_when_it_is_told_to_and_says_how_it_is() -> None:
    cluster = HandCluster()
    add_up(cluster, 20)
    for replica in cluster.replicas.values():
        index = cluster.finish(replica.take_snapshot())
        status = cluster.finish(replica.status())
        assert index == status["snapshot_index"] >= 21
        assert (status["applied_index"], status["total"]) == (index, 20)
        assert status["leader"] == cluster.leader().node_id
    again = cluster.leader()
    assert cluster.finish(again.take_snapshot()) == cluster.finish(again.status())["applied_index"]


def test_a_replica_whose_disk_has_no_room_for_a_snapshot_says_so() -> None:
    cluster = HandCluster(size=1)
    add_up(cluster, 1)
    errand = cluster.leader().take_snapshot()
    actor = cluster.leader()._system._by_name["gateway"].actor
    cluster.run_until(lambda: errand.is_proposed)
    actor.receive(
        [(Address("n1", "replication"), SnapshotGone(errand.question.ticket, is_for_want_of_room=True))]
    )
    with pytest.raises(Overloaded):
        errand.outcome()
