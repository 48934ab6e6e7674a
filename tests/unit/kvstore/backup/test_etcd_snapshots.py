"""A file of etcd is a backup: what comes along, what is said, and what is refused."""

import fcntl
import json
from base64 import b64decode

import pytest
from click.testing import CliRunner

from kvstore import protocol
from kvstore.backup.backup_file import BackupRefused
from kvstore.backup.etcd_file import DamagedEtcdFile
from kvstore.backup.etcd_state import DoesNotFit
from kvstore.backup.loading import load_backup
from kvstore.base.codes import KEY_RANGE, MAX_INTEGER, MAX_KEY_BYTES, MAX_PUT_BYTES, READS, WRITES
from kvstore.cli import cli, exit_codes
from kvstore.protocol.leases import bump_restored_body
from kvstore.protocol.users import Right
from tests.promises.golden.make_etcd import CONTENDERS
from tests.unit.kvstore.backup.etcd_files import GOLDEN, VERSIONS, Tree, golden, message, place, put, snapshot
from tests.unit.kvstore.state_machine.machine_log import Log

NOW = 1_800_000_000_000_000
MEMBERS = "n1=tcp://127.0.0.1:7101,n2=tcp://127.0.0.1:7102"
HASH = b"$2a$04$" + b"." * 53


@pytest.fixture
def file(tmp_path):
    return tmp_path / "file"


def load(file, data, **options):
    file.write_bytes(data)
    return load_backup(file, **options)


def records(machine):
    return machine.store.range(b"\0", b"\0").records


def assent(*words):
    return CliRunner().invoke(cli, ["-w", "json", *map(str, words)])


def restore(file, directory, *flags, name="n1"):
    return assent(
        "snapshot", "restore", file, "--name", name, "--data-dir", directory, "--cluster", MEMBERS, *flags
    )


def state_in(directory):
    log = Log()
    log.machine = load_backup(next(directory.glob("*/snapshot-*"))).machine
    return log


def answered(version):
    """Returns what etcd said of its revision, keys and leases."""
    told = json.loads(golden(f"{version}.json"))
    keys = [
        (
            *(b64decode(each.get(name, "")) for name in ("key", "value")),
            *(
                int(each.get(name, 0)) & MAX_INTEGER
                for name in ("create_revision", "mod_revision", "version", "lease")
            ),
        )
        for each in told["kvs"]
    ]
    return told["revision"], keys, {int(lease) & MAX_INTEGER: ttl for lease, ttl in told["leases"].items()}


@pytest.mark.parametrize("kind", ["snapshot", "db"])
@pytest.mark.parametrize("version", VERSIONS)
def test_a_restored_node_has_what_etcd_had_and_counts_on_above_it(version, kind, tmp_path):
    revision, keys, leases = answered(version)
    result = restore(GOLDEN / f"{version}.{kind}.xz", tmp_path / "n1")
    assert json.loads(result.stdout)["revision"] == revision
    assert ("last writes may be missing" in result.stderr) == (kind == "db")
    log = state_in(tmp_path / "n1")
    log.apply(bump_restored_body(NOW))
    assert records(log.machine) == keys
    queue = sorted((each for each in keys if each[0].startswith(b"/lock/")), key=lambda each: each[2])
    assert tuple(each[5] for each in queue) == CONTENDERS
    assert {
        lease: log.machine.leases.remaining_seconds(lease) for lease in log.machine.leases.ids()
    } == leases
    assert log.ask(protocol.range_body(b"/again", b"", revision=revision))[0] == protocol.COMPACTED
    assert log.put(b"/new")[1] == NOW + 1


def test_a_later_restore_of_that_cluster_gives_the_contenders_new_tokens(tmp_path):
    restore(GOLDEN / "3.5.snapshot.xz", tmp_path / "n1")
    log = state_in(tmp_path / "n1")
    log.apply(bump_restored_body(NOW))
    log.machine.await_bump([("00000000000000ab", log.machine.origin)])
    log.apply(bump_restored_body(NOW + 100))
    assert all(each[2] > NOW + 100 for each in records(log.machine) if each[0].startswith(b"/lock/"))


def test_all_members_make_the_same_cluster_of_one_file(tmp_path):
    results = [restore(GOLDEN / "3.5.snapshot.xz", tmp_path / name, name=name) for name in ("n1", "n2")]
    assert len({json.loads(result.stdout)["cluster_id"] for result in results}) == 1
    results.append(restore(GOLDEN / "3.5.snapshot.xz", tmp_path / "kept", "--keep-revisions"))
    results.append(restore(GOLDEN / "3.4.snapshot.xz", tmp_path / "other"))
    assert len({json.loads(result.stdout)["cluster_id"] for result in results}) == 3


def test_with_kept_revisions_the_history_is_the_whole_last_revision_and_no_more(tmp_path):
    restore(GOLDEN / "3.5.snapshot.xz", tmp_path / "n1", "--keep-revisions")
    revision, log = answered("3.5")[0], state_in(tmp_path / "n1")
    deletions = [(key, b"", 0, revision, 0, 0) for key in (b"/many/198", b"/many/199")]
    assert log.machine.store.history.changes == [(revision, deletions)]
    assert log.ask(protocol.range_body(b"/again", b"", revision=revision - 1))[0] == protocol.COMPACTED
    assert log.put(b"/new")[1] == revision + 1


@pytest.mark.parametrize("version", VERSIONS)
def test_users_and_roles_keep_their_rights(version, file):
    users = load(file, golden(f"{version}.snapshot")).machine.users
    named = {user.name: user for user in users.frozen()}
    assert users.must_log_in and len(named) == 7
    assert users.rights_of(named["root"].number).administers
    assert set(users.rights_of(named["app"].number).granted) == {
        Right(READS, KEY_RANGE, b"/t", b"\0"),
        Right(WRITES, KEY_RANGE, b"/drop", b""),
        Right(READS | WRITES, KEY_RANGE, b"/many/", b"/many0"),
    }
    assert named["certified"][3:] == (("role:reader",), (), b"")


def test_odd_users_get_no_more_than_they_had(file):
    rights = [(2, b"z", b"a"), (2, b"", b""), (0, b"", b"\0"), (0, b"k", b""), (1, b"k", b""), (7, b"x", b"")]
    accounts = [
        (b"a", HASH, [b"gone", b"r"]),
        (b"b", HASH, [], message(1)),
        (b"c", b"scrypt:2:8:1:AA==:AA=="),
    ]
    loaded = load(file, snapshot(users=accounts, roles=[(b"r", rights)]))
    assert (
        len(loaded.warnings) == 4
        and "the role 'r' loses its permission from 'z' to 'a'" in loaded.warnings[0]
    )
    users = loaded.machine.users
    role, *others = users.frozen()
    assert role.rights == (Right(READS | WRITES, KEY_RANGE, b"k", b""),)
    assert [(user.includes, user.password) for user in others] == [(("role:r",), HASH), ((), b""), ((), b"")]
    assert not users.must_log_in


@pytest.mark.parametrize(
    ("keys", "meta", "revision"),
    [
        ({}, {}, 1),
        (put(2, b"k") | {place(3) + b"t": message(b"k")}, {}, 3),
        (put(2, b"k"), {b"finishedCompactRev": place(9)}, 9),
        (put(2, b"k"), {b"finishedCompactRev": place(5), b"scheduledCompactRev": place(9)}, 9),
        (put(2, b"k") | {place(NOW + 50): b""}, {b"scheduledCompactRev": place(NOW + 50)}, NOW + 50),
    ],
    ids=["new", "deleted", "compacted", "compacting", "bumped"],
)
def test_the_revision_is_that_of_etcd_even_if_no_key_has_it(keys, meta, revision, file, tmp_path):
    file.write_bytes(snapshot(keys, meta=meta))
    assert json.loads(restore(file, tmp_path / "n1").stdout)["revision"] == revision
    assert state_in(tmp_path / "n1").apply(bump_restored_body(NOW)) == [[protocol.OK, max(NOW, revision + 1)]]


def test_leases_go_on_from_a_checkpoint_and_a_lost_one_is_named(file):
    loaded = load(file, snapshot(put(2, b"k", lease=0xAB), leases=[(1, 900, 30), (2, 1)]))
    assert [*map(loaded.machine.leases.remaining_seconds, (1, 2))] == [30, 2]
    assert records(loaded.machine) == [(b"k", b"v", 2, 2, 1, 0)]
    assert loaded.warnings == ("the key 'k' stays without a lease, because etcd has lost ab",)


def test_what_newer_versions_add_is_passed_over_and_only_an_unknown_version_is_named(file):
    keys = {place(2): message(b"k", 2, 2, 1, b"v", 0, b"new", *[7] * 20)}
    for version, count in ((b"3.6.0", 0), (b"3.7.0", 0), (b"3.10.0", 1)):
        loaded = load(file, snapshot(keys, meta={b"storageVersion": version}, more={b"new": {b"a": b"b"}}))
        assert records(loaded.machine) == [(b"k", b"v", 2, 2, 1, 0)] and len(loaded.warnings) == count


def test_a_lease_that_an_import_would_refuse_is_named(file):
    [warning] = load(file, snapshot(leases=[(-5, 900), (6, 900)])).warnings
    assert "the lease -5" in warning and "import refuses" in warning


def test_the_alarm_corrupt_is_passed_on(file):
    assert "CORRUPT" in load(file, snapshot(more={b"alarm": {message(5, 2): b""}})).warnings[0]
    assert not load(file, snapshot(more={b"alarm": {message(5, 1): b""}})).warnings


def test_all_that_has_no_place_is_named_before_anything_is_written(file, tmp_path, monkeypatch):
    monkeypatch.setattr("kvstore.backup.misfits.MAX_LEASE_KEYS", 1)
    keys = put(2, b"a" * (MAX_KEY_BYTES + 1), lease=3) | put(3, b"big", bytes(MAX_PUT_BYTES), lease=3)
    keys |= put(4, b"f" * MAX_KEY_BYTES, bytes(MAX_PUT_BYTES - MAX_KEY_BYTES))
    keys |= put(5, b"g" * 5000) | {place(6) + b"t": message(b"g" * 5000)}
    roles = [
        (b"r" * 251, []),
        (b"wide", [(0, b"%d" % n, b"") for n in range(129)]),
        (b"x", [(0, b"k" * 5000, b"")]),
    ]
    leases = [(3, 5), (3 - (1 << 63), 5)]
    file.write_bytes(snapshot(keys, leases=leases, roles=roles, users=[(b"a\n",), (b"role:x",), (b"\xff",)]))
    for result in (restore(file, tmp_path / "n1"), assent("snapshot", "inspect", file)):
        lines = result.stderr.split("; ")
        expected = (
            "key 'aaa",
            "key 'big'",
            "lease 3 has 2 keys",
            "lease -7ffffffffffffffd",
            "role 'rrr",
            "role 'wide'",
        )
        expected += "of the role 'x'", r"user 'a\n'", "user 'role:x'", r"user '\xff'"
        assert all(part in line for part, line in zip(expected, lines, strict=True)), lines
        assert result.exit_code == exit_codes.CORRUPT and not (tmp_path / "n1").exists()


def test_keys_beyond_the_quota_are_refused(file):
    assert load(file, snapshot(put(2, b"k", b"12")), quota_bytes=3).machine.size_bytes() == 3
    with pytest.raises(DoesNotFit, match="3 bytes, and --quota-mib allows 2"):
        load_backup(file, quota_bytes=2)


@pytest.mark.parametrize(
    "data",
    [
        Tree().file({b"of another program": {}}),
        snapshot({place(2): message(b"k", 2, 3, 1)}),
        snapshot({place(2): message(b"k", 2, 2, 1, b"value")[:-1]}),
        snapshot({place(2): message(5, 2, 2, 1)}),
        snapshot({b"no revision": message(b"k", 2, 2, 1)}),
    ],
    ids=["foreign", "contradictory", "short", "mistyped", "misplaced"],
)
def test_a_tree_that_etcd_cannot_have_written_is_refused(data, file):
    with pytest.raises(DamagedEtcdFile):
        load(file, data)


def test_the_file_of_a_running_member_is_refused(file):
    file.write_bytes(snapshot()[:-32])
    with file.open("rb") as of_etcd, pytest.raises(BackupRefused, match="running etcd"):
        fcntl.flock(of_etcd, fcntl.LOCK_EX)
        load_backup(file)


def test_inspect_counts_what_a_packed_snapshot_has():
    facts = json.loads(assent("snapshot", "inspect", GOLDEN / "3.4.snapshot.xz").stdout)
    revision, keys, leases = answered("3.4")
    expected = {"format": "etcd", "revision": revision, "keys": len(keys), "leases": len(leases)}
    assert facts.items() >= (expected | {"users": 3, "roles": 4, "must_log_in": True}).items()
    assert [warning.partition(",")[0] for warning in facts["warnings"]] == ["a negative id"]


def test_with_a_key_it_is_refused_like_each_plain_backup(tmp_path):
    assent("snapshot", "new-key", tmp_path / "key")
    result = assent("snapshot", "inspect", GOLDEN / "3.4.snapshot.xz", "--encryption-key", tmp_path / "key")
    assert result.exit_code == exit_codes.USAGE and "is not encrypted" in result.stderr
