"""The plugins that divide and measure the suite, on a small suite of their own."""

import os
import subprocess
import sys

import pytest

from tests.project.tree import ROOT
from tests.selection import COSTLY

pytestmark = pytest.mark.full

SUITE = """
import time, pytest
def burn(seconds):
    end = time.process_time() + seconds
    while time.process_time() < end: pass
@pytest.mark.parametrize("number", range(3))
def test_cheap(number): pass
def test_waiting(): time.sleep(0.8)
def test_busy(): burn(0.4)
@pytest.mark.smoke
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


def test_processor_time_ranks_and_divides_the_tests(tmp_path):
    said = run(tmp_path, SUITE, "-p", "xdist", "-n", "1", "--costs=2", "--record-costs")
    ranked = {line.split("::")[1] for line in said.splitlines() if " s tests/" in line}
    assert ranked == {"test_busier", "test_busy"}
    assert (tmp_path / COSTLY).read_text() == "tests/test_a.py::test_busy\n"


def test_a_stale_name_in_the_list_does_no_harm(tmp_path):
    (tmp_path / "tests").mkdir()
    (tmp_path / COSTLY).write_text(
        "".join(f"tests/test_a.py::test_{it}\n" for it in ("gone", "busy", "busier"))
    )
    said = run(tmp_path, SUITE, "--collect-only", "-m", "costly")
    assert said.startswith("tests/test_a.py::test_busy\n\n") and "1/6 tests" in said
