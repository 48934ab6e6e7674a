"""docs/client.md and docs/history.md: their code runs, from top to bottom."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

import kvstore.client
from tests.harness.process_cluster import ProcessCluster
from tests.promises.docs.markdown import ROOT, blocks
from tests.promises.docs.tour import COMMAND_SECONDS, environment, undocumented


@pytest.mark.parametrize("page", ["client.md", "history.md"])
def test_its_code_runs(page: str, tmp_path: Path) -> None:
    code = "\n".join(block.text for block in blocks(ROOT / "docs" / page) if block.info == "python")
    assert "assert " in code
    with ProcessCluster(tmp_path) as cluster:
        done = subprocess.run(
            [sys.executable, "-c", undocumented(code, cluster)],
            capture_output=True,
            text=True,
            env=environment(cluster),
            timeout=COMMAND_SECONDS,
        )
    assert (done.returncode, done.stderr) == (0, "")


def test_the_reference_has_each_name_of_the_client_once() -> None:
    text = "".join(page.read_text() for page in (ROOT / "docs" / "reference" / "client").glob("*.md"))
    assert sorted(re.findall(r"::: kvstore\.client\.(\w+)", text)) == sorted(kvstore.client.__all__)
