"""The commands of operators and the servers, through one address of nodes that all advertise that address."""

import json
import socket
import subprocess
import sys
from dataclasses import replace

import pytest

from kvstore.client import Client
from kvstore.system.key_files import read_client_keys, write_client_keys
from tests.harness.balancer import Balancer
from tests.harness.encrypted_cluster import KeyedCluster
from tests.harness.process_cluster import ROOT, ProcessCluster


@pytest.fixture(scope="module")
def balanced(tmp_path_factory):
    """The balancer is also advertised as the watch endpoint, where no watch port ever answers."""
    cluster = ProcessCluster(tmp_path_factory.mktemp("one-address"), 3)

    def knows_both(name):
        """A node relays to a member, and compares clocks with it, once it has learned its version."""
        status = cluster.status(name)
        return len(status["peers"]) == len(status["clock_offsets_ms"]) == 2

    with Balancer(cluster.endpoints) as balancer:
        cluster.arguments = ["--advertise-client", balancer.endpoint, "--advertise-watch", balancer.endpoint]
        with cluster:
            cluster.wait_for("all nodes to meet", lambda: all(knows_both(n) for n in cluster.names))
            yield cluster, balancer.endpoint


@pytest.fixture(scope="module")
def hidden(tmp_path_factory):
    """Returns what a key file has after its first use: a forwarded port, and an address out of reach."""
    with socket.socket() as refusing:
        refusing.bind(("127.0.0.1", 0))
        advertised = f"tcp://127.0.0.1:{refusing.getsockname()[1]}"
        cluster = ProcessCluster(tmp_path_factory.mktemp("hidden"), 1)
        cluster.arguments = ["--advertise-client", advertised]
        with cluster:
            yield f"{cluster.endpoints[0]},{advertised}"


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


def test_status_calls_no_node_unreachable_that_answers_by_another_way(hidden):
    rows = json.loads(assent(hidden, "-w", "json", "status"))["nodes"]
    assert [(row["node"], row["role"]) for row in rows] == [("n1", "leader")]


def test_the_doctor_does_not_ask_to_start_a_node_that_answers_by_another_way(hidden):
    command = [sys.executable, "-m", "kvstore.cli", "--endpoints", hidden, "--timeout", "30", "doctor"]
    told = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=120).stdout
    assert "n1 answers by another way" in told and "Start it" not in told


def test_renewed_addresses_keep_the_only_one_in_reach(tmp_path):
    with socket.socket() as member, socket.socket() as former:
        for each in (member, former):
            each.bind(("127.0.0.1", 0))
        advertised, old = (f"tcp://127.0.0.1:{each.getsockname()[1]}" for each in (member, former))
        cluster = KeyedCluster(tmp_path, 1)
        cluster.arguments = [*cluster.arguments, "--advertise-client", advertised]
        with cluster:
            [port], outside, inside = cluster.endpoints, tmp_path / "outside.key", tmp_path / "inside.key"
            write_client_keys(outside, replace(cluster.client_keys(), endpoints=(old, port)))
            write_client_keys(inside, replace(cluster.client_keys(), endpoints=(old,)))
            assent(f"{old},{port}", "keys", "endpoints", str(outside), str(inside))
    assert read_client_keys(outside).endpoints == (port, advertised)
    assert read_client_keys(inside).endpoints == (advertised,)
