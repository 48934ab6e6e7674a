"""Sweeps, snapshots and compactions follow the work of entries, and not their number."""

from types import SimpleNamespace

import pytest

from kvstore import protocol
from kvstore.node import store_applier
from kvstore.process.memory_limit import Memory
from kvstore.protocol.transaction_encoding import encode_list, transaction_body
from kvstore.state_machine.state_machine import StoreMachine
from tests.harness.memory_cluster import MemoryCluster

MIB = 1 << 20
FULL = Memory(924 * MIB, 100 * MIB)


def puts(prefix, count):
    """Returns transactions of 100 puts."""
    each = [(protocol.PUT, b"%s/%05d" % (prefix, number), b"v", 0, 0) for number in range(count)]
    lists = [encode_list(each[at : at + 100]) for at in range(0, count, 100)]
    return [transaction_body(0, 0, 0, b"", operations, b"") for operations in lists]


def delete(prefix):
    return protocol.delete_body(0, 0, 0, prefix + b"/", prefix + b"0")


class Node:
    """A cluster of one, and its gauge."""

    def __init__(self):
        self.memory = Memory(100 * MIB, 924 * MIB)
        self.cluster = MemoryCluster(1, 1)
        self.cluster.gauges["n1"] = self
        self.restart()

    def read(self):
        return self.memory

    def restart(self):
        self.cluster.crash("n1")
        self.cluster.start("n1")
        self.cluster.leader()

    def write(self, *bodies):
        for body in bodies:
            assert self.cluster.client("n1").call(protocol.WRITE, [body])[0][0] == protocol.OK

    def status(self):
        self.cluster.run(1.5)
        return self.cluster.status("n1")


@pytest.mark.parametrize("after", [puts(b"b", 5000), [protocol.put_body(0, 0, 0, b"b", bytes(MIB))] * 3])
def test_a_replay_frees_compacted_versions_before_it_has_taken_as_much_again(after):
    machine = StoreMachine.offline()
    machine.apply(1, puts(b"a", 5000) * 2)
    machine.apply(101, [protocol.compact_body(0, 0, 0, machine.revision), *after])
    assert machine.revision == 101 + len(after) and not machine.kept_history().is_sweeping


def test_rewrites_in_few_entries_cause_a_snapshot_and_new_keys_do_not(monkeypatch):
    monkeypatch.setattr(store_applier, "MIN_OUTDATED", 0, raising=False)
    cluster = MemoryCluster(1, 1, snapshot_interval_entries=1000)
    client, indexes = cluster.client(cluster.leader()), []
    for bodies in puts(b"a", 100), puts(b"a", 2000), puts(b"a", 2000) * 2, puts(b"a", 100):
        client.ask(protocol.WRITE, bodies)
        cluster.run(2.0)
        indexes.append(cluster.status("n1")["snapshot_index"])
    assert indexes[0] == indexes[1] < indexes[2] == indexes[3]


@pytest.mark.parametrize(
    ("memory", "keys", "goes"),
    [
        (FULL, 5000, True),
        (FULL, 100, False),
        (Memory(824 * MIB, 200 * MIB), 5000, False),
        (Memory(60 * MIB, MIB, 900 * MIB), 5000, False),
    ],
)
def test_history_goes_early_only_for_a_large_delete_in_a_full_node(memory, keys, goes, caplog):
    node = Node()
    node.write(*puts(b"old", 5000), delete(b"old"), *puts(b"a", keys))
    node.memory = memory
    assert node.status()["compact_revision"] == 0
    node.write(delete(b"a"))
    status = node.status()
    assert status["compact_revision"] == (status["revision"] - 1 if goes else 0)
    assert ("event=history_dropped" in caplog.text) == goes
    node.write(protocol.compact_body(0, 0, 0, status["revision"]))


def test_with_the_last_memory_deletes_wait_for_the_snapshot_that_holds_their_versions():
    node = Node()
    node.write(*puts(b"a", 5000), *puts(b"b", 5000), *puts(b"c", 5000))
    node.memory = Memory(1000 * MIB, 24 * MIB)
    node.status()
    applier = node.cluster.systems["n1"]._by_name["applier"].actor
    applier._snapshots._slices = applier._snapshot()  # nobody asks for its slices
    for prefix in b"a", b"b", b"c":
        node.cluster.client("n1").ask(protocol.WRITE, [delete(prefix)])
        for _ in range(20):
            node.cluster.turn_all()
    assert applier._store.status()["keys"] == 5000
    applier._snapshots.stop_sending()
    assert node.status()["keys"] == 0


def test_a_follower_keeps_no_large_backlog_in_memory():
    cluster = MemoryCluster(1, 3, priorities={"n3": 0}, most_memory_mib=256)
    client = cluster.client(cluster.leader())
    actor = cluster.systems["n3"]._by_name["replication"].actor
    core, bodies = actor._core, actor._bodies
    core.snapshots.note_applier(is_behind=True)
    for _ in range(20):
        client.call(protocol.WRITE, [protocol.put_body(0, 0, 0, b"k", bytes(MIB))])
    stored_index, stored = core.commit_index, core.log.slice(1, core.last_index)
    bodies._is_possible = True  # as with a log on a disk
    bodies._storage = SimpleNamespace(read_entries=lambda first, last: stored[first - 1 : last])
    core.snapshots.note_applier(is_behind=False)
    cluster.run(1.0)
    assert core.log.bodiless_index >= stored_index and cluster.status("n3")["revision"] == 21


def test_a_backlog_does_not_grow_in_memory_while_the_applier_takes_nothing():
    cluster = MemoryCluster(1, 3, priorities={"n3": 0}, most_memory_mib=256)
    client = cluster.client(cluster.leader())
    actor = cluster.systems["n3"]._by_name["replication"].actor
    core, bodies = actor._core, actor._bodies
    bodies._is_possible = True  # as with a log on a disk
    core.snapshots.note_applier(is_behind=True)
    for _ in range(30):
        client.call(protocol.WRITE, [protocol.put_body(0, 0, 0, b"k", bytes(MIB))])
        held = core.log.slice(core.log.first_index, core.last_index)
        assert sum(len(body) for *_, body in held if isinstance(body, bytes)) < 11 * MIB
    assert core.last_index > core.delivered_index + 28
