"""A cluster for tests is handed out only when it can lose any one node."""

from kvstore.client import Client
from kvstore.testing.cluster import WAIT_SECONDS, ClusterForTests
from tests.harness.memory_cluster import MemoryCluster


class SlowToCount(ClusterForTests):
    """The node n3 answers, and seems not to count for some more looks."""

    looks_left = 10

    def _statuses(self, names):
        statuses = super()._statuses(names)
        if not self.looks_left:
            return statuses
        self.looks_left -= any(each.node == "n3" and each.is_counted for each in statuses)
        return [each._replace(is_counted=False) if each.node == "n3" else each for each in statuses]


def test_a_new_cluster_waits_for_its_last_node_and_then_survives_a_paused_leader(tmp_path):
    with SlowToCount(tmp_path) as cluster, Client(cluster.endpoints, timeout_seconds=WAIT_SECONDS) as client:
        assert not cluster.looks_left
        cluster.pause(cluster.leader())
        assert client.put("/a", "").revision


def test_a_founder_is_counted_only_once_the_log_has_its_storage_id():
    cluster = MemoryCluster(1, 3)
    cluster.crash("n3")
    cluster.crash("n2")
    cluster.run(3)
    assert cluster.status("n1")["member"] == "voter" and not cluster.status("n1")["is_counted"]
    cluster.start("n2")
    cluster.start("n3")
    cluster.run(5)
    assert all(cluster.status(name)["is_counted"] for name in cluster.names)
