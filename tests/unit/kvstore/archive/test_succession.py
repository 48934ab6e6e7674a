"""An archive through several losses: what `--restore-from` finds in it, and who may go on writing it."""

import gzip
import itertools
import json
import random
import shutil
from contextlib import suppress
from pathlib import Path

import pytest

from kvstore import protocol
from kvstore.archive.catalog import Gap, time_of
from kvstore.archive.encrypted_storage import EncryptedStorage
from kvstore.archive.errors import DamagedArchive, NoSuchMoment, WrongArchive
from kvstore.archive.lineage import Lineage
from kvstore.archive.owner import read_record
from kvstore.archive.storage import Directory
from kvstore.backup.encryption import EncryptionKey, WrongKey
from kvstore.base.codes import ADD_KEY, ADD_USER, REMOVE_KEY, REMOVE_USER, SET_PASSWORD
from kvstore.node.restore_source import read_source
from kvstore.node.seeded.first_state import SourceUnusable
from kvstore.node.source_watch import ClusterFacts, fault_of
from kvstore.protocol.archives import BASE
from kvstore.protocol.users import user_body
from kvstore.system.key_files import write_encryption_key
from raft import Configuration
from tests.harness.bodies import confirm_users_body
from tests.unit.kvstore.archive.successors import Cluster, founded
from tests.unit.kvstore.archive.world import HOUR, records

GOLDEN = Path(__file__).parents[3] / "promises/golden"


class Site:
    """An address, and the clusters that are founded from it. Their ids fall, so no name gives the order."""

    def __init__(self, directory):
        self.directory, self.path = directory, directory / "archive"
        self.path.mkdir()
        self.root, self.numbers, self.options = Directory(self.path), itertools.count(0xA9, -1), {}

    def found(self, source=None, **options):
        self.number = next(self.numbers)
        self.data_dir = self.directory / f"data-{self.number}"
        return founded(source or self.path, self.data_dir, self.number, **self.options | options)

    def first(self, **options):
        return Cluster(self.root, **options).join().live()

    def after(self, lost, source=None, seconds=60, **options):
        machine = self.found(source)
        return Cluster(self.root, self.number, machine, lost.now_ms + 1000 * seconds, **options)

    def restores(self, cluster, *, is_sure=True):
        probe = self.after(cluster)
        assert probe.machine.history.descent.has_unconfirmed_users
        assert bool(Lineage(self.root).left_out()) != is_sure
        assert values(probe.machine) == values(cluster.machine)

    def refuses(self, why, source=None):
        with pytest.raises(SourceUnusable, match=why):
            self.found(source, allow_empty_source=True)
        assert not self.data_dir.exists()


@pytest.fixture
def site(tmp_path):
    return Site(tmp_path)


def values(machine):
    return {item.key: item.value for item in records(machine)}


def backup_of(cluster, file):
    with file.open("wb") as opened:
        cluster.save_snapshot(opened, 1)
    return file


@pytest.mark.parametrize("seconds", [60, -1000 * HOUR])
def test_each_loss_restores_the_newest_cluster_whatever_the_clocks_say(site, seconds):
    cluster = site.first()
    for _ in range(3):
        lost, cluster = cluster, site.after(cluster, seconds=seconds).join().live()
        assert cluster.machine.revision > lost.machine.revision
        assert read_record(site.root.below(cluster.cluster_id)).replaced[-1] == lost.cluster_id
        site.restores(cluster)
    assert Lineage(site.root).verify() == []


def fault_in(path, cluster):
    known = ClusterFacts.of(int(cluster.cluster_id, 16), cluster.machine, Configuration())
    return fault_of(read_source(str(path), None), known)


def test_a_new_archive_names_the_clusters_that_its_first_one_replaces(site):
    first = site.first()
    second = site.after(first)
    (path := site.directory / "new").mkdir()
    second.root = Directory(path)
    second.join().live()
    file = path / "archive.json"
    fields = json.loads(file.read_text())
    assert fields.pop("replaced") == [first.cluster_id] and fields["format"] == 1
    for forget in (lambda: None, file.unlink, lambda: file.write_text(json.dumps(fields))):
        forget()
        second.live()
        assert read_source(str(path), None).successor_of(first.cluster_id) == second.cluster_id
    assert not fault_in(path, second) and Lineage(second.root).verify() == []
    assert values(site.after(second, path).machine) == values(second.machine)


def test_a_source_is_named_while_changes_behind_its_newest_base_are_missing(site):
    cluster = site.first()
    for _ in range(3):
        cluster.work()
        cluster.archiver.catch_up()
    assert not fault_in(site.path, cluster)
    (site.path / cluster.catalog.log_files[-2].name).unlink()
    site.refuses("is missing")
    assert "a restore would fail" in fault_in(site.path, cluster)
    assert not fault_in(site.path, cluster.live())
    site.restores(cluster)


def test_a_forgotten_archive_is_named_until_an_archiver_is_expected_again(site):
    cluster = site.first()
    archives = cluster.machine.history.archives
    assert not fault_in(site.path, cluster)
    archives.note(1, cluster.now_ms, "/archive", BASE, 0, 1000)
    archives.forget(1, cluster.now_ms, "/archive")
    assert "snapshot forget" in fault_in(site.path, cluster)
    archives.note(1, cluster.now_ms, "/archive", BASE, 0, 1000)
    assert not fault_in(site.path, cluster)
    archives.await_new()
    assert not fault_in(site.path, cluster)


def test_an_empty_source_founds_an_empty_cluster_only_if_that_is_allowed(site):
    (site.path / "lost+found").mkdir()
    (site.path / ".keep").touch()
    with pytest.raises(SourceUnusable, match="--allow-empty-source"):
        site.found()
    assert site.found(allow_empty_source=True) is None and not site.data_dir.exists()


def test_nothing_else_counts_as_empty(site):
    site.refuses("mounted", site.path / "missing")
    (site.path / "link").symlink_to(site.path / "unmounted")
    site.refuses("mounted", site.path / "link")
    (site.path / "link").unlink()
    (site.path / "assent-20261224T044530Z").touch()
    site.refuses("one backup file")
    site.refuses("cannot be restored", site.path / "assent-20261224T044530Z")
    (site.path / "assent-20261224T044530Z").unlink()
    Cluster(site.root).join()
    site.refuses("no base backup")


def test_a_loss_before_the_first_base_restores_the_predecessor_and_raises_the_alarm(site):
    first = site.first()
    second = site.after(first).join()
    site.restores(first, is_sure=False)
    third = site.after(second)
    second.live()  # its first base was still on its way
    site.restores(third.join().live())


def _cut(file):
    file.write_bytes(file.read_bytes()[:-1])


DAMAGES = {
    "the last piece is cut": lambda folder: _cut(max(folder.glob("changes-*"))),
    "a piece is missing": lambda folder: sorted(folder.glob("changes-*"))[-2].unlink(),
    "the base is cut": lambda folder: [_cut(each) for each in folder.glob("base-*")],
    "the base is missing": lambda folder: [each.unlink() for each in folder.glob("base-*")],
    "the folder is missing": shutil.rmtree,
    "the record is cut": lambda folder: (folder / "archive.json").write_text("{"),
    "the record is missing": lambda folder: (folder / "archive.json").unlink(),
    "the note is damaged": lambda folder: (folder.parent / "newest").write_text("?"),
    "a gap ends it": lambda folder: (folder / Gap(10**6, 10**7).name).touch(),
    "a later release": lambda folder: (folder / "archive.json").write_text('{"format": 4}'),
}


@pytest.mark.parametrize("damage", DAMAGES)
def test_a_damaged_newest_part_never_gives_an_older_state(site, damage):
    first = site.first()
    second = site.after(first).join().live(4)
    DAMAGES[damage](site.path / second.cluster_id)
    first.is_serving = False
    with suppress(WrongArchive):
        first.keep()  # the archiver of the lost cluster still runs
    site.refuses("cannot be restored")
    if damage != "a later release":  # a person may still choose an earlier moment
        moment = Lineage(site.root).moment_of(first.machine.revision)
        assert moment.warnings and values(moment.rebuilt.machine) == values(first.machine)


def test_neither_a_lost_note_nor_a_damaged_predecessor_matters(site):
    second = site.after(site.first()).join().live()
    for file in site.path.iterdir():
        if file.is_file():
            file.unlink() if file.name == "newest" else _cut(file)
    site.restores(second)


def test_the_files_of_a_predecessor_do_not_pass_for_the_newest(site):
    folder = site.path / site.after(site.first()).join().live().cluster_id
    for file in [*folder.glob("base-*"), *folder.glob("changes-*")]:
        file.unlink()
    for file in [*site.path.glob("base-*"), *site.path.glob("changes-*")]:
        shutil.copy(file, folder)
    site.refuses("another cluster")


@pytest.mark.parametrize("loss", ["all", "record", "record, and a restart"])
def test_an_archiver_repairs_its_emptied_folder(site, loss):
    second = site.after(site.first()).join().live()
    if loss == "all":
        shutil.rmtree(site.path)
        site.path.mkdir()
    else:
        (site.path / second.cluster_id / "archive.json").unlink()
    site.restores((second.join() if "restart" in loss else second).live())


def test_an_unrelated_cluster_and_a_second_successor_are_refused(site):
    first = site.first()
    one, other = site.after(first), site.after(first)
    one.join().live()
    files = sorted(site.path.rglob("*"))
    for stranger in (other, Cluster(site.root, 0xCC), Cluster(site.root, began_ms=1_900_000_000_000)):
        with pytest.raises(WrongArchive, match="name a new directory"):
            stranger.join()
    assert sorted(site.path.rglob("*")) == files
    site.restores(one)


def test_two_successors_that_come_at_once_need_a_person(site):
    first = site.first()
    one, other = site.after(first), site.after(first)
    one.join(), other.join()
    one.live(), other.live()
    site.refuses("side by side")
    assert "side by side" in other.warnings[-1] and "side by side" in Lineage(site.root).verify()[0]
    shutil.rmtree(site.path / other.cluster_id)
    site.restores(one.live())


@pytest.mark.parametrize("right", ["old", "new"])
def test_a_cluster_that_outlives_its_successor_s_arrival_needs_a_person(site, right):
    old = site.first()
    new = site.after(old).join().live()
    old.is_serving = False
    old.keep()  # the archiver of a lost cluster still runs
    site.restores(new)
    old.is_serving = True
    with pytest.raises(WrongArchive, match="still serve"):
        old.live()
    site.refuses("still served.*assent cluster recover")
    if right == "new":
        (site.path / "outlived").unlink()
        site.restores(new)
    else:
        shutil.rmtree(site.path / new.cluster_id)
        site.restores(old.live())
        assert not (site.path / "outlived").exists()


def test_the_files_of_lost_clusters_grow_old_as_all_others(site):
    options = {"span_seconds": 7 * HOUR}
    first = site.first(**options)
    second = site.after(first, **options).join().live()
    third = site.after(second, **options).join().live(5, HOUR)
    for lost in (first, second):
        assert values(Lineage(site.root).store_at(lost.machine.revision).machine) == values(lost.machine)
    third.live(6, HOUR)
    assert {each.name for each in site.path.iterdir()} == {
        "archive.json",
        "policy.json",
        "newest",
        third.cluster_id,
    }
    assert Lineage(site.root).verify() == []
    site.restores(site.after(third).join().live())


def test_a_moment_of_a_lost_cluster_lacks_the_users_that_its_successor_removed(site):
    first = site.first()
    first.write(user_body(0, 0, 0, ADD_USER, "leaked"))
    first.live(3)
    second = site.after(first).join()
    second.write(user_body(0, 0, 0, REMOVE_USER, "leaked"))
    second.live()
    line = Lineage(site.root)
    for when in (first.machine.revision, time_of(first.now_ms - 1000)):
        assert line.moment_of(when).removed == ["leaked"]
    assert line.store_at(time_of(second.now_ms)).cluster_id == second.cluster_id
    for when in (first.machine.revision + 1, time_of(first.now_ms + 30_000)):
        with pytest.raises(NoSuchMoment, match="the next one begins"):
            line.store_at(when)


def test_users_that_a_successor_never_had_do_not_count_as_removed(site, tmp_path):
    first = site.first()
    first.write(*(user_body(0, 0, 0, ADD_USER, name) for name in ("leaked", "web")))
    too_early = backup_of(first.live(), tmp_path / "backup")
    first.work()
    first.write(*(user_body(0, 0, 0, ADD_USER, name) for name in ("between", "gone")))
    first.write(user_body(0, 0, 0, ADD_KEY, "web", b"new", b"1" * 32))
    revision = first.live().machine.revision
    first.work()
    first.write(user_body(0, 0, 0, REMOVE_USER, "gone"))
    second = site.after(first.live(), too_early).join()
    second.write(user_body(0, 0, 0, REMOVE_USER, "leaked"))
    second.live()
    moment = Lineage(site.root).moment_of(revision)
    assert (moment.removed, moment.added) == (["leaked", "gone"], []) and "went back" in moment.warnings[0]
    assert [user.name for user in moment.rebuilt.machine.users.frozen()] == ["web", "between"]


@pytest.mark.parametrize("is_too_early", [False, True])
def test_a_successor_from_before_a_revocation_does_not_undo_it(site, tmp_path, is_too_early):
    first = site.first()
    first.write(*(user_body(0, 0, 0, ADD_USER, name) for name in ("leaked", "web", "weak", "early")))
    first.write(user_body(0, 0, 0, ADD_KEY, "web", b"old", b"1" * 32))
    backup = backup_of(first.live(), tmp_path / "backup")
    if is_too_early:
        first.work()
        first.write(user_body(0, 0, 0, REMOVE_USER, "early"))
        first.live()
    revision = first.machine.revision
    first.work()
    first.write(user_body(0, 0, 0, REMOVE_USER, "leaked"), user_body(0, 0, 0, REMOVE_KEY, "web", b"old"))
    first.write(user_body(0, 0, 0, SET_PASSWORD, "weak", b"x"))
    site.after(first.live(), backup).join().live()
    moment = Lineage(site.root).moment_of(revision)
    assert (moment.removed, moment.changed, moment.added) == (["leaked", "web/old"], ["weak"], [])


def test_each_restore_needs_a_confirmation_of_its_own(site, tmp_path):
    first = site.first()
    packed = tmp_path / "backup.gz"
    packed.write_bytes(gzip.compress(backup_of(first, tmp_path / "backup").read_bytes()))
    second = site.after(first, packed).join().live()
    assert second.machine.history.descent.has_unconfirmed_users
    second.write(confirm_users_body(0, 0, 0))
    assert not second.machine.history.descent.has_unconfirmed_users
    site.restores(second.live())


def test_an_encrypted_archive_needs_its_key(site, tmp_path):
    for name in "ab":
        write_encryption_key(tmp_path / name, name.encode() * 32)
    site.root = EncryptedStorage(site.root, EncryptionKey(b"a" * 32))
    site.options = {"encryption_key": tmp_path / "a"}
    second = site.after(site.first()).join()
    second.write(protocol.put_body(0, 0, 0, b"/secret", b"open sesame"))
    site.restores(second.live())
    assert not any(b"sesame" in file.read_bytes() for file in site.path.rglob("*") if file.is_file())
    for key_file, why in ((None, "is encrypted"), (tmp_path / "b", "not with"), (tmp_path / "c", "/c")):
        site.options = {"encryption_key": key_file}
        site.refuses(why)


def test_an_archive_of_version_0_3_goes_on_and_stays_as_it_is(site):
    shutil.copytree(GOLDEN / "archive-1", site.path, dirs_exist_ok=True)
    before = {file: file.read_bytes() for file in site.path.iterdir()}
    expected = json.loads((GOLDEN / "archive-1.json").read_text())
    successor = site.after(Cluster(None))
    newest = expected["values"][str(expected["spans"][-1][1])]
    assert {key.decode(): value.hex() for key, value in values(successor.machine).items()} == newest
    site.restores(successor.join().live())
    assert all(file.read_bytes() == data for file, data in before.items())


@pytest.mark.parametrize("backup", sorted(path.name for path in GOLDEN.glob("backup-*.bin")))
def test_a_backup_of_each_version_founds_a_cluster(site, backup):
    machine = site.found(GOLDEN / backup)
    version = {"backup-7.bin": 5, "backup-8.bin": 6, "backup-9.bin": 7}.get(
        backup, 4
    )  # older ones are raised to what a restore needs
    assert machine.cluster_version == version and machine.history.descent.has_unconfirmed_users


@pytest.mark.parametrize("seed", range(3))
def test_a_changed_record_is_read_or_refused(site, seed):
    second = site.after(site.first()).join()
    file, generator = site.path / second.cluster_id / "archive.json", random.Random(seed)
    fields = json.loads(file.read_text())
    for _ in range(100):
        value = generator.choice([None, -1, 3, 1e99, "", "x", [], [1], [[]], {}, True])
        file.write_text(json.dumps(fields | {generator.choice(sorted(fields)): value}))
        with suppress(DamagedArchive, WrongArchive, WrongKey):
            assert Lineage(site.root).newest().folder == ""


@pytest.mark.parametrize("prefix", ["base-", "changes-"])
def test_a_source_tells_of_files_that_can_be_listed_and_not_read(site, prefix, monkeypatch):
    site.first()
    assert not read_source(str(site.path), None, tries_files=True).denied
    newest = max(site.path.glob(f"{prefix}*"))
    opens = Path.open

    def open_unless_denied(path, *more, **options):  # no mode keeps root out
        if path == newest:
            raise PermissionError(13, "Permission denied")
        return opens(path, *more, **options)

    monkeypatch.setattr(Path, "open", open_unless_denied)
    assert newest.name in read_source(str(site.path), None, tries_files=True).denied


def test_a_source_tells_what_it_is_without_a_restore(site, tmp_path):
    def read(path=site.path, key=None):
        return read_source(str(path), key)

    assert (read().kind, read(tmp_path / "missing").kind) == ("empty", "unreadable")
    first = site.first()
    backup = backup_of(first, tmp_path / "backup")
    assert (read().kind, read().why, read(backup).kind) == ("archive", "", "backup")
    assert read(backup).end == (first.cluster_id, first.machine.applied_index)
    assert read().end == (first.cluster_id, Lineage(site.root).store_at(None).machine.applied_index)
    write_encryption_key(tmp_path / "key", b"k" * 32)
    assert read(key=tmp_path / "key").kind == read(backup, tmp_path / "key").kind == "unreadable"
    old = read().newest.cluster_id
    second = site.after(first).join()
    second.live()
    new = read().newest.cluster_id
    assert read().successor_of(old) == new != old and not read().successor_of(new)
