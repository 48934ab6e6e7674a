"""Whole nodes that take, send and install snapshots while clients write: production actors in memory."""

import pytest

from kvstore import protocol
from kvstore.node.config.settings import NodeSettings
from kvstore.protocol import Results
from raft.core.raft_config import RaftConfig
from tests.unit.kvstore.node.snapshot_cluster import INTERVAL, converge, core_of, machine_of, make, write


def test_each_node_takes_snapshots_and_compacts_its_log() -> None:
    cluster = make(1)
    client = cluster.client(cluster.leader())
    write(client, 5 * INTERVAL)
    cluster.run(0.5)
    for name in cluster.names:
        core = core_of(cluster, name)
        assert core.snapshots.index > 3 * INTERVAL, name
        assert core.log.last_index - core.log.snapshot_index < 3 * INTERVAL
        assert cluster.disks[name].load().first_index == core.log.first_index
    converge(cluster)


def test_status_tells_of_the_newest_snapshot_and_where_the_log_begins() -> None:
    cluster = make(6)
    leader = cluster.leader()
    young = cluster.status(leader)
    assert (young["snapshot_index"], young["snapshot_term"], young["log_first_index"]) == (0, 0, 1)
    write(cluster.client(leader), 3 * INTERVAL)
    cluster.run(0.5)
    for name in cluster.names:
        status, core = cluster.status(name), core_of(cluster, name)
        stored = cluster.disks[name].load()
        assert stored.snapshot is not None and stored.snapshot.index >= 2 * INTERVAL, name
        assert status["snapshot_index"] == stored.snapshot.index
        assert status["snapshot_term"] == stored.snapshot.term == status["term"]
        assert status["log_first_index"] == stored.first_index == core.log.first_index > 1
        assert status["log_bytes"] == core.snapshots.log_bytes
    write(cluster.client(leader), 6, size=6000)
    bytes_after = cluster.status(leader)["log_bytes"]
    assert isinstance(bytes_after, int) and bytes_after > 6000


@pytest.mark.parametrize("seed", range(3))
def test_a_follower_that_was_away_catches_up_by_snapshot_under_load_without_an_election(seed: int) -> None:
    """It missed twice the interval and more; the others are not held up meanwhile."""
    cluster = make(seed)
    leader = cluster.leader()
    client = cluster.client(leader)
    write(client, 10)
    away = next(name for name in cluster.names if name != leader)
    cluster.crash(away)
    write(client, 3 * INTERVAL)
    cluster.run(1.0)
    term = core_of(cluster, leader).term
    needed = core_of(cluster, leader).log.first_index
    assert needed > 2 * INTERVAL
    cluster.start(away)
    before = core_of(cluster, leader).commit_index
    write(client, 3 * INTERVAL)
    assert core_of(cluster, leader).commit_index >= before + 3 * INTERVAL
    converge(cluster)
    assert core_of(cluster, away).snapshots.index >= needed - 1
    assert core_of(cluster, leader).term == term and cluster.leader() == leader
    history = protocol.watch_history_body(b"\0", b"\0", start_revision=2, limit_bytes=4 << 20)
    [there], [here] = (machine_of(cluster, name).query([history]) for name in (leader, away))
    assert there == here  # what happened before the snapshot is known as well


def test_all_three_restart_from_their_snapshots() -> None:
    cluster = make(5)
    client = cluster.client(cluster.leader())
    write(client, 4 * INTERVAL)
    cluster.run(0.5)
    digest = machine_of(cluster, "n1").digest()
    for name in cluster.names:
        cluster.crash(name)
    for name in cluster.names:
        cluster.start(name)
        assert machine_of(cluster, name).applied_index > 3 * INTERVAL - 10
    cluster.leader()
    converge(cluster)
    assert machine_of(cluster, "n1").digest() == digest
    write(cluster.client(cluster.leader()), 2)
    converge(cluster)


def test_reads_on_a_follower_wait_for_the_snapshot_that_it_installs() -> None:
    cluster = make(6)
    leader = cluster.leader()
    client = cluster.client(leader)
    away = next(name for name in cluster.names if name != leader)
    cluster.crash(away)
    write(client, 3 * INTERVAL)
    cluster.run(1.0)
    cluster.start(away)
    reader = cluster.client(away)
    for _ in range(200):
        reader.ask(protocol.READ, [protocol.range_body(b"/00", b"/99", limit=1)])
        cluster.run(0.02)
        answers = [reply for reply in reader.replies() if isinstance(reply, Results)]
        if answers:
            break
    [result] = protocol.split_results(answers[0].blob, 1)
    assert result[:2] == [0, 3 * INTERVAL + 1]


def test_the_receiver_crashes_many_times_in_the_middle(monkeypatch: pytest.MonkeyPatch) -> None:
    """With chunks of few bytes there are many middles."""
    small = RaftConfig(snapshot_interval_entries=INTERVAL, trailing_entries=5, snapshot_chunk_bytes=1000)
    monkeypatch.setattr(NodeSettings, "raft_config", small)
    cluster = make(7)
    leader = cluster.leader()
    client = cluster.client(leader)
    away = next(name for name in cluster.names if name != leader)
    cluster.crash(away)
    write(client, 3 * INTERVAL, size=3000)
    cluster.run(1.0)
    installs = 0
    for turns in range(1, 50):
        cluster.start(away)
        cluster.run(0.01 * turns)
        installs += core_of(cluster, away).snapshots.index > 0
        cluster.crash(away)
    assert 0 < installs < 45
    cluster.start(away)
    write(client, 5)
    converge(cluster)
