"""This program restores each moment of the archives that earlier versions have written."""

import json
from pathlib import Path

import pytest

from kvstore.archive.owner import read_owner
from kvstore.archive.piece import FORMAT_VERSION
from kvstore.archive.place import Directory
from kvstore.archive.replay import Replay
from tests.kvstore.archive.world import records


@pytest.mark.parametrize("version", range(1, FORMAT_VERSION + 1))
def test_an_archive(version):
    directory = Path(__file__).with_name(f"archive-{version}")
    expected = json.loads(directory.with_suffix(".json").read_text())
    replay = Replay(Directory(directory))
    assert replay.verify() == [] and list(read_owner(Directory(directory))) == expected["owner"]
    assert [[span.start.revision, span.end.revision] for span in replay.catalog.spans] == expected["spans"]
    for revision, values in expected["values"].items():
        found = records(replay.at_revision(int(revision)).machine)
        assert {item.key.decode(): item.value.hex() for item in found} == values
