"""The page on FastAPI: its code is that of the example, its tests pass, and two replicas work together."""

import os
import subprocess
import sys

from tests.lab.campaigns.web_servers import replicas
from tests.promises.docs.markdown import ROOT, blocks

BLOCKS = list(blocks(ROOT / "docs" / "fastapi.md"))


def test_its_code_is_that_of_the_example():
    example = "".join(path.read_text(encoding="utf-8") for path in ROOT.glob("examples/fastapi_*.py"))
    shown = [block.text for block in BLOCKS if block.info == "python example"]
    assert shown and [text for text in shown if text not in example] == []


def test_its_tests_pass(tmp_path):
    [tests] = [block.text for block in BLOCKS if block.info == "python test"]
    (tmp_path / "test_shop.py").write_text(tests)
    done = subprocess.run(
        [sys.executable, "-m", "pytest", "-q", f"--basetemp={tmp_path / 'scratch'}"],
        cwd=tmp_path,
        capture_output=True,
        text=True,
        env=os.environ | {"PYTHONPATH": str(ROOT), "PYTEST_ADDOPTS": ""},
        timeout=180,
    )
    assert "3 passed" in done.stdout and done.returncode == 0, done.stdout


def test_two_replicas_outlast_a_leader(tmp_path):
    assert "nothing twice" in replicas.run(tmp_path, kills=1)
