"""The commands that read an archive without a cluster: encryption, export, prune, and one cluster for all."""

import gzip
import json
import shutil
from pathlib import Path

import pytest
from click.testing import CliRunner

from kvstore import protocol
from kvstore.archive.catalog import time_of
from kvstore.archive.encrypted_storage import with_key
from kvstore.archive.errors import NoSuchMoment, WrongArchive
from kvstore.archive.replay import Replay
from kvstore.archive.storage import Directory
from kvstore.base.codes import ADD_USER, REMOVE_USER
from kvstore.cli import cli, exit_codes
from kvstore.cli.admin.archive import store_in
from kvstore.cli.admin.backup_files import key_in
from kvstore.errors import NoLeader
from kvstore.protocol.history import time_body
from kvstore.protocol.leases import tick_body
from kvstore.protocol.users import user_body
from tests.unit.kvstore.archive.successors import Cluster, founded
from tests.unit.kvstore.archive.world import HOUR, World, records

KEY = "--encryption-key", "key"
MEMBERS = "--name", "a", "--cluster", "a=tcp://127.0.0.1:1,b=tcp://127.0.0.1:2"
LONG_AGO_MS = 1_000_000_000_000


@pytest.fixture(autouse=True)
def in_a_folder_with_keys(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("ASSENT_ENCRYPTION_KEY", raising=False)
    run("new-key", "key"), run("new-key", "other")


class NoCluster:
    def client(self, endpoints, timeout_seconds):
        raise NoLeader("the cluster is gone")


def run(*words, expect=0):
    done = CliRunner().invoke(cli, ["snapshot", *map(str, words)], obj=NoCluster(), catch_exceptions=False)
    assert done.exit_code == expect, done.output
    return done


def facts(*words):
    return json.loads(run(*words, "-w", "json").stdout)


def restored(source, *words):
    return facts("restore", source, *MEMBERS, "--data-dir", f"new-{len(list(Path().iterdir()))}", *words)


def archived(key_file="", name="archive"):
    Path(name).mkdir()
    world = World(with_key(Directory(Path(name)), key_in(key_file)), began_ms=LONG_AGO_MS)
    world.save()
    for seconds in (1, HOUR, 1):
        world.work(seconds)
        world.write(protocol.put_body(0, 0, 0, b"/password", b"swordfish"))
        world.save()
    return world


def test_an_encrypted_archive_and_its_export_show_no_secret_and_come_back():
    world = archived("key")
    revision = world.machine.revision - 2
    assert facts("verify", "archive", *KEY)["problems"] == []
    assert facts("export", "archive", "moment", "--rev", revision, *KEY)["revision"] == revision
    for file in (Path("moment"), *Path("archive").iterdir()):
        assert file.name == "archive.json" or file.read_bytes().startswith(b"ASSENT\x1aE")
        assert b"swordfish" not in file.read_bytes()
    Path("moment.gz").write_bytes(gzip.compress(Path("moment").read_bytes()))
    machine, _ = store_in(Path("moment.gz"), None, "key", int)
    assert records(machine) == records(world.machine, revision)
    assert facts("inspect", "moment", *KEY)["revision"] == revision
    from_archive = restored("archive", "--rev", revision, *KEY)
    assert restored("moment", *KEY)["cluster_id"] == from_archive["cluster_id"]


@pytest.mark.parametrize(
    ("key_file", "given", "said"),
    [("key", "", "is encrypted, with"), ("key", "other", "not with"), ("", "key", "is not encrypted")],
)
def test_each_reader_names_a_key_that_does_not_fit(key_file, given, said):
    archived(key_file)
    run("export", "archive", "file", "--encryption-key", key_file)
    restore = "restore", *MEMBERS, "--data-dir", "new"
    for words in (
        *((verb, "archive") for verb in ("list", "verify", "inspect", "prune")),
        ("export", "archive", "another"),
        (*restore, "archive", "--rev", 3),
        (*restore, "file"),
        ("inspect", "file"),
    ):
        assert said in run(*words, "--encryption-key", given, expect=exit_codes.USAGE).stderr


@pytest.mark.parametrize("kind", ["bases", "log_files"])
@pytest.mark.parametrize("harm", ["cut", "written as", "not encrypted", "with the key"])
def test_a_cut_swapped_plain_or_foreign_file_in_an_encrypted_archive_is_damage(kind, harm):
    *_, before, last = getattr(archived("key").catalog, kind)
    archived("other" if "key" in harm else "", "foreign")
    source = {"cut": f"archive/{last.name}", "written as": f"archive/{before.name}"}.get(harm)
    data = Path(source or f"foreign/{last.name}").read_bytes()
    Path("archive", last.name).write_bytes(data[:-1] if harm == "cut" else data)
    said = run("verify", "archive", *KEY, expect=exit_codes.CORRUPT).stderr
    assert last.name in said and harm in said


def test_a_cut_backup_is_damaged_and_restores_nothing():
    archived("key")
    run("export", "archive", "file", *KEY)
    data = Path("file").read_bytes()
    for end in (0, 7, 12, 60, -1):
        Path("cut").write_bytes(data[:end])
        run("restore", "cut", *MEMBERS, "--data-dir", "new", *KEY, expect=exit_codes.CORRUPT)
    assert not Path("new").exists()


def test_an_export_replaces_no_file_and_leaves_none_when_it_fails():
    archived()
    run("export", "archive", "key", expect=exit_codes.REFUSED)
    run("export", "archive", "file", "--rev", 10**6, expect=exit_codes.COMPACTED)
    assert not list(Path().glob("file*"))
    run("export", "archive", "file")
    assert run("export", "archive", "-").stdout_bytes == Path("file").read_bytes()


def test_a_revision_gives_the_same_cluster_whenever_the_archive_is_read():
    world = archived()
    revision, found = world.machine.revision, set()
    world.write(protocol.delete_body(0, 0, 0, b"/nothing"), user_body(0, 0, 0, ADD_USER, "late"))

    def idle(seconds):
        world.now_ms += 1000 * seconds
        world.write(time_body(world.now_ms), None, tick_body(world.lease_ms + seconds, len(world.log)))

    for step in (int, idle, lambda _: idle(HOUR), world.work, lambda _: world.work(HOUR)):
        step(1)
        world.save()
        found.add(restored("archive", "--rev", revision)["cluster_id"])
    assert len(found) == 1
    assert Replay(world.storage).settled_at(revision).machine.users.named("late")


def test_each_revision_is_restored_as_it_was_between_changes_of_users():
    world = archived()
    for number in range(3):
        world.end_leases(2)
        world.write(user_body(0, 0, 0, ADD_USER, f"user{number}"))
    world.save()
    replay, last = Replay(world.storage), world.machine.revision
    for revision in range(1, last + 1):
        machine = replay.settled_at(revision).machine
        assert (machine.revision, records(machine)) == (revision, records(world.machine, revision))
        assert len(machine.users) == max(0, 3 - (last - revision + 3) // 4)


def test_a_removed_user_comes_back_on_request_and_later_ones_are_named():
    world = archived()
    world.write(user_body(0, 0, 0, ADD_USER, "web"))
    revision = world.machine.revision
    world.work()
    world.write(user_body(0, 0, 0, REMOVE_USER, "web"), user_body(0, 0, 0, ADD_USER, "new"))
    world.save()
    usual = restored("archive", "--rev", revision)
    assert (usual["removed"], usual["added_later"]) == (["web"], ["new"])
    run("export", "archive", "file", "--rev", revision, "--keep-users")
    assert store_in(Path("file"), None, "", int)[0].users.named("web")


def test_a_revert_may_name_a_time_after_the_last_change_if_the_cluster_has_no_later_one():
    world = archived()
    now, revision = time_of(world.now_ms + 1000), world.machine.revision
    assert store_in(Path("archive"), now, "", lambda: revision)[0].revision == revision
    with pytest.raises(NoSuchMoment):
        store_in(Path("archive"), now, "", lambda: revision + 1)


def test_prune_shows_what_would_go_and_deletes_only_with_consent():
    world = archived()
    files, less = world.storage.sizes(), ("--keep", 1, "--keep-changes", "1s")
    assert facts("prune", "archive", "--dry-run")["files"] == 0, "the archive's own options hold"
    planned = facts("prune", "archive", *less, "--dry-run")
    assert "--yes" in run("prune", "archive", *less, expect=exit_codes.USAGE).stderr
    assert world.storage.sizes() == files
    assert facts("prune", "archive", *less, "--yes") == planned | {"deleted": True}
    assert len(world.storage.sizes()) == len(files) - planned["files"] and len(world.catalog.bases) == 1
    assert facts("verify", "archive")["newest_revision"] == world.machine.revision


def two_clusters():
    Path("archive").mkdir()
    root = Directory(Path("archive"))
    first = Cluster(root, began_ms=LONG_AGO_MS).join().live(3, HOUR)
    machine = founded("archive", Path("data"), 0xBB)
    return first, Cluster(root, 0xBB, machine, first.now_ms + 60_000).join().live(3, HOUR)


def test_each_command_knows_all_clusters_of_an_archive():
    first, second = two_clusters()
    listed = facts("verify", "archive")
    assert [span["cluster_id"] for span in listed["spans"]] == [first.cluster_id, second.cluster_id]
    assert listed["newest_revision"] == second.machine.revision and listed["problems"] == []
    assert second.cluster_id in run("list", "archive", "-w", "table").stdout
    assert facts("export", "archive", "newest")["cluster_id"] == second.cluster_id
    for cluster in (first, second):
        revision = cluster.machine.revision
        assert restored("archive", "--rev", revision)["old_cluster_id"] == cluster.cluster_id
        machine, _ = store_in(Path("archive"), revision, "", lambda: 0)
        assert records(machine) == records(cluster.machine)
    assert store_in(Path("archive"), None, "", lambda: 0)[0].revision == second.machine.revision

    Path("archive", max(first.catalog.log_files).name).write_bytes(b"?")
    run("verify", "archive", expect=exit_codes.CORRUPT)
    facts("prune", "archive", "--yes", "--keep", 1, "--keep-changes", "1m")
    assert [span["cluster_id"] for span in facts("verify", "archive")["spans"]] == [second.cluster_id]


def test_no_command_takes_the_predecessor_for_a_missing_cluster():
    first, second = two_clusters()
    shutil.rmtree(Path("archive", second.cluster_id))
    for words in (("verify", "archive"), ("export", "archive", "newest")):
        assert second.cluster_id in run(*words, expect=exit_codes.CORRUPT).stderr
    assert second.cluster_id in run("list", "archive").stderr
    assert facts("export", "archive", "chosen", "--rev", first.machine.revision)


def test_a_cluster_from_an_exported_earlier_moment_may_go_on_and_a_copy_for_a_look_may_not():
    first, second = two_clusters()
    run("export", "archive", "chosen", "--rev", first.machine.revision)
    copy = Cluster(first.root, 0xDD, began_ms=LONG_AGO_MS)
    copy.machine.replace_clusters(store_in(Path("chosen"), None, "", lambda: 0)[0].history.descent.replaced)
    with pytest.raises(WrongArchive):
        copy.join()
    third = Cluster(first.root, 0xCC, founded("chosen", Path("third"), 0xCC), second.now_ms + 60_000)
    third.join().live()
    assert facts("export", "archive", "newest")["cluster_id"] == third.cluster_id
