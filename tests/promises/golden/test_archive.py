"""This program restores each moment of the archives that earlier versions have written."""

import json
from pathlib import Path

import pytest

from kvstore.archive import heartbeat
from kvstore.archive.encrypted_storage import with_key
from kvstore.archive.lineage import Lineage
from kvstore.archive.owner import FORMAT_VERSION, read_owner
from kvstore.archive.policy import read_policy
from kvstore.archive.storage import Directory, blocks_of
from kvstore.archive.unpack import unpacked
from kvstore.backup import encryption
from kvstore.cli.admin.backup_files import key_in
from tests.unit.kvstore.archive.world import records


def key_of(expected, directory):
    if "key_file" not in expected:
        return None
    (file := directory / "key").touch(0o600)
    file.write_text(expected["key_file"])
    return key_in(str(file))


@pytest.mark.parametrize("version", range(1, encryption.FORMAT_VERSION + 1))
def test_an_encrypted_backup(version, tmp_path):
    file = Path(__file__).with_name(f"encrypted-{version}.bin")
    expected = json.loads(file.with_suffix(".json").read_text())
    with unpacked(file, key_of(expected, tmp_path)) as plain:
        assert b"".join(blocks_of(plain)) == file.with_name(expected["content"]).read_bytes()


@pytest.mark.parametrize("version", range(1, FORMAT_VERSION + 1))
def test_an_archive(version, tmp_path):
    directory = Path(__file__).with_name(f"archive-{version}")
    expected = json.loads(directory.with_suffix(".json").read_text())
    line = Lineage(storage := with_key(Directory(directory), key_of(expected, tmp_path)))
    assert line.verify() == [] and list(read_owner(storage)) == expected["owner"]
    assert "policy" not in expected or list(read_policy(storage)) == expected["policy"]
    spans = [span for part in line.based for span in part.catalog.spans]
    assert [[span.start.revision, span.end.revision] for span in spans] == expected["spans"]
    assert line.newest().cluster_id == expected.get("newest", expected["owner"][0])
    for revision, values in expected["values"].items():
        found = records(line.store_at(int(revision)).machine)
        assert {item.key.decode(): item.value.hex() for item in found} == values


def test_the_heartbeat(tmp_path, monkeypatch):
    monkeypatch.setattr(heartbeat.secrets, "token_hex", lambda _: "0123456789abcdef")
    heartbeat.Heartbeats().renew(Directory(tmp_path))
    golden = Path(__file__).with_name(f"heartbeat-{heartbeat.FORMAT_VERSION}.json")
    assert (tmp_path / "heartbeat").read_bytes() == golden.read_bytes()
