"""A leader whose log reaches nobody makes way in the service, too."""

import pytest

from kvstore import protocol
from tests.harness import memory_cluster
from tests.harness.memory_cluster import MemoryCluster


def test_another_node_leads_if_the_large_packets_of_the_leader_vanish(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(memory_cluster, "STEP_SECONDS", 0.04)
    cluster = MemoryCluster(seed=3)
    sick, network = cluster.leader(), cluster.network
    cluster.run(1.0)

    def route(frame):
        if (frame.plane, frame.source) != ("peer", sick) or len(frame.parts[1]) <= 1400:
            network.deliver(frame)

    network.route = route
    large = [protocol.put_body(0, 0, 0, b"/a", bytes(3000))]
    cluster.client(sick).ask(protocol.WRITE, large)
    cluster.run(13.0)
    assert cluster.leader() != sick
    assert cluster.client(cluster.leader()).call(protocol.WRITE, large)[0][0] == protocol.OK
