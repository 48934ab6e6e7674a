"""The benchmark of clients that all come at once: a small run of it, and what it calls a pause."""

from __future__ import annotations

import json
import resource
from pathlib import Path

from bench import connection_storm


def test_the_longest_pause_may_be_the_last_one() -> None:
    steady = connection_storm.SteadyPuts(["tcp://127.0.0.1:1"])
    steady.acknowledged_at = [0.9, 1.0, 1.5, 2.0]
    assert steady.between(1.0, 5.0) == (0.75, 3.0)


def test_all_clients_are_served_and_leave_the_limits_as_they_were(tmp_path: Path) -> None:
    limits, output = resource.getrlimit(resource.RLIMIT_NOFILE), tmp_path / "rows.json"
    connection_storm.main(
        ["--clients", "9", "--processes", "2", "--directory", str(tmp_path), "--output", str(output)]
    )
    rows = {each["name"]: each["value"] for each in json.loads(output.read_text())}
    assert rows["storm clients not served"] == 0
    assert 0 < rows["storm first answer p50"] <= rows["storm first answer longest"]
    assert resource.getrlimit(resource.RLIMIT_NOFILE) == limits
