"""docs/recipes.md: its code runs, from top to bottom."""

import os
import subprocess
import sys

from tests.promises.docs.markdown import ROOT, blocks
from tests.unit.kvstore.recipes.timed_cluster import TimedCluster


def test_its_code_runs():
    code = "\n".join(block.text for block in blocks(ROOT / "docs" / "recipes.md") if block.info == "python")
    assert "assert " in code
    with TimedCluster() as cluster:
        done = subprocess.run(
            [sys.executable, "-c", code],
            capture_output=True,
            text=True,
            env=os.environ | {"ASSENT_ENDPOINTS": ",".join(cluster.endpoints), "PYTHONPATH": str(ROOT)},
            timeout=60,
        )
    assert (done.returncode, done.stderr) == (0, "")
