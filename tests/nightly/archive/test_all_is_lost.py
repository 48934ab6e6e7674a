"""Three real nodes with `--restore-from` lose all their disks, and get old ones back."""

import shutil

import pytest

from kvstore.client import Client
from kvstore.errors import QuotaExceeded
from tests.harness.encrypted_cluster import KeyedCluster
from tests.system.archive.commands import WAIT_SECONDS, Commands
from tests.system.archive.disaster import has_reached


class RestoringCluster(KeyedCluster):
    source = None

    def membership_flags(self):
        if self.source is None:
            return super().membership_flags()
        seeds = ",".join(where.removeprefix("tcp://") for where in self.peer_endpoints.values())
        return {"--seeds": seeds, "--founders": ",".join(self.names), "--restore-from": str(self.source)}

    def begin_again(self, source, *, loses_disks, is_running=True):
        self.source, self.arguments = source, ["--keys", str(self.file), "--allow-empty-source"]
        for name in self.names:
            if is_running:
                self.kill(name)
            if loses_disks:
                shutil.rmtree(self.data_directory(name))
        for name in self.names:
            self.start(name)

    def client(self):
        return Client(self.endpoints, keys=self.client_keys(), timeout_seconds=WAIT_SECONDS)

    def alarms(self):
        return {alarm[0] for name in self.names for alarm in (self.status(name) or {}).get("alarms", ())}


def test_all_is_lost_means_start_the_nodes(tmp_path):
    archive, backup = tmp_path / "archive", tmp_path / "backup"
    archive.mkdir()
    with RestoringCluster(tmp_path / "nodes") as cluster, Commands(cluster) as assent:

        def write_and_save(key):
            with cluster.client() as client:
                revision = client.put(key, "").revision
            cluster.wait_for("the archive", lambda: has_reached(assent, archive, revision), WAIT_SECONDS)
            return revision

        assent.run("user", "add", "saver", "--read-prefix", "", "--file", key := tmp_path / "saver.key")
        archiver = assent.start("--keys", key, "snapshot", "schedule", archive, "--continuous")
        with cluster.client() as client:
            client.quotas.set("/app", keys=3)
        revisions = [write_and_save("/app/1")]
        assent.run("snapshot", "save", tmp_path / "elsewhere")

        # The source is missing at first, and the founding is interrupted after all have promised.
        cluster.begin_again(backup, loses_disks=True)
        logs = list(map(cluster.log, cluster.names))
        cluster.wait_for("why", lambda: any("is mounted" in log.read_text() for log in logs), WAIT_SECONDS)
        cluster.begin_again(backup, loses_disks=False)
        (tmp_path / "elsewhere").rename(backup)
        revisions.append(write_and_save("/app/2"))

        cluster.begin_again(archive, loses_disks=True)
        revisions.append(write_and_save("/app/3"))
        assert revisions[0] < 10**12 < revisions[1] < revisions[2] and archiver.poll() is None
        with cluster.client() as client, pytest.raises(QuotaExceeded):
            client.put("/app/4", "")
        assert len({span["cluster_id"] for span in assent.json("snapshot", "verify", archive)["spans"]}) == 3

        cluster.wait_for("the alarm", lambda: "users_unconfirmed" in cluster.alarms(), WAIT_SECONDS)
        with cluster.client() as client:
            cluster.wait_for("its metric", lambda: "users_unconfirmed" in str(client.metrics()["alarm"]))
        told = assent.run("doctor", expect=None).stdout
        assert "assent user confirm" in told and "was restored to its state of 2" in told
        assert [assent.json("user", "confirm")["confirmed"] for _ in range(2)] == [True, False]


def test_a_file_that_was_not_restored_is_named_and_old_disks_return_only_through_a_raise(tmp_path):
    backup = tmp_path / "backup"
    with RestoringCluster(tmp_path / "nodes") as cluster, Commands(cluster) as assent:

        def put(value):
            with cluster.client() as client:
                return client.put("/key", value).revision

        def told():
            return [str(cluster.status(name)) for name in cluster.names]

        put("rehearsed")
        assent.run("snapshot", "save", backup)
        put("old")
        assent.run("snapshot", "save", tmp_path / "later")
        for name in cluster.names:
            cluster.kill(name)
            cluster.data_directory(name).rename(tmp_path / name)
            (mount_point := tmp_path / f"below-{name}").mkdir()
            cluster.data_directory(name).symlink_to(mount_point)
        cluster.begin_again(backup, loses_disks=False, is_running=False)
        token = put("restored")

        cluster.begin_again(tmp_path / "later", loses_disks=False)
        cluster.wait_for(
            "the alarm", lambda: all("an earlier state" in each for each in told()), WAIT_SECONDS
        )

        for name in cluster.names:
            (link := tmp_path / "link").symlink_to(tmp_path / name)
            link.replace(cluster.data_directory(name))  # in one step, as a mount
        cluster.wait_for("all wait", lambda: all("cluster recover" in each for each in told()), WAIT_SECONDS)

        for name in cluster.names:
            cluster.kill(name)
        first, *others = cluster.names
        assent.run("cluster", "recover", tmp_path / first, "--yes")
        for name in others:
            cluster.data_directory(name).unlink()
        cluster.begin_again(backup, loses_disks=False, is_running=False)
        with cluster.client() as client:
            assert client.get("/key").value == b"old" and put("again") > token
