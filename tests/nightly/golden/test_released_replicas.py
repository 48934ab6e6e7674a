"""Replicas of a class go from a release to this one, and back, while they take calls."""

import pytest

from tests.harness.process_cluster import ROOT
from tests.promises.golden.releases import unpack_data, unpack_program
from tests.unit.raft.guard.processes import Processes


def test_each_replica_is_upgraded_and_rolled_back_in_turn(tmp_path):
    old = unpack_program(tmp_path / "old")
    with Processes(tmp_path, source_tree=old) as replicas:
        for name in replicas.members:
            replicas.ask(name, "load")
        for tree in (ROOT, old, ROOT):
            replicas.source_tree = tree
            for name in replicas.members:
                replicas.place()
                replicas.rest(name)
                replicas.end(name, kills=name == "n2")
                assert not (tree is old and name == "n1") or list(tmp_path.glob("n1/wal/snapshot-*"))
                replicas.start(name)
                replicas.ask(name, "load")
        for name in replicas.members:
            replicas.rest(name)
        replicas.check()
    log = (tmp_path / "log").read_text()
    assert not [word for word in ("malformed", "fenced", "divergence", "replay_differs") if word in log]


@pytest.mark.parametrize(
    ("habit", "size", "placed"), [("default of the host", 3, 3), ("list of a set", 1, 4)]
)
def test_a_directory_that_release_7_has_fenced_wrongly_serves_again(tmp_path, habit, size, placed):
    """Replicas of 0.7 took calls, were killed, and refused their own replay at the next start."""
    unpack_data(f"fenced-0.7.0-{habit.split()[0]}", tmp_path)
    with Processes(tmp_path, [habit], size=size) as replicas:
        replicas.placed = placed
        replicas.place()
        replicas.check()


def test_a_directory_of_release_7_with_timestamps_serves_once_its_replay_is_accepted(tmp_path):
    unpack_data("fenced-0.7.0-timestamp", tmp_path)
    with Processes(tmp_path, ["timestamp"], size=1) as replicas:
        assert "delete n1/outcomes" in replicas.ask("n1", "count").replace(f"{tmp_path}/", "")
        replicas.end()
        (tmp_path / "n1" / "outcomes").unlink()
        replicas.start()
        assert replicas.ask("n1", "count") == 1
