"""A wrong encryption key or cluster costs no last backup, saving tells its key, and no error shows one."""

import base64
import json
import os
from contextlib import redirect_stdout
from datetime import UTC, datetime, timedelta

import pytest
from click.testing import CliRunner

from kvstore.archive.errors import AccessRefused
from kvstore.archive.rotation import Rotation
from kvstore.archive.storage import Directory
from kvstore.backup.encryption import EncryptionKey, Encryptor, WrongKey
from kvstore.cli import cli, exit_codes
from kvstore.cli.admin.backup_files import tell_encryption
from kvstore.cli.admin.snapshot_folder import SnapshotBucket, SnapshotFolder, _Kept, _name
from kvstore.system.key_files import write_encryption_key
from raft.core.entries import SnapshotMeta
from raft.disk.snapshot_files import SnapshotHeader
from tests.unit.kvstore.cli.snapshot_source import Source
from tests.unit.kvstore.client.snapshot_nodes import Nodes, cluster_of

KEY, OTHER = EncryptionKey(bytes(32)), EncryptionKey(b"\1" * 32)


class WriteOnly(Directory):
    def head(self, *_):
        raise AccessRefused("these credentials may not read")

    fetched = head


def folder(path, key):
    return SnapshotFolder(path, Rotation(1, 0, 0), key)


def bucket(path, key, kind=Directory):
    return SnapshotBucket(kind(path), Rotation(1, 0, 0), key)


def blind_bucket(path, key):
    return bucket(path, key, WriteOnly)


def encrypted(data, key):
    return (encryptor := Encryptor(key)).feed(data) + encryptor.finish() if key else data


def take(schedule, key, hour):
    def save(file):
        cluster_of(Nodes()).save_snapshot(file, overwrite=True)
        file.write_bytes(encrypted(file.read_bytes(), key))

    schedule.take(save, datetime(2026, 1, 1, tzinfo=UTC) + timedelta(hours=hour))


def at(path, hour):
    return path / f"assent-20260101T{hour:02}0000Z.encrypted"


def hours_in(path):
    return sorted(int(file.name[16:18]) for file in path.glob("assent-*"))


@pytest.mark.parametrize("kind", [folder, bucket, blind_bucket])
@pytest.mark.parametrize(("right", "wrong"), [(KEY, OTHER), (KEY, None), (None, KEY)])
def test_another_key_is_refused_at_the_start_and_in_each_round(tmp_path, kind, right, wrong):
    with kind(tmp_path, wrong) as running:
        for hour in (1, 2):
            take(kind(tmp_path, right), right, hour)
        with pytest.raises(WrongKey, match=KEY.id if right and wrong else "encrypted"):
            take(running, wrong, 3)
    with pytest.raises(WrongKey), kind(tmp_path, wrong):
        pass
    assert hours_in(tmp_path) == [2]
    assert len([*tmp_path.glob("key-*")]) == (kind is blind_bucket and right is KEY)


@pytest.mark.parametrize("kind", [folder, bucket, blind_bucket])
def test_an_older_backup_of_another_key_stays_and_is_told_once(tmp_path, kind, capsys):
    take(schedule := kind(tmp_path, KEY), KEY, 2)
    at(tmp_path, 1).write_bytes(encrypted(b"old", OTHER))
    for hour in (3, 4):
        take(schedule, KEY, hour)
    assert hours_in(tmp_path) == [1, 4] and capsys.readouterr().err.count(at(tmp_path, 1).name) == 1


@pytest.mark.parametrize("kind", [folder, bucket])
@pytest.mark.parametrize(
    "harm",
    [
        lambda data: b"",
        lambda data: data[:15],
        lambda data: data[:-9],
        lambda data: data[:14] + bytes([data[14] ^ 1]) + data[15:],
        lambda data: data[:13] + b"\xff" * 99,
    ],
    ids=["empty", "cut header", "cut", "id", "noise"],
)
def test_a_damaged_newest_backup_stops_no_backups_and_lets_no_other_key_in(tmp_path, kind, harm):
    take(kind(tmp_path, KEY), KEY, 1)
    at(tmp_path, 2).write_bytes(harm(at(tmp_path, 1).read_bytes()))
    with pytest.raises(WrongKey):
        take(kind(tmp_path, OTHER), OTHER, 3)
    take(kind(tmp_path, KEY), KEY, 3)
    assert hours_in(tmp_path) in ([3], [2, 3])


def run(*words):
    return CliRunner().invoke(cli, [*map(str, words)], obj=Source())


@pytest.mark.parametrize("is_encrypted", [True, False])
def test_saving_tells_whether_it_encrypts(tmp_path, is_encrypted):
    write_encryption_key(tmp_path / "key", bytes(32))
    key = "--encryption-key", tmp_path / "key" if is_encrypted else ""
    for words in (("save", tmp_path / "file"), ("schedule", tmp_path, "--once")):
        result = run("-w", "json", "snapshot", *words, *key)
        assert json.loads(result.stdout)["key_id"] == KEY.id * is_encrypted
        assert (f"encrypted with the key {KEY.id}" if is_encrypted else "not encrypted") in result.stderr


def test_a_cron_job_that_discards_its_result_stays_silent(tmp_path, capsys):
    with open(os.devnull, "w") as nowhere, redirect_stdout(nowhere):
        for words in (("save", tmp_path / "file"), ("schedule", tmp_path, "--once")):
            cli.main(["snapshot", *map(str, words)], obj=Source(), standalone_mode=False)
        assert [*tmp_path.glob("assent-*")] and capsys.readouterr().err == ""
        tell_encryption("the backups of a service are", "", once=False)
    assert "not encrypted" in capsys.readouterr().err


def test_a_new_key_is_neither_printed_nor_written_to_a_file_named_dash(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    assert run("snapshot", "new-key", "-").exit_code == exit_codes.USAGE and not [*tmp_path.iterdir()]


@pytest.mark.parametrize("flag", ["--encryption-key", "--keys"])
@pytest.mark.parametrize("count", [32, 400])
def test_a_node_shows_no_key_that_is_given_for_a_file(tmp_path, flag, count):
    text = base64.b64encode(bytes(range(100, 132)) * (count // 32)).decode()
    words = "node", "--data-dir", tmp_path, "--seeds", "127.0.0.1", "--restore-from", tmp_path
    result = CliRunner().invoke(cli, [*map(str, words), flag, text])
    assert result.exit_code == exit_codes.USAGE and "give its name" in result.stderr
    assert text[:12] not in result.output


@pytest.mark.parametrize("key", [None, KEY])
@pytest.mark.parametrize(
    ("clusters", "days", "left", "warnings"),
    [
        ("aaaa", 1, [3], 0),
        ("aabbb", 1, [1, 4], 1),
        ("aabb", 0, [3], 1),
        ("aabbaa", 1, [3, 5], 2),
        ("abcdef", 1, [2, 3, 4, 5], 5),
        ("a" + 24 * "b", 1, [24], 1),
    ],
    ids=["one cluster", "a move", "no days are kept", "there and back", "at most three", "a day later"],
)
def test_the_last_backup_of_a_former_cluster_stays(tmp_path, capsys, key, clusters, days, left, warnings):
    assert hours_left(Directory(tmp_path), clusters, days, key) == left
    assert capsys.readouterr().err.count("now gets backups") == warnings


def test_credentials_that_may_not_read_rotate_as_before(tmp_path):
    assert hours_left(WriteOnly(tmp_path), "aabb", 1, None) == [3]


def hours_left(storage, clusters, days, key):
    """Each letter of `clusters` is the cluster of one hourly backup."""
    hours = {}
    for hour, cluster in enumerate(clusters):
        now = datetime(2026, 1, 1, tzinfo=UTC) + timedelta(hours=hour)
        header = SnapshotHeader(cluster, 1, SnapshotMeta(1, 1, b"", 0, 0)).encode()
        storage.write(_name(now, key), encrypted(header + bytes(hour % 2 * 100_000), key))
        hours[_name(now, key)] = hour
        _Kept(storage, Rotation(1, days, 0), key).thin_out(now)
    return sorted(hours[name] for name in storage.sizes())
