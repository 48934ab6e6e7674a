"""Real processes: deleted values leave every disk, and a damaged snapshot is replaced."""

from kvstore.client import Client
from tests.harness.process_cluster import ProcessCluster
from tests.system.cluster.backup_commands import assent
from tests.system.cluster.growing import Writing
from tests.system.cluster.purged_secret import SECRET, files_with_secret


class Busy(Writing):
    def step(self, number):
        self._client.put("/busy", str(number))


def test_compact_with_log_takes_deleted_values_off_every_disk_while_others_write(tmp_path):
    with ProcessCluster(tmp_path) as cluster, Client(cluster.endpoints, timeout_seconds=30) as client:
        compact = "--endpoints", ",".join(cluster.endpoints), "compact"
        client.put("/kept", "1")
        client.put("/deleted", SECRET)
        client.put("/replaced", SECRET)
        client.cluster.take_snapshot(cluster.endpoints[0], timeout_seconds=30)
        client.delete("/deleted")
        revision = client.put("/replaced", "harmless").revision
        assert len(files_with_secret(cluster)) >= 3
        with Busy(cluster.endpoints, 30) as busy:
            said = assent(*compact, str(revision), "--log")
            assert len(said["logs"]) == 3 and files_with_secret(cluster) == []
        assert not busy.failures
        for _ in range(2):  # the second time, the newest snapshot has the whole log already
            assert assent(*compact, str(revision - 1), "--log")["compact_revision"] == revision
        before = client.prefix("/")
        for name in cluster.names:
            cluster.kill(name)
        for name in cluster.names:
            cluster.start(name)
        assert client.prefix("/").items == before.items and len(before.items) >= 2
        assert client.put("/after", "1").revision == before.revision + 1


def test_a_snapshot_that_is_found_damaged_at_a_start_is_replaced(tmp_path):
    """The log has the same data, because beside an absent member no raise of the version has replaced it."""
    with (
        ProcessCluster(tmp_path, 2, absent=1) as cluster,
        Client(cluster.endpoints, timeout_seconds=30) as client,
    ):
        client.put("/a", "x" * 2000)
        taken = client.cluster.take_snapshot(cluster.endpoints[0], timeout_seconds=30)
        cluster.terminate("n1")
        log = cluster.data_directory("n1") / "wal"
        [file] = log.glob("snapshot-*")
        file.write_bytes(file.read_bytes().replace(b"xxxx", b"XXXX", 1))
        cluster.start("n1")
        assert client.get("/a").value == b"x" * 2000

        def is_replaced():
            status = cluster.status("n1")
            is_taken = status is not None and status["snapshot_index"] >= taken.log_index
            return is_taken and len(list(log.glob("snapshot-*"))) == 1

        cluster.wait_for("a new snapshot", is_replaced)
        cluster.terminate("n1")
        [snapshot] = assent("wal", "check", str(log))["snapshots"]
        assert "damage" not in snapshot
    said = cluster.log("n1").read_text()
    assert "event=damaged_snapshot" in said and "ERROR" not in said
