"""A node never looks for garbage that is old (kvstore/process/memory.py): what it drops must be part of
no cycle."""

import gc

from kvstore import protocol
from kvstore.protocol.admin import AddMember, MoveLeader, RemoveMember
from tests.harness.memory_cluster import MemoryCluster, peer_of


def test_whatever_happens_to_nodes_leaves_no_cycle() -> None:
    cluster = MemoryCluster(seed=1, snapshot_interval_entries=40, trailing_entries=5)
    cluster.start_waiting("n4")

    def write(count: int) -> None:
        client = cluster.client(cluster.leader())
        for number in range(count):
            client.call(protocol.WRITE, [protocol.put_body(0, 0, 0, b"%d" % (number % 9), b"v")])

    write(1)
    gc.collect()
    gc.disable()
    gc.set_debug(gc.DEBUG_SAVEALL)
    try:
        write(100)  # with snapshots
        cluster.change(AddMember("n4", peer_of("n4"), False))  # which is sent one
        cluster.run(1.0)
        cluster.change(MoveLeader(""))
        cluster.run(0.5)
        leader = cluster.leader()
        cluster.change(RemoveMember(leader, False))
        cluster.run(0.5)
        write(10)
        gc.collect()
        assert [type(each) for each in gc.garbage] == []
    finally:
        gc.set_debug(0)
        gc.garbage.clear()
        gc.enable()
