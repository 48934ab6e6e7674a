"""Each row of "In real programs" in the manual is a program here: its docstring is the row's first
cell."""

import ast
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.unit.kvstore.client.fake_server import FakeCluster
from tests.unit.project.tree import ROOT

HERE = Path(__file__).parent
PROGRAM_SECONDS = 60.0
PROGRAMS = {
    path.name: ast.get_docstring(ast.parse(path.read_text(encoding="utf-8")))
    for path in sorted(HERE.glob("*.py"))
    if path.name != Path(__file__).name
}
NEED_POSIX = "forked_in_c.py", "inherited_lock.py", "preloading_server.py", "uvloop_runs.py"


def rows() -> list[str]:
    """The first cells of the table."""
    page = ROOT.joinpath("docs", "client.md").read_text(encoding="utf-8")
    section = page.partition("\n## In real programs\n")[2].partition("\n## ")[0]
    return re.findall(r"^\| (.+?) \|", section, re.MULTILINE)[1:]


def test_each_row_has_a_program() -> None:
    assert sorted(rows()) == sorted(str(place) for place in PROGRAMS.values())


@pytest.mark.parametrize(
    "name", [pytest.param(name, marks=[pytest.mark.posix] * (name in NEED_POSIX)) for name in PROGRAMS]
)
def test_a_client_works_there(name: str) -> None:
    with FakeCluster(3) as cluster:
        program = subprocess.run(
            [sys.executable, HERE / name],
            env={**os.environ, "PYTHONPATH": str(ROOT), "ASSENT_ENDPOINTS": ",".join(cluster.endpoints)},
            capture_output=True,
            text=True,
            timeout=PROGRAM_SECONDS,
        )
    assert program.returncode == 0, program.stderr
    assert "Traceback" not in program.stderr, program.stderr
