"""What a node does with its time, and how long it pauses: the arithmetic, and a small run of each."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from bench import parts, pauses
from bench.process_cluster import ROOT


def test_every_file_of_a_node_is_in_the_part_that_it_belongs_to() -> None:
    found = {
        parts.part_of(f"{file}.py:function")
        for file in (
            "actors/zeromq_transport",
            "actors/codec",
            "actors/system",
            "raft/disk/wal",
            "raft/core/core",
        )
    }
    assert len(found) == 5
    assert parts.part_of("kvstore/store/store.py:put") == "apply to the store"
    assert parts.part_of("kvstore/gateway/gateway_actor.py:receive") == "read requests, and answer them"


def test_every_part_names_files_that_exist() -> None:
    named = [file for files in parts.PARTS.values() for file in files]
    assert named and [file for file in named if not list(ROOT.glob(f"{file}*"))] == []


def test_what_a_node_took_is_divided_by_how_often_each_part_was_met() -> None:
    functions = parts.microseconds(
        {"raft/disk/wal.py:a": 1, "raft/core/core.py:b": 2, "raft/core/log.py:c": 1}, 10.0
    )
    assert parts.by_part(functions) == {
        "write to the log, and sync it": 2.5,
        "the core of Raft, and its actor": 7.5,
    }
    assert parts.microseconds({}, 10.0) == {}


def test_a_small_run_of_the_parts(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(parts, "machine", lambda directory: "a machine")
    assert parts.main(["--puts", "6000", "--functions", "1", "--directory", str(tmp_path)]) == 0
    lines = capsys.readouterr().out.splitlines()
    together = next(line for line in lines if line.endswith("  together"))
    assert all(float(figure) > 1 for figure in together.split()[:2])
    assert "  leader  " in lines[-2] and "  follower  " in lines[-1]


def test_the_collection_that_a_node_asks_for_before_it_serves_is_not_counted() -> None:
    noted = [(0, 0.1, 0.1), (2, 9.0, 9.0), (0, 0.2, 0.1), (1, 0.3, 0.2)]
    assert pauses.after_start(noted) == noted[2:]


def test_a_small_run_of_the_pauses(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(pauses, "machine", lambda directory: "a machine")
    output = tmp_path / "rows.json"
    words = ["--keys", "5000", "--puts", "15000", "--directory", str(tmp_path), "--output", str(output)]
    pauses.main(words)
    [found] = json.loads(output.read_text())
    assert 0 < found["value"] < 100 and found["limit"] == pauses.LIMIT_MILLISECONDS
    assert "generation 0:" in capsys.readouterr().out
