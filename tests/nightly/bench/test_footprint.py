"""The footprint of a node: what etcd is filled with, which figures are judged, and a small run."""

import base64
import json
import os
from pathlib import Path

import pytest

from bench import fill_with_keys, footprint
from bench.fill_with_keys import key_of
from bench.footprint import Footprint
from bench.harness import exit_code, keep_bytecode

MIB = 2**20


def test_etcd_is_given_every_key_once_in_transactions_that_it_takes() -> None:
    puts = []
    for transaction in footprint.transactions(300, 100):
        operations = json.loads(json.dumps(transaction))["success"]
        assert 1 <= len(operations) <= footprint.PUTS_IN_TRANSACTION
        puts += [operation["requestPut"] for operation in operations]
    assert [base64.b64decode(put["key"]) for put in puts] == [key_of(number, 300) for number in range(300)]
    assert {len(base64.b64decode(put["value"])) for put in puts} == {100}


@pytest.mark.parametrize(
    ("ours", "code"),
    [
        (Footprint(90, 90, 2.0, 900, 70, 1.5), 0),
        (Footprint(91, 90, 2.0, 900, 70, 1.5), 1),
        (Footprint(90, 91, 2.0, 900, 70, 1.5), 1),
        (Footprint(90, 90, 2.1, 900, 70, 1.5), 1),
        (Footprint(90, 90, 2.0, 900, 71, 1.5), 1),
        (Footprint(90, 90, 2.0, 900, 70, 1.6), 1),
    ],
)
def test_medians_are_judged_beside_etcd_except_for_the_disk_before_a_compaction(
    ours: Footprint, code: int
) -> None:
    theirs = Footprint(100, 100, 1.0, 100, 100, 1.0)
    outlier = Footprint(1 << 40, 1 << 40, 1e9, 1 << 40, 1 << 40, 1e9)
    rounds = [_mebibytes(each) for each in (Footprint(1, 1, 0.1, 1, 1, 0.1), ours, outlier)]
    rows = footprint.rows_of(rounds, [_mebibytes(theirs)], "etcd 3.5.1")
    assert exit_code(rows) == code
    assert rows[0].value == ours.memory and rows[0].ratio == ours.memory / 100
    assert exit_code(footprint.rows_of(rounds, [], None)) == 0


def _mebibytes(each: Footprint) -> Footprint:
    sizes = (each.memory * MIB, each.memory_restarted * MIB)
    disk = (each.disk * MIB, each.disk_compacted * MIB)
    return Footprint(*sizes, each.restart_seconds, *disk, each.hurried_restart_seconds)


def test_a_small_node_has_a_footprint(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setattr(fill_with_keys, "QUIET_SECONDS", 0.2)
    found = footprint.assent_footprint(tmp_path, 50, 10)
    assert min(found.memory, found.memory_restarted) > 1 * MIB
    assert found.restart_seconds > 0
    assert list((tmp_path / "nodes" / "n1" / "wal").glob("snapshot-*"))
    assert min(found.disk, found.disk_compacted) > 0


def test_nodes_may_keep_what_was_compiled(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PYTHONDONTWRITEBYTECODE", "1")
    keep_bytecode()
    keep_bytecode()
    assert "PYTHONDONTWRITEBYTECODE" not in os.environ


def test_disk_use_counts_blocks_and_not_holes(tmp_path: Path) -> None:
    (tmp_path / "wal").mkdir()
    with (tmp_path / "wal" / "sparse").open("wb") as sparse:
        sparse.truncate(1 << 20)
        sparse.write(b"x" * 8192)
        sparse.flush()
    assert 8192 <= fill_with_keys.disk_bytes(tmp_path) < 1 << 19
