"""Real nodes with seeds: one story in the lab, and the way from a cluster of the last release."""

import shutil
import subprocess
import sys

from kvstore.client import Client
from tests.harness.process_cluster import ROOT, ProcessCluster
from tests.lab.hosts import Lab, warn_if_missing
from tests.lab.seeded_world import SeededWorld
from tests.promises.golden.releases import unpack_program
from tests.simulator.forming import stories

WAIT_SECONDS = 90.0


class ChangingCluster(ProcessCluster):
    """Its nodes run the last release with --cluster, until they are changed."""

    def __init__(self, directory, released) -> None:
        super().__init__(directory)
        self.programs = dict.fromkeys(self.names, released)
        self._has_seeds = False

    def program_of(self, name):
        self._has_seeds = self.programs[name] == ROOT
        return self.programs[name]

    def start(self, name):
        self.program_of(name)
        super().start(name)

    def membership_flags(self):
        return (
            {"--seeds": ",".join(self.peer_endpoints.values())}
            if self._has_seeds
            else super().membership_flags()
        )

    def has_three_voters(self) -> bool:
        """Asks all nodes: one that is being rebuilt passes through the members of an old snapshot."""
        return all(map(self._knows_three_voters, self.names))

    def _knows_three_voters(self, name: str) -> bool:
        status = self.status(name) or {}
        is_known = status.get("storages_known") and status.get("applied_index") and not status["refused_by"]
        return (
            bool(is_known) and [*status["members"].values()] == ["voter"] * 3 and not status.get("rebuilding")
        )

    def command(self, *words: str) -> str:
        line = [
            sys.executable,
            "-m",
            "kvstore.cli",
            "--endpoints",
            ",".join(self.endpoints),
            "--timeout",
            "30",
        ]
        done = subprocess.run([*line, *words], cwd=ROOT, capture_output=True, text=True, timeout=WAIT_SECONDS)
        assert done.returncode == 0, done
        return done.stdout + done.stderr


def test_nodes_with_the_line_of_the_manual_find_each_other_at_new_addresses(tmp_path):
    with Lab(tmp_path / "probe", ["n1"]) as lab:
        warn_if_missing(lab.reason)
    if lab.is_isolated:
        with SeededWorld(3, tmp_path) as world:
            stories.all_addresses_change(world)


def test_a_cluster_of_the_last_release_changes_to_seeds_and_then_repairs_itself(tmp_path):
    with ChangingCluster(tmp_path / "cluster", unpack_program(tmp_path / "released")) as cluster:
        cluster.wait_for_storage_ids(WAIT_SECONDS)
        with Client(cluster.endpoints, timeout_seconds=30) as client:
            for name in cluster.names:
                client.put(f"/{name}", "secret")
                assert cluster.terminate(name, WAIT_SECONDS) == 0
                cluster.programs[name] = ROOT
                if name == "n3":
                    shutil.rmtree(cluster.data_directory(name))
                cluster.start(name)
                cluster.wait_for("three voters", cluster.has_three_voters, WAIT_SECONDS)
            cluster.kill("n1")
            (cluster.data_directory("n1") / "identity").write_text("damaged")
            cluster.start("n1")
            cluster.wait_for("the rebuild", cluster.has_three_voters, WAIT_SECONDS)
            assert len(client.prefix("/").items) == 3
        folder = str(cluster.data_directory("n1") / "aside" / "first")
        assert cluster.command("cluster", "voters") == "voters 3, wanted 3\n"
        assert f"n1 has moved its former data to {folder}" in cluster.command("status")
        cluster.command("del", "/n2")
        assert f"n1 keeps former data in {folder}" in cluster.command("history", "purge", "/n2")
