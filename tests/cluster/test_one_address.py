"""The commands of operators and the servers, through one address of nodes that all advertise that address."""

from __future__ import annotations

import json
import socket
import subprocess
import sys

import pytest

from kvstore.client import Client
from tests.harness.balancer import Balancer
from tests.harness.process_cluster import ROOT, ProcessCluster


@pytest.fixture(scope="module")
def balanced(tmp_path_factory):
    """The balancer is also advertised as the watch endpoint, where no watch port ever answers."""
    cluster = ProcessCluster(tmp_path_factory.mktemp("one-address"), 3)
    with Balancer(cluster.endpoints) as balancer:
        cluster.arguments = ["--advertise-client", balancer.endpoint, "--advertise-watch", balancer.endpoint]
        with cluster:
            cluster.wait_for(
                "all endpoints", lambda: all(len(cluster.status(n)["peers"]) == 2 for n in cluster.names)
            )
            yield cluster, balancer.endpoint


def assent(endpoint, *words):
    command = [sys.executable, "-m", "kvstore.cli", "--endpoints", endpoint, "--timeout", "30", *words]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=120)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def test_a_program_uses_the_store_and_asks_each_node(balanced):
    cluster, endpoint = balanced
    for number in range(3):  # so each node is the first one once
        with Client([endpoint], timeout_seconds=30) as client, client.watch("/a") as watch:
            client.put("/a", str(number))
            assert watch.next(30).events[0].value == b"%d" % number
            ways = client.status().ways()
            assert {name: client.status(way).node for name, way in ways.items()} == {
                n: n for n in cluster.names
            }


def test_a_balancer_may_choose_nodes_that_are_down_or_hang(balanced):
    cluster, _ = balanced
    with socket.socket() as down, socket.create_server(("127.0.0.1", 0)) as hanging:
        down.bind(("127.0.0.1", 0))
        useless = [f"tcp://127.0.0.1:{each.getsockname()[1]}" for each in (hanging, down, down)]
        with Balancer([*useless, *cluster.endpoints]) as balancer, Client([balancer.endpoint]) as client:
            assert client.status(balancer.endpoint, timeout_seconds=30).node in cluster.names


def test_status_has_one_row_for_each_node(balanced):
    cluster, endpoint = balanced
    rows = json.loads(assent(endpoint, "-w", "json", "status"))["nodes"]
    assert [row["node"] for row in rows] == cluster.names
    assert sorted(row["role"] for row in rows) == ["follower", "follower", "leader"]


def test_each_node_takes_its_own_snapshot(balanced):
    cluster, endpoint = balanced
    assert [line.split()[0] for line in assent(endpoint, "compact", "--log").splitlines()] == cluster.names
