"""Who owns the files of a restore."""

import os
from pathlib import Path

import pytest

from kvstore.backup.restore import restore_node

BACKUP = Path(__file__).parents[3] / "promises/golden" / "backup-7.bin"


@pytest.mark.skipif(os.geteuid() != 0, reason="only root makes files for others")
def test_what_root_restores_belongs_to_the_owner_of_the_directory(tmp_path):
    os.chown(tmp_path, 61234, 61235)
    restore_node(BACKUP, name="n1", data_dir=tmp_path, members={"n1": "tcp://127.0.0.1:1"})
    assert {(each.stat().st_uid, each.stat().st_gid) for each in tmp_path.rglob("*")} == {(61234, 61235)}
