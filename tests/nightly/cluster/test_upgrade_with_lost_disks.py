"""A cluster of the last release is upgraded node by node under load, and loses disks."""

import shutil
import threading
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from itertools import count
from pathlib import Path

import pytest

from kvstore.client import AssentError, Client
from tests.harness.process_cluster import ROOT, ProcessCluster
from tests.promises.golden.releases import unpack_data, unpack_program
from tests.system.cluster.mixed_cluster import WAIT_SECONDS, MixedCluster


class ListedCluster(MixedCluster):
    def rebuild(self, name: str, client: Client) -> None:
        self.wait_for("the refusal", lambda: (self.status(name) or {}).get("refused_by"), WAIT_SECONDS)
        client.cluster.replace_member(name)

    def is_whole(self) -> bool:
        statuses = [self.status(name) or {} for name in self.names]
        return all(
            [*each.get("members", {}).values()] == ["voter"] * 3
            and each["applied_index"]
            and not (each["refused_by"] or each.get("rebuilding"))
            for each in statuses
        )


class SeededCluster(ListedCluster):
    def membership_flags(self) -> dict[str, str]:
        return {"--seeds": ",".join(self.peer_endpoints.values())}

    def rebuild(self, name: str, client: Client) -> None:
        """Needs no command."""


def write_until(is_over: threading.Event, client: Client) -> set[bytes]:
    """Returns the keys. Each put has to succeed."""
    written = set()
    for number in count():
        if is_over.wait(0.005):
            break
        client.put(key := f"/load/{number}", "")
        written.add(key.encode())
    return written


@pytest.mark.parametrize("kind", [SeededCluster, ListedCluster], ids=["seeds", "list"])
def test_no_acknowledged_write_is_lost_when_a_disk_is_wiped_in_the_middle_of_an_upgrade(tmp_path: Path, kind):
    is_over = threading.Event()
    with (
        kind(tmp_path / "nodes", unpack_program(tmp_path / "released")) as cluster,
        Client(cluster.endpoints, timeout_seconds=WAIT_SECONDS, keys=cluster.client_keys()) as client,
        ThreadPoolExecutor(1) as threads,
    ):
        load = threads.submit(write_until, is_over, client)
        try:
            # The first disk is rebuilt by a leader of the last release, the second by one of this one.
            for upgraded, leader, wiped in (("n1", "n3", "n1"), ("n2", "n2", "n3"), ("n3", "n3", None)):
                cluster.wait_for("three voters", cluster.is_whole, WAIT_SECONDS)
                cluster.replace(upgraded, ROOT)
                client.cluster.move_leader(leader)
                if wiped:
                    cluster.kill(wiped)
                    shutil.rmtree(cluster.data_directory(wiped))
                    cluster.start(wiped)
                    cluster.rebuild(wiped, client)
        finally:
            is_over.set()
        written = load.result()
        for name in cluster.names:
            client.cluster.move_leader(name)
            assert {item.key for item in client.prefix("/load/").items} == written


def await_storage_ids(cluster: ProcessCluster) -> None:
    def has_all(name: str) -> bool:
        status = cluster.status(name) or {}
        return bool(status.get("is_counted") and status["storages_known"] and not status["refused_by"])

    cluster.wait_for("all storage ids", lambda: all(map(has_all, cluster.names)), WAIT_SECONDS)


@pytest.mark.parametrize("kind", [SeededCluster, ListedCluster], ids=["seeds", "list"])
def test_a_cluster_on_data_of_0_5_gets_all_storage_ids_and_a_wiped_disk_loses_nothing(tmp_path: Path, kind):
    """Its nodes stored 50 keys below /old. Their leader was kept from recording ids, as a crash could do."""
    cluster = ListedCluster(unpack_data("nodes-0.5.0", tmp_path), ROOT)
    cluster.working_directory = tmp_path
    by_tcp = cluster.peer_endpoints
    cluster.peer_endpoints = {name: f"ipc://{name}.peer" for name in cluster.names}  # as its log has them
    with (
        cluster,
        Client(cluster.endpoints, timeout_seconds=WAIT_SECONDS, keys=cluster.client_keys()) as client,
    ):
        await_storage_ids(cluster)
        if kind is SeededCluster:  # with their ids, seeds find each other at new addresses
            cluster.peer_endpoints = by_tcp
            cluster.membership_flags = partial(kind.membership_flags, cluster)
            cluster.restart_all()
        cluster.kill("n1")
        client.put("/old/missed", "by n1")
        cluster.kill("n2")
        cluster.kill("n3")

        # Only n2 has the last write now, so the other two must not serve.
        shutil.rmtree(cluster.data_directory("n3"))
        cluster.start("n1")
        cluster.start("n3")
        cluster.wait_for("both to run", lambda: cluster.status("n1") and cluster.status("n3"), WAIT_SECONDS)
        with pytest.raises(AssentError):
            client.get("/old/missed", timeout_seconds=3)
        cluster.start("n2")
        assert client.get("/old/missed")
        kind.rebuild(cluster, "n3", client)
        await_storage_ids(cluster)
        for name in cluster.names:
            client.cluster.move_leader(name)
            assert client.prefix("/old/").count == 51
