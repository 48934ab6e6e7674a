"""The plugins that divide and measure the suite, on a small suite of their own."""

import os
import re
import subprocess
import sys

import pytest

from tests.unit.project.tree import ROOT

SUITE = """
import time, pytest
def burn(seconds):
    end = time.process_time() + seconds
    while time.process_time() < end: pass
@pytest.mark.parametrize("number", range(3))
def test_cheap(number): pass
def test_waiting(): time.sleep(0.8)
def test_busy(): burn(0.4)
def test_busier(): burn(0.6)
"""


def run(folder, suite, *options):
    (folder / "tests").mkdir(exist_ok=True)
    (folder / "tests/test_a.py").write_text(suite)
    command = [sys.executable, "-m", "pytest", "-q", "-p", "tests.selection", "-p", "tests.costs", *options]
    variables = os.environ | {"PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    return subprocess.run(command, cwd=folder, env=variables, capture_output=True, text=True).stdout


def test_a_run_that_is_killed_has_named_its_failure(tmp_path):
    said = run(tmp_path, "import os\ndef test_bad(): assert False\ndef test_last(): os._exit(1)")
    assert "failed in call: tests/test_a.py::test_bad\n" in said


def test_processor_time_ranks_the_tests(tmp_path):
    said = run(tmp_path, SUITE, "-p", "xdist", "-n", "1", "--costs=2")
    assert {line.split("::")[1] for line in said.splitlines() if re.match(r".* s tests/.*::", line)} == {
        "test_busier",
        "test_busy",
    }


@pytest.mark.parametrize(
    ("choice", "expected"), [("skip", "quick drawn[a-7]"), ("only", "dear drawn[a-8] drawn[b-7] drawn[b-8]")]
)
def test_a_nightly_test_may_leave_its_first_case_behind(tmp_path, choice, expected):
    suite = """
import pytest
def test_quick(): pass
@pytest.mark.nightly
def test_dear(): pass
@pytest.mark.nightly(but_first=True)
@pytest.mark.parametrize("seed", (7, 8))
@pytest.mark.parametrize("shape", "ab")
def test_drawn(shape, seed): pass
"""
    said = run(tmp_path, suite, "--collect-only", f"--nightly={choice}")
    assert re.findall(r"^tests/test_a.py::test_(.+)", said, re.MULTILINE) == expected.split()
