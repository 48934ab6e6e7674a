"""docs/etcd.md: the program for a client of etcd runs."""

from __future__ import annotations

import subprocess
import sys

import pytest

from tests.docs.markdown import ROOT, blocks
from tests.docs.tour import COMMAND_SECONDS
from tests.etcd.__main__ import assent


@pytest.mark.full
def test_its_program_runs() -> None:
    [program] = [block.text for block in blocks(ROOT / "docs" / "etcd.md") if block.info == "python"]
    with assent() as url:
        program = program.replace("2379", url.rpartition(":")[2])
        done = subprocess.run(
            [sys.executable, "-c", program], capture_output=True, text=True, timeout=COMMAND_SECONDS
        )
    assert (done.stdout, done.stderr) == ("b'hello'\n", "")
