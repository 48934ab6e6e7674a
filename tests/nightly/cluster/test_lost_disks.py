"""Real processes that come back without their data, and begin no empty cluster beside what is left."""

import shutil
import time
from pathlib import Path

import pytest
import zmq

from kvstore.backup.restore import restore_node
from kvstore.client import Client
from kvstore.errors import AssentError
from kvstore.testing.ports import free_ports
from tests.harness.process_cluster import ProcessCluster
from tests.system.cluster.growing import assent


def assert_nobody_writes(cluster: ProcessCluster, names: tuple[str, ...]) -> None:
    client = Client([cluster.client_endpoints[name] for name in names], timeout_seconds=1.5)
    with client, pytest.raises(AssentError):
        client.put("/a", "2")
    assert {(cluster.status(name) or {}).get("last_index") for name in names} == {0}


def test_a_majority_of_emptied_disks_does_not_begin_anew_and_says_what_to_do(tmp_path: Path) -> None:
    with ProcessCluster(tmp_path) as cluster:
        with Client(cluster.endpoints, timeout_seconds=10) as client:
            client.put("/a", "1")
        cluster.wait_for_storage_ids()
        for name in ("n1", "n2"):
            cluster.kill(name)
            shutil.rmtree(cluster.data_directory(name))
        for name in ("n1", "n2"):
            cluster.start(name)
        for name in ("n1", "n2"):
            cluster.wait_for(
                f"{name} to hear of it",
                lambda name=name: (cluster.status(name) or {}).get("refused_by"),  # type: ignore[misc]
            )
            cluster.wait_for(
                f"the advice of {name}",
                lambda name=name: "restore a backup" in cluster.log(name).read_text(),  # type: ignore[misc]
            )
        assert_nobody_writes(cluster, ("n1", "n2"))


def test_a_member_moves_loses_its_disk_and_is_back_after_one_command_each(tmp_path: Path) -> None:
    with ProcessCluster(tmp_path) as cluster, Client(cluster.endpoints, timeout_seconds=10) as client:
        client.put("/a", "1")
        cluster.wait_for_storage_ids()
        name = next(name for name in cluster.names if name != cluster.wait_for_leader())
        cluster.terminate(name)
        cluster.peer_endpoints[name] = f"tcp://127.0.0.1:{free_ports(1)[0]}"
        cluster.start(name)
        asked = f"assent member update {name} {cluster.peer_endpoints[name]}"
        cluster.wait_for("the command", lambda: asked in cluster.log_tail(name))
        assent(cluster, *asked.split()[1:])
        cluster.wait_until_caught_up(name)

        cluster.kill(name)
        shutil.rmtree(cluster.data_directory(name))
        cluster.membership_flags = dict  # type: ignore[method-assign]  # the list would be that of another cluster
        asked = f"assent member replace {name}"
        for _ in range(2):  # a supervisor starts it again
            cluster.start(name)
            cluster.wait_for("the command", lambda: "disk_lost" in cluster.log_tail(name, 3))
            cluster.terminate(name)
        cluster.start(name)
        assert f"{name}\tvoter" in assent(cluster, *asked.split()[1:]).stdout
        cluster.wait_until_caught_up(name)
        client.put("/a", "2")


def test_a_member_that_lost_its_disk_may_join_though_the_cluster_names_it(tmp_path: Path) -> None:
    with ProcessCluster(tmp_path) as cluster:
        cluster.wait_for_storage_ids()
        leader = cluster.wait_for_leader()
        name = next(name for name in cluster.names if name != leader)
        cluster.kill(name)
        shutil.rmtree(cluster.data_directory(name))
        cluster.membership_flags = lambda: {"--join": cluster.client_endpoints[leader]}  # type: ignore[method-assign]
        cluster.start(name)
        cluster.wait_for("the advice", lambda: "disk_lost" in cluster.log(name).read_text())
        assert f"remedy='check that the volume of {name} is mounted" in cluster.log(name).read_text()
        assert f"{name}\tvoter" in assent(cluster, "member", "replace", name).stdout
        cluster.wait_until_caught_up(name)


def lose_disk_of_a_follower(cluster: ProcessCluster) -> str:
    cluster.wait_for_storage_ids()
    name = next(name for name in cluster.names if name != cluster.wait_for_leader())
    cluster.kill(name)
    shutil.rmtree(cluster.data_directory(name))
    return name


def test_a_member_that_lost_its_disk_is_led_to_the_one_command_that_helps(tmp_path: Path) -> None:
    with ProcessCluster(tmp_path) as cluster:
        name = lose_disk_of_a_follower(cluster)
        cluster.start(name)
        cluster.wait_for("the refusal", lambda: (cluster.status(name) or {}).get("member") == "waiting")
        added = assent(cluster, "member", "add", name, cluster.peer_endpoints[name])
        assert f"`assent member replace {name}`" in added.stderr
        assert "nothing" not in assent(cluster, "member", "replace", name).stderr
        cluster.wait_until_caught_up(name)
        logged = cluster.log(name).read_text()
        assert f"`assent member replace {name}`" in logged and "member add" not in logged
        assert "nothing was replaced" in assent(cluster, "member", "replace", name).stderr


def test_no_replacement_succeeds_by_the_last_answers_of_the_lost_member(tmp_path: Path) -> None:
    """What listens in its place says nothing yet, as an empty node that waits for its cluster."""
    with ProcessCluster(tmp_path, arguments=["--election-timeout-ms", "1300"]) as cluster:
        name = lose_disk_of_a_follower(cluster)
        others = [cluster.client_endpoints[each] for each in cluster.names if each != name]
        with zmq.Context() as context, context.socket(zmq.ROUTER) as silent, Client(others) as client:
            silent.bind(cluster.peer_endpoints[name])
            senders = set()
            while len(senders) < 2:
                assert silent.poll(30_000)
                senders.add(silent.recv_multipart()[0])
            with pytest.raises(AssentError, match="has called"):
                client.cluster.replace_member(name, timeout_seconds=1)


def test_a_member_that_lost_its_disk_comes_back_at_another_address(tmp_path: Path) -> None:
    with ProcessCluster(tmp_path) as cluster:
        name = lose_disk_of_a_follower(cluster)
        peer = cluster.peer_endpoints[name] = f"tcp://127.0.0.1:{free_ports(1)[0]}"
        cluster.membership_flags = dict  # type: ignore[method-assign]  # no --cluster
        cluster.start(name)
        update = f"assent member update {name} {peer}"
        cluster.wait_for("the command", lambda: update in cluster.log_tail(name))
        assent(cluster, *update.split()[1:])
        assert "nothing" not in assent(cluster, "member", "replace", name).stderr
        cluster.wait_until_caught_up(name)


def test_members_that_were_not_restored_begin_nothing_beside_one_that_was(tmp_path: Path) -> None:
    with ProcessCluster(tmp_path / "old", 1) as old, Client(old.endpoints, timeout_seconds=10) as client:
        client.put("/a", "1")
        client.cluster.save_snapshot(tmp_path / "file")
    cluster = ProcessCluster(tmp_path / "new", arguments=["--election-timeout-ms", "200"])
    cluster.directory.mkdir()
    members = cluster.peer_endpoints
    restore_node(tmp_path / "file", name="n1", data_dir=cluster.data_directory("n1"), members=members)
    try:
        for name in cluster.names:
            cluster.start(name)
            cluster.wait_for(f"{name} to answer", lambda name=name: cluster.status(name))  # type: ignore[misc]
        time.sleep(0.5)  # more than two election timeouts
        assert_nobody_writes(cluster, ("n2", "n3"))
        cluster.wait_for("advice", lambda: "restore this node too" in cluster.log("n3").read_text())
    finally:
        cluster.stop()
