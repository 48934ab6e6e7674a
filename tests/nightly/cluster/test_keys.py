"""Real nodes with keys: who is refused and told why, and a cluster that changes its key while it works."""

import subprocess
import sys
from contextlib import ExitStack
from functools import partial

import pytest
import zmq

from bench.harness import raise_descriptor_limit
from kvstore.cli import exit_codes
from kvstore.client import Client, KeyRefused
from kvstore.client.engine.wire.credentials import encrypt
from kvstore.system.key_files import (
    ClientKeys,
    ClusterKeys,
    new_pair,
    write_client_keys,
    write_cluster_keys,
)
from tests.harness.encrypted_cluster import KeyedCluster
from tests.harness.process_cluster import ROOT, ProcessCluster
from tests.system.cluster.growing import Load

WAIT_SECONDS = 20.0


def test_strangers_are_refused_and_told_why(tmp_path):
    with KeyedCluster(tmp_path, 1) as cluster:
        known = cluster.keys.root_client()
        with Client(cluster.endpoints, keys=known) as client, client.watch("/a") as watch:
            client.put("/a", "1")
            assert watch.next(timeout_seconds=WAIT_SECONDS).events[0].value == b"1"
        other = ClusterKeys(new_pair()).root_client()
        strangers = {
            "": "has no key",
            ClientKeys("web", new_pair(), known.cluster_keys): "is unknown there",
            other: "is for another cluster",
        }
        for keys, reason in strangers.items():
            with (
                Client(cluster.endpoints, keys=keys, timeout_seconds=WAIT_SECONDS) as client,
                pytest.raises(KeyRefused, match=reason),
            ):
                client.get("/a")


def test_no_request_fails_while_the_key_of_a_cluster_is_replaced(tmp_path):
    with KeyedCluster(tmp_path, 3) as cluster:
        former, root = cluster.keys.root_client(), tmp_path / "root.key"
        write_client_keys(root, former)
        with Load(cluster.endpoints, root) as load:
            for step in (1, 2, 0):
                load.wait_for_more()
                cluster.rotate()
                write_client_keys(root, cluster.keys.root_client(), overwrite=True)
                with Client(cluster.endpoints, keys=root, timeout_seconds=WAIT_SECONDS) as client:
                    assert client.status().key_step == step
            load.wait_for_more()
        assert load.failures == []
        with Client(cluster.endpoints, keys=root) as client:
            load.verify(client)
        with Client(cluster.endpoints, keys=former) as client, pytest.raises(KeyRefused):
            client.get("/load")


def test_a_running_cluster_gets_keys_node_by_node(tmp_path):
    keys, file = ClusterKeys(new_pair()), tmp_path / "cluster.key"
    write_cluster_keys(file, keys)
    with ProcessCluster(tmp_path, 3) as cluster:
        with Client(cluster.endpoints, keys="", timeout_seconds=WAIT_SECONDS) as client:
            client.put("/a", "1")
        cluster.arguments = ["--keys", str(file)]
        for name in cluster.names:
            cluster.restart(name)
        with Client(cluster.endpoints, keys=keys.root_client(), timeout_seconds=WAIT_SECONDS) as client:
            assert client.get("/a").value == b"1"
            client.put("/a", "2")


def test_a_thousand_watchers_that_connect_at_once_cause_no_election(tmp_path):
    """Their handshakes have a thread of their own, so heartbeats do not wait for them."""
    raise_descriptor_limit()
    patient = ("--election-timeout-ms", "1333")  # this machine may have other work
    with KeyedCluster(tmp_path, 3, patient) as cluster, ExitStack() as stack:
        leader, root = cluster.wait_for_leader(), cluster.keys.root_client()
        term = cluster.status(leader)["term"]
        write_client_keys(tmp_path / "load.key", root)
        stack.enter_context(Load(cluster.endpoints, tmp_path / "load.key"))
        context = stack.enter_context(zmq.Context())
        context.set(zmq.MAX_SOCKETS, 1024)
        watchers = [stack.enter_context(context.socket(zmq.SUB)) for _ in range(1000)]
        for watcher in watchers:
            watcher.linger = 0
            encrypt(watcher, root, root.cluster_keys[0])
            watcher.subscribe(b"/all")
            watcher.connect(cluster.watch_endpoints[leader])
        client = stack.enter_context(Client(cluster.endpoints, keys=root, timeout_seconds=WAIT_SECONDS))

        def hears_a_put(watcher):
            if not watcher.poll(0):  # a put before the node knows of a subscription does not reach it
                client.put("/all", "")
            return watcher.poll(100)

        def have_all_connected():
            return (cluster.status(leader) or {}).get("watchers", 0) >= len(watchers)

        cluster.wait_for("all watchers", have_all_connected, 3 * WAIT_SECONDS)
        for watcher in watchers:
            cluster.wait_for("an event", partial(hears_a_put, watcher), 3 * WAIT_SECONDS)
            watcher.close()
        assert cluster.status(cluster.wait_for_leader())["term"] == term


@pytest.mark.parametrize(
    ("content", "mode", "reason"),
    [(None, 0o600, "does not exist"), ("kind =", 0o600, "is no key file"), ("", 0o604, "can be read by")],
)
def test_a_node_does_not_start_with_a_bad_key_file(tmp_path, content, mode, reason):
    file = tmp_path / "cluster.key"
    if content is not None:
        file.write_text(content)
        file.chmod(mode)
    command = [sys.executable, "-m", "kvstore.cli", "node", "--keys", str(file)]
    command += ["--name", "n1", "--data-dir", str(tmp_path / "n1"), "--peer", "tcp://127.0.0.1:1"]
    ended = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=WAIT_SECONDS)
    assert ended.returncode == exit_codes.USAGE
    assert reason in ended.stderr and "Traceback" not in ended.stderr
