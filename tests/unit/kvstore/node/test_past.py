"""A node does not serve its past, after a restart or a rebuild."""

import pytest

from kvstore import protocol
from kvstore.protocol import Refusal
from kvstore.protocol.admin import ReplaceMember
from raft.replication.commit_saving import SAVE_SECONDS
from tests.harness.memory_cluster import MemoryCluster

PUTS = 30
GET = protocol.range_body(b"/a")


def filled(size: int = 3) -> tuple[MemoryCluster, str]:
    """Returns a cluster whose key has had PUTS values, and a follower if there is one."""
    cluster = MemoryCluster(1, size)
    leader = cluster.leader()
    for number in range(1, PUTS + 1):
        put(cluster, number)
    cluster.run(0.1)
    return cluster, next((name for name in cluster.names if name != leader), leader)


def put(cluster: MemoryCluster, number: int) -> None:
    cluster.client(cluster.leader()).call(protocol.WRITE, [protocol.put_body(0, 0, 0, b"/a", b"%d" % number)])


def one_by_one(monkeypatch: pytest.MonkeyPatch) -> None:
    """Nodes that start from now on apply one entry at a time."""
    monkeypatch.setattr("raft.applier.apply_queue.Share.is_used_up", lambda share: True)
    monkeypatch.setattr(
        "raft.applier.applier_actor.ApplierActor._next_stop", lambda each: each.applied_index + 1
    )


def revisions(caller) -> list[int | None]:
    """Of its answers; None for a refusal."""
    return [
        None if isinstance(reply, Refusal) else protocol.split_results(reply.blob, 1)[0][1]
        for reply in caller.replies()
    ]


def subscriber_of(cluster: MemoryCluster, name: str, topic: bytes = b"/"):
    subscriber = cluster.network.connect_subscriber(f"ipc:///memory/{name}/watch")
    subscriber.subscribe(topic)
    return subscriber


@pytest.mark.parametrize("is_clean", [True, False])
@pytest.mark.parametrize("size", [1, 3])
def test_a_restarted_node_publishes_only_what_is_new(size: int, is_clean: bool) -> None:
    cluster, name = filled(size)
    if is_clean:
        cluster.systems.pop(name).close()
    else:
        cluster.run(SAVE_SECONDS)
        cluster.crash(name)
    cluster.start(name)
    subscriber = subscriber_of(cluster, name)
    put(cluster, PUTS + 1)
    cluster.run(0.5)
    assert [value for _, _, value in subscriber.receive()] == [b"%d" % (PUTS + 1)]


def test_during_a_replay_the_status_is_answered_and_a_local_read_waits_or_is_refused(monkeypatch) -> None:
    """Afterwards the node serves local reads, though it has no majority."""
    cluster, name = filled()
    for each in cluster.names:
        cluster.systems.pop(each).close()
    one_by_one(monkeypatch)
    cluster.start(name)
    reader, answers = cluster.client(name), []
    greeted = subscriber_of(cluster, name, protocol.CLUSTER_TOPIC)
    assert cluster.status(name)["applied_index"] < PUTS
    assert greeted.receive() == []
    for _ in range(2 * PUTS):
        reader.ask(protocol.STALE_READ, [GET])
        cluster.turn_all()
        cluster.clock.advance(0.1)
        answers += revisions(reader)
    assert answers[0] is None and answers[-1] == PUTS + 1
    assert set(answers) == {None, PUTS + 1}
    assert greeted.receive()


def test_a_node_that_lost_its_disk_serves_nothing_until_it_has_caught_up() -> None:
    cluster, name = filled()
    cluster.crash(name)
    cluster.lose_disk(name)
    cluster.start(name)
    subscriber, reader = subscriber_of(cluster, name), cluster.client(name)
    reader.ask(protocol.STALE_READ, [GET])
    cluster.run(1.0)
    assert revisions(reader) == [None]
    cluster.change(ReplaceMember(name, name, ""))
    put(cluster, PUTS + 1)
    reader.ask(protocol.STALE_READ, [GET])
    cluster.run(0.5)
    assert [value for _, _, value in subscriber.receive()] == [b"%d" % (PUTS + 1)]
    assert revisions(reader)[0] >= PUTS + 1


def test_only_the_last_commit_before_a_pause_costs_a_sync_of_its_own(monkeypatch) -> None:
    cluster, name = filled(1)
    syncs, disk = [], cluster.disks[name]
    monkeypatch.setattr(disk, "sync", lambda sync=disk.sync: (syncs.append(1), sync()))
    for number in range(10):
        put(cluster, number)
        cluster.run(SAVE_SECONDS / 2)
    assert len(syncs) == 10
    cluster.run(5 * SAVE_SECONDS)
    assert len(syncs) == 11
