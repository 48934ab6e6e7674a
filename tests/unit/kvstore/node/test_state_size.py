"""A store of large values takes no snapshot that would only copy its log."""

import pytest

from kvstore.node.store_applier import LARGE_RECORD_BYTES
from raft.applier.applier_actor import TICK_SECONDS
from tests.harness.memory_cluster import MemoryCluster
from tests.unit.kvstore.node.snapshot_requests import put


@pytest.mark.parametrize(
    ("value_bytes", "takes_one"), [(LARGE_RECORD_BYTES // 2, True), (LARGE_RECORD_BYTES, False)]
)
def test_a_store_that_only_grows_takes_a_snapshot_if_its_values_are_small(value_bytes, takes_one):
    cluster = MemoryCluster(1, size=1, max_log_mib=1, log_grows_with_state=True)
    leader = cluster.leader()
    cluster.run(2)
    for number in range((3 << 19) // value_bytes):
        put(cluster, leader, b"key-%d" % number, bytes(value_bytes))
        if number % 32 == 0:
            cluster.run(TICK_SECONDS)
    cluster.run(1)
    assert bool(cluster.status(leader)["snapshot_index"]) == takes_one
