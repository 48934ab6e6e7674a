"""The pauses that garbage collection causes: what counts, and a small run."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from bench import pauses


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
