"""The page on deploying the library: its code is run from top to bottom."""

import os
import re
import subprocess
import sys

import pytest

from kvstore.testing.ports import free_ports
from tests.docs.markdown import ROOT, blocks

STOCK = """
from raft.replicated import Replicated, command, query

class Stock(Replicated):
    def __init__(self):
        self.items = {}

    @command
    def add(self, key, number):
        self.items[key] = self.items.get(key, 0) + number
        return self.items[key]

    @query
    def get(self, key):
        return self.items.get(key)
"""


@pytest.mark.full
def test_every_snippet_runs_after_those_before_it(tmp_path):
    ports = iter(free_ports(2))
    code = "\n".join(block.text for block in blocks(ROOT / "docs" / "library-deployment.md"))
    code = re.sub(r"127\.0\.0\.1:\d+", lambda _: f"127.0.0.1:{next(ports)}", code)
    command = [sys.executable, "-c", STOCK + code]
    subprocess.run(command, cwd=tmp_path, env=os.environ | {"PYTHONPATH": str(ROOT)}, check=True, timeout=90)
    assert list(tmp_path.glob("n1/before-recovery-*"))
