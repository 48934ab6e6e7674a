"""A cluster of the last release with seeds is upgraded node by node under load, and loses disks."""

from __future__ import annotations

import shutil
import threading
from concurrent.futures import ThreadPoolExecutor
from itertools import count
from pathlib import Path

from kvstore.client import Client
from tests.cluster.mixed_cluster import WAIT_SECONDS, MixedCluster
from tests.golden.releases import unpack_program
from tests.harness.process_cluster import ROOT


class SeededCluster(MixedCluster):
    def membership_flags(self) -> dict[str, str]:
        return {"--seeds": ",".join(self.peer_endpoints.values())}

    def is_whole(self) -> bool:
        statuses = [self.status(name) or {} for name in self.names]
        return all(
            [*each.get("members", {}).values()] == ["voter"] * 3
            and each["applied_index"]
            and not (each["refused_by"] or each.get("rebuilding"))
            for each in statuses
        )


def write_until(is_over: threading.Event, client: Client) -> set[bytes]:
    """Returns the keys. Each put has to succeed."""
    written = set()
    for number in count():
        if is_over.wait(0.005):
            break
        client.put(key := f"/load/{number}", "")
        written.add(key.encode())
    return written


def test_no_acknowledged_write_is_lost_when_a_disk_is_wiped_in_the_middle_of_an_upgrade(tmp_path: Path):
    is_over = threading.Event()
    with (
        SeededCluster(tmp_path / "nodes", unpack_program(tmp_path / "released")) as cluster,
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
        finally:
            is_over.set()
        written = load.result()
        for name in cluster.names:
            client.cluster.move_leader(name)
            assert {item.key for item in client.prefix("/load/").items} == written
