"""Real nodes, and the commands as processes: a disaster, the runbook, rights, and object storage."""

import random
import shlex
import shutil
import signal
import threading

import pytest

from kvstore.cli import exit_codes
from kvstore.client import Client
from tests.harness.encrypted_cluster import KeyedCluster
from tests.harness.process_cluster import ROOT
from tests.harness.small_s3 import BUCKET, small_s3
from tests.promises.docs.markdown import section
from tests.system.archive.commands import WAIT_SECONDS, Commands
from tests.system.archive.disaster import disaster, has_reached

ALONE = "--name", "m1", "--cluster", "m1=tcp://127.0.0.1:1"


def client_of(cluster):
    return Client(cluster.endpoints, keys=cluster.client_keys(), timeout_seconds=WAIT_SECONDS)


@pytest.mark.nightly
def test_a_cluster_that_is_destroyed_under_load_comes_back(tmp_path):
    assert disaster(tmp_path, random.Random(1), kills=1, calm_seconds=1).revision > 1


def test_the_runbook_for_a_restore_by_hand_as_printed(tmp_path):
    text = section(ROOT / "docs/restore.md", "Restore by hand")
    listing, restore, check, schedule = [
        line.strip() for line in text.splitlines() if line.strip().startswith("assent ")
    ]
    with (
        small_s3() as (variables, _),
        KeyedCluster(tmp_path) as cluster,
        Commands(cluster, variables) as assent,
    ):

        def words(line, **storages):
            storages |= {
                f"tcp://10.0.0.{name[1]}:7101": where for name, where in cluster.peer_endpoints.items()
            }
            for printed, real in storages.items():
                line = line.replace(printed, str(real))
            return shlex.split(line)[1:]

        archive = words(listing)[-1]
        archiver = assent.start("snapshot", "schedule", archive, "--continuous")
        with client_of(cluster) as client:
            lease = client.lease(3600)
            revision = client.put("/app/leased", "value", lease=lease, message="why").revision
            lease.release()
            stamp = client.history.log("/app").entries[0].stamp
        cluster.wait_for("the archive", lambda: has_reached(assent, archive, revision), WAIT_SECONDS)
        for name in cluster.names:
            cluster.kill(name)
            shutil.rmtree(cluster.data_directory(name))
        archiver.send_signal(signal.SIGTERM)
        archiver.wait(WAIT_SECONDS)

        newest = assent.run(*words(listing)).stdout.split()[-1]
        said = set()
        for name in cluster.names:
            storages = {
                "/var/lib/assent": cluster.data_directory(name),
                "--name n1": f"--name {name}",
                "48213": newest,
            }
            said.add(assent.run(*words(restore, **storages)).stdout.partition("new cluster")[2])
        assert len(said) == 1, "all members have the same cluster id"
        for name in cluster.names:
            cluster.start(name)
        cluster.wait_for_leader()
        with client_of(cluster) as client:
            item = client.get("/app/leased")
            assert (item.value, item.mod_revision, item.lease) == (b"value", revision, lease.id)
            assert client.history.stamps([item]) == [stamp]
            assert client.put("/app/next", "").revision > 10**12
        assent.run(*words(check))
        assent.run(*words(schedule), "--once")
        assert assent.json(*words(listing))["newest_revision"] > 10**12


@pytest.fixture(scope="module")
def assent(tmp_path_factory):
    directory = tmp_path_factory.mktemp("cluster")
    with (
        small_s3() as (variables, _),
        KeyedCluster(directory, size=1) as cluster,
        Commands(cluster, variables) as found,
    ):
        yield found


@pytest.mark.nightly
def test_only_who_may_read_all_keys_gets_the_log(assent, tmp_path):
    assent.run("user", "add", "app", "--write", "/", "--file", tmp_path / "app.key")
    assent.run("user", "add", "backup", "--read-prefix", "", "--file", tmp_path / "backup.key")
    (archive := tmp_path / "archive").mkdir()
    once = (
        "--endpoints",
        assent.cluster.endpoints[0],
        "snapshot",
        "schedule",
        archive,
        "--continuous",
        "--once",
    )
    assent.run("--keys", tmp_path / "backup.key", *once)
    before = assent.json("put", "/mine/a", "1")["revision"]
    files = sorted(archive.iterdir())
    assent.run("--keys", tmp_path / "app.key", *once, expect=exit_codes.REFUSED)
    assert sorted(archive.iterdir()) == files

    assent.run("put", "/mine/a", "2")
    assent.run("user", "remove", "app")
    assent.run("--keys", tmp_path / "backup.key", *once)
    assert "s behind" in assent.run("doctor").stdout
    with client_of(assent.cluster) as client:
        assert client.metrics()["archive_lag_milliseconds"] > 0
        assent.run("revert", "/mine", "--from", archive, "--to", before, "--yes")
        assert client.get("/mine/a").value == b"1"
    restored = assent.json(
        "snapshot", "restore", archive, *ALONE, "--data-dir", tmp_path / "new", "--rev", before
    )
    assert (restored["revision"], restored["removed"]) == (before, ["app"])
    two = (
        "--name",
        "a",
        "--cluster",
        "a=tcp://127.0.0.1:1,b=tcp://127.0.0.1:2",
        "--data-dir",
        tmp_path / "two",
    )
    assert (
        f"--rev {before + 1}"
        in assent.run("snapshot", "restore", archive, *two, expect=exit_codes.USAGE).stderr
    )


@pytest.mark.nightly
def test_the_cluster_expects_an_archive_until_an_operator_ends_that(assent, tmp_path):
    def expected():
        with client_of(assent.cluster) as client:
            client.get("/")
            return [row for row in client.status().archives if row.name == str(archive.resolve())]

    (archive := tmp_path / "archive").mkdir()
    assent.run("user", "add", "reader", "--read-prefix", "", "--file", key := tmp_path / "reader.key")
    reader = "--keys", key, "--endpoints", assent.cluster.endpoints[0], "snapshot"
    assent.run(*reader, "schedule", archive, "--continuous", "--once", "--every", "2h")
    assert [(row.base_every_ms, row.is_verified) for row in expected()] == [(7_200_000, False)]
    assert assent.run(*reader, "verify", f"{archive}/../archive/").stderr == ""
    assert expected()[0].is_verified
    assent.run(*reader, "forget", archive, expect=exit_codes.REFUSED)
    assert (
        str(archive.resolve())
        in assent.run("snapshot", "forget", "/other", expect=exit_codes.KEY_NOT_FOUND).stderr
    )
    shutil.rmtree(archive)
    assent.run("snapshot", "forget", archive)
    assert expected() == []


@pytest.mark.nightly
def test_an_encrypted_archive_in_object_storage(assent, tmp_path):
    address, key = f"s3://{BUCKET}/secret", ("--encryption-key", tmp_path / "key")
    assent.run("snapshot", "new-key", tmp_path / "key")
    revision = assent.json("put", "/secret", "1")["revision"]
    once = "snapshot", "schedule", address, "--continuous", "--once"
    assent.run(*once, *key, "--keep", "99")
    assert "is encrypted" in assent.run(*once, expect=exit_codes.USAGE).stderr
    assent.run("put", "/secret", "2")
    assert "--keep 99" in assent.run(*once, *key).stderr
    assent.run("snapshot", "export", address, f"{address}-moment", "--rev", revision, *key)
    assent.run("revert", "/secret", "--from", f"{address}-moment", "--yes", *key)
    with client_of(assent.cluster) as client:
        assert client.get("/secret").value == b"1"


@pytest.mark.nightly
@pytest.mark.parametrize("is_terminated", [False, True])
def test_an_archiver_whose_storage_hangs_ends(assent, is_terminated):
    hangs, is_freed = threading.Event(), threading.Event()

    def hang(verb, key, signed):
        if "changes-" in key:
            hangs.set()
            is_freed.wait()

    with small_s3(hang) as (variables, _), Commands(assent.cluster, variables) as own:
        patience = "1h" if is_terminated else "1s"
        archiver = own.start(
            "snapshot", "schedule", f"s3://{BUCKET}/a", "--continuous", "--give-up-after", patience
        )
        try:
            if is_terminated:
                assert hangs.wait(WAIT_SECONDS)
                archiver.terminate()
            assert archiver.wait(WAIT_SECONDS) == (exit_codes.OK if is_terminated else exit_codes.GENERAL)
        finally:
            is_freed.set()
    assert is_terminated or "no change could be saved" in own.log.read_text()


@pytest.mark.nightly
def test_single_backups_in_object_storage(assent, tmp_path):
    address = f"s3://{BUCKET}/single/one"
    revision = assent.json("snapshot", "save", address)["revision"]
    assent.run("snapshot", "save", address, expect=exit_codes.REFUSED)
    assert (
        assent.json("snapshot", "restore", address, *ALONE, "--data-dir", tmp_path / "new")["revision"]
        == revision
    )
    file = assent.json("snapshot", "schedule", f"s3://{BUCKET}/hourly", "--once")["file"]
    assert assent.json("snapshot", "inspect", file)["revision"] == revision


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("address", "variables", "code", "said"),
    [
        ("s3://other/path", {}, exit_codes.DISK_FAILED, "Make the bucket"),
        (f"s3://{BUCKET}/path", {"AWS_ACCESS_KEY_ID": "wrong"}, exit_codes.DISK_FAILED, "credentials"),
        (f"gs://{BUCKET}/path", {}, exit_codes.USAGE, "s3://BUCKET/PATH"),
    ],
)
def test_a_wrong_address_ends_the_archiver_at_once(assent, address, variables, code, said):
    assert (
        said in assent.run("snapshot", "schedule", address, "--continuous", expect=code, **variables).stderr
    )
