"""A small run of the benchmark of the page: `assent http` beside a node answers all that the page asks."""

from __future__ import annotations

from pathlib import Path

import pytest

from bench import page_latency


def test_each_question_of_the_page_is_answered_by_a_real_cluster(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name, small in {"FOLDERS": 3, "KEYS_IN_FOLDER": 2, "LOCKS": 2}.items():
        monkeypatch.setattr(page_latency, name, small)
    rows = page_latency.measure(tmp_path / "nodes", keys=50, rounds=1)
    assert [row.name for row in rows] == [f"page, {name}" for name in page_latency.questions(50)]
    assert all(row.value > 0 for row in rows)
