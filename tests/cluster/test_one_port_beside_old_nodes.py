"""A client with one port, while the nodes are upgraded from release 0.3, which relays nothing."""

from __future__ import annotations

import socket

import pytest

from kvstore.client import Client, NoLeader, Unreachable
from tests.golden.releases import unpack_program
from tests.harness.balancer import confine
from tests.harness.encrypted_cluster import KeyedCluster
from tests.harness.process_cluster import ROOT


def test_a_node_relays_only_to_nodes_that_know_channels(tmp_path):
    released = unpack_program(tmp_path / "released", "0.3.0")
    cluster = KeyedCluster(tmp_path)
    cluster.program_of = lambda name: released if name == "n3" else ROOT
    options = {"keys": cluster.client_keys(), "timeout_seconds": 30}
    with cluster, socket.socket() as bound, Client(cluster.endpoints, **options) as free:
        bound.bind(("127.0.0.1", 0))
        refusing = f"tcp://127.0.0.1:{bound.getsockname()[1]}"
        cluster.wait_until_caught_up("n3", 60)  # a program without bytecode starts later than the others
        free.cluster.move_leader("n3")
        assert free.status("node://n3").watch_id == 0  # a name works without a relay, too
        with (
            confine(Client(cluster.endpoints[:1], **options), lambda _: refusing) as client,
            client.watch("/a") as watch,
        ):
            with pytest.raises(NoLeader):
                client.put("/a", "1", timeout_seconds=1)
            with pytest.raises(Unreachable):
                client.status("node://n3")
            free.cluster.move_leader("n2")
            client.put("/a", "2")
            assert watch.next(30).events[0].value == b"2"
        assert "malformed" not in cluster.log("n3").read_text()
