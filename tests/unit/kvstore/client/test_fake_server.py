"""The fake cluster, on which the tests of the client rely."""

from kvstore.testing.ports import own_ports
from tests.unit.kvstore.client.fake_server import FakeCluster


def test_no_other_process_is_given_the_ports_of_a_dead_node():
    """Its clients go on dialling them, and would be answered by the cluster of another test."""
    with FakeCluster(1) as cluster:
        node = cluster.nodes["n1"]
    for endpoint in node.client_endpoint, node.watch_endpoint:
        assert int(endpoint.rpartition(":")[2]) in own_ports()
