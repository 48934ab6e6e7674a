"""The plugins that divide and measure the suite, on a small suite of their own."""

import os
import re
import subprocess
import sys

import pytest

from tests import durations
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


def test_the_busy_and_the_waiting_files_are_all_files_and_the_longest_come_first(tmp_path):
    (tmp_path / "tests").mkdir()
    for name in "long", "new", "sleepy":
        (tmp_path / f"tests/test_{name}.py").write_text("def test_it(): pass")
    recorded = {"a": "5 4", "long": "9 8", "sleepy": "20 1", "gone": "7 7"}
    lines = (f"{seconds} tests/test_{name}.py\n" for name, seconds in recorded.items())
    (tmp_path / durations.SECONDS).write_text("".join(lines))

    def ran(*options):
        suite = "import time\ndef test_it(): time.sleep(0.3)"
        said = run(tmp_path, suite, "-p", "xdist", "-p", "tests.durations", "-n", "1", "-vv", *options)
        assert "LoadFileScheduling" in said
        return re.findall(r"PASSED tests/test_(\w+)", said)

    assert ran("--files=waiting") == ["sleepy"]
    assert ran("--files=busy", "--record-seconds") == ["new", "long", "a"]
    record = durations.read(tmp_path)
    assert record.keys() == {f"tests/test_{name}.py" for name in ("a", "long", "new", "sleepy")}
    assert record["tests/test_sleepy.py"] == (20, 1)
    assert record["tests/test_a.py"][0] >= 0.3 > record["tests/test_a.py"][1]
