"""`make bench` works: its shortest run measures a real cluster."""

import os
import subprocess
import sys

from bench.deployed.programs import ROOT
from bench.deployed.results import read_parts


def test_a_machine_without_tools_measures_what_it_can_and_names_the_rest(tmp_path):
    output = tmp_path / "rows.json"
    words = ["--seconds", "0.1", "--rows", "proxy single get", "own single get", "--output", str(output)]
    ended = subprocess.run(
        [sys.executable, "-m", "bench.deployed", "--rounds", "1", *words],
        cwd=ROOT,
        env=os.environ | {"PATH": str(tmp_path)},
        capture_output=True,
        text=True,
        timeout=120,
    )
    assert ended.returncode == 0, ended.stderr
    parts = read_parts(output)
    assert list(parts) == ["own"]
    for part in parts.values():
        [[measured]] = [row.ours for row in part.rows]
        assert measured.rate > 0 and 0 < measured.voter_us <= measured.busiest_us < measured.cpu_us
    assert parts["own"].rows[0].ratio is None
    assert "loopback" in ended.stdout and "openssl is missing" in ended.stdout
