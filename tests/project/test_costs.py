"""The plugins that divide and measure the suite, on a small suite of their own."""

import os
import re
import subprocess
import sys

import pytest

from tests.project.tree import ROOT
from tests.selection import COSTLY, NIGHTLY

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


def test_the_narrowest_name_in_the_nightly_list_decides(tmp_path):
    suite = """
import pytest
def test_quick(): pass
def test_named(): pass
@pytest.mark.full
def test_slow(): pass
@pytest.mark.full
def test_kept(): pass
@pytest.mark.full
@pytest.mark.parametrize("seed", (7, 8))
@pytest.mark.parametrize("shape", "ab")
def test_drawn(shape, seed): pass
"""
    (tmp_path / "tests").mkdir()
    (tmp_path / NIGHTLY).write_text(
        "# a comment\n\n!test_a.py::test_kept\ntest_a.py\ntest_a.py::test_named  # and another\n"
        "test_a.py::test_drawn[1:]\n!test_a.py::test_drawn\n!test_a.py::test_drawn[b-8]\n"
    )
    said = run(tmp_path, suite, "--collect-only", "-m", "not nightly")
    staying = re.findall(r"^tests/test_a.py::test_(.+)", said, re.MULTILINE)
    assert staying == ["quick", "kept", "drawn[a-7]", "drawn[b-8]"]


def test_workers_begin_with_the_listed_files_and_end_with_the_quick_ones(tmp_path):
    (tmp_path / "tests").mkdir()
    for name in "b", "c", "d":
        (tmp_path / f"tests/test_{name}.py").write_text(
            "import pytest\n@pytest.mark.full\ndef test_it(): pass"
        )
    (tmp_path / NIGHTLY).write_text("!test_d.py\ntest_c.py::test_it\n")
    options = "-p", "xdist", "-n", "1", "--dist=loadfile", "--no-loadscope-reorder", "-vv"
    said = run(tmp_path, "def test_one(): pass\ndef test_two(): pass", *options)
    assert re.findall(r"PASSED tests/test_(\w+)", said) == ["d", "c", "b", "a", "a"]


def test_the_processor_time_of_a_test_counts_for_the_first_kind_that_fits(tmp_path):
    (tmp_path / "tests/cluster").mkdir(parents=True)
    (tmp_path / "tests/cluster/test_rolling_upgrade.py").write_text(SUITE)
    said = run(tmp_path, "def test_it(): pass", "--budgets")
    spent = {kind: int(seconds) for seconds, kind in re.findall(r"^ *(\d+) of +\d+ (.+)", said, re.MULTILINE)}
    assert spent["in all"] >= spent["old releases"] >= 1 > spent["other real clusters"]
    assert "7 passed" in said
