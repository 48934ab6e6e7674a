"""A node of a release before 2.0 is refused by clients, commands and other nodes."""

import subprocess
import sys
from pathlib import Path

import pytest

from kvstore.client import Client, UpgradeNeeded
from tests.harness.process_cluster import ROOT, ProcessCluster
from tests.promises.golden.releases import unpack_program
from tests.system.cluster.mixed_cluster import WAIT_SECONDS, MixedCluster


@pytest.fixture(scope="module")
def too_old(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The last release with the status and the labels of 1.2. Their messages between nodes are the same."""
    program = unpack_program(tmp_path_factory.mktemp("old"))
    for file, own, older in (
        ("kvstore/version.py", '"2.0.0"', '"1.2.0"'),
        ("kvstore/base/codes.py", "\nCLUSTER_VERSION: Final = 6", "\nCLUSTER_VERSION: Final = 5"),
        ("raft/replication/meetings.py", "is_recent=True", "is_recent=False"),
    ):
        text = (program / file).read_text()
        assert own in text
        (program / file).write_text(text.replace(own, older))
    return program


def test_only_the_status_of_a_node_that_is_too_old_can_be_read(tmp_path: Path, too_old: Path) -> None:
    cluster = ProcessCluster(tmp_path, 1)
    cluster.program_of = lambda name: too_old
    said = "n1 runs release 1.2.0, and this client needs 2.0"
    with cluster, Client(cluster.endpoints, timeout_seconds=30) as client:
        [endpoint] = cluster.endpoints
        assert client.status().node == "n1"
        for ask in (
            lambda: client.get("/a"),
            lambda: client.put("/a", "1"),
            lambda: client.watch_tree("/a").next(30),
            lambda: client.lock("/lock").acquire(),
            lambda: client.metrics(endpoint),
            lambda: client.cluster.members(),
            lambda: client.cluster.save_snapshot(tmp_path / "backup"),
            lambda: client.quotas.set("/a", keys=1),
        ):
            with pytest.raises(UpgradeNeeded, match=said):
                ask()
        for words in (["get", "/a"], ["doctor"]):
            command = [sys.executable, "-m", "kvstore.cli", *words, "--endpoints", endpoint]
            ran = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=60)
            assert ran.returncode and said in ran.stdout + ran.stderr


def test_a_node_ends_among_old_ones_and_ignores_a_single_one(tmp_path: Path, too_old: Path) -> None:
    with MixedCluster(tmp_path / "nodes", too_old) as cluster:
        cluster.programs["n1"] = ROOT
        cluster.restart("n1")
        assert cluster._processes.pop("n1").wait(WAIT_SECONDS) == 11
        assert "n3 runs a release before 2.0" in (said := cluster.log_tail("n1", 1))
        assert "upgrade all nodes to 2.0 first" in said

        cluster.stop()
        cluster.log("n1").unlink()
        cluster.programs["n2"] = ROOT
        for name in cluster.names:
            cluster.start(name)
        for name in ("n1", "n2"):
            cluster.wait_for("the refusal", lambda n=name: "n3 runs a release" in cluster.log(n).read_text())
        with Client(
            cluster.endpoints[:2], keys=cluster.client_keys(), timeout_seconds=WAIT_SECONDS
        ) as client:
            revision = client.put("/a", "1").revision
            cluster.wait_for("n3 to lose its leader", lambda: cluster.status("n3")["leader"] is None)
            assert cluster.number("n3", "revision") < revision

        cluster.programs["n3"] = unpack_program(tmp_path / "released")
        cluster.restart("n3")
        cluster.wait_for("n3 to catch up", lambda: cluster.number("n3", "revision") == revision)
