"""Nodes on real files keep only their newest commands in memory, and serve the others from the disk."""

from dataclasses import replace

import pytest

from kvstore import protocol
from raft.disk.data_directory import DataDirectory
from tests.harness.memory_cluster import MemoryCluster

HELD_BYTES = 64 << 10


class Frugal(MemoryCluster):
    def __init__(self, root):
        self.root, self.directories = root, {}
        super().__init__(1, 3)

    def start(self, name):
        if name in self.directories:
            self.disks[name].abandon()
            self.directories.pop(name).close()
        self.directories[name] = directory = DataDirectory(self.root / name, "cluster", name)
        self.disks[name] = directory.open_log(segment_bytes=64 << 10, drops_bodies=True)
        super().start(name)
        self.core(name).config = replace(self.core(name).config, max_held_bytes=HELD_BYTES)

    def digest(self, name):
        return self.systems[name]._by_name["applier"].actor._store.digest()

    def held_bytes(self, name):
        return sum(len(body) for _, _, body in self.core(name).log._entries if isinstance(body, bytes))


@pytest.fixture
def filled(tmp_path):
    """A cluster with 400 KB of log, its leader, and a node that has missed all of that."""
    cluster = Frugal(tmp_path)
    leader = cluster.leader()
    away = next(name for name in cluster.names if name != leader)
    cluster.crash(away)
    client = cluster.client(leader)
    for number in range(50):
        body = protocol.put_body(0, 0, 0, b"%d" % number, b"%04d" % number * 2000)
        assert client.call(protocol.WRITE, [body])[0][0] == protocol.OK
    yield cluster, leader, away
    for name, directory in cluster.directories.items():
        cluster.disks[name].abandon()
        directory.close()


def test_a_node_that_lags_gets_entries_from_the_disk_and_applies_them_again_after_a_restart(filled):
    cluster, leader, away = filled
    assert cluster.held_bytes(leader) < 2 * HELD_BYTES
    cluster.start(away)
    cluster.run(2.0)
    assert cluster.digest(away) == cluster.digest(leader) and cluster.core(away).snapshots.index == 0
    other = next(name for name in cluster.names if name not in (leader, away))
    cluster.crash(other)
    cluster.start(other)
    assert cluster.held_bytes(other) < 3 * HELD_BYTES
    cluster.run(2.0)
    assert cluster.digest(other) == cluster.digest(leader)


def test_a_snapshot_stands_in_for_entries_that_cannot_be_read(filled, caplog):
    cluster, leader, away = filled
    for file in (cluster.root / leader / "wal").glob("*.wal"):
        if b"0003" * 100 in (content := file.read_bytes()):
            file.write_bytes(content.replace(b"0003" * 100, b"0004" * 100, 1))
    cluster.start(away)
    cluster.run(8.0)
    assert cluster.digest(away) == cluster.digest(leader) and cluster.core(away).snapshots.index > 0
    assert (caplog.text.count("event=damage_found"), caplog.text.count("event=damage_replaced")) == (1, 1)
