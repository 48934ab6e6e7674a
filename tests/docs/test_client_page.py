"""docs/client.md: its code runs, from top to bottom, and it leaves out nothing that a client can do."""

from __future__ import annotations

import re
import subprocess
import sys
from pathlib import Path

import pytest

from kvstore.client import AsyncClient, Client, Compare, Operation, Users
from kvstore.client.ops.cluster import Cluster
from tests.docs.markdown import ROOT, blocks
from tests.docs.tour import COMMAND_SECONDS, environment, undocumented
from tests.harness.process_cluster import ProcessCluster

PAGE = ROOT / "docs" / "client.md"


@pytest.mark.full
def test_its_code_runs(tmp_path: Path) -> None:
    code = "\n".join(block.text for block in blocks(PAGE) if block.info == "python")
    with ProcessCluster(tmp_path) as cluster:
        done = subprocess.run(
            [sys.executable, "-c", undocumented(code, cluster)],
            capture_output=True,
            text=True,
            env=environment(cluster),
            timeout=COMMAND_SECONDS,
        )
    assert (done.returncode, done.stderr) == (0, "")


def told() -> set[str]:
    """Words that are set as code, outside of the blocks."""
    text = re.sub(r"^```.*?^```", "", PAGE.read_text(encoding="utf-8"), flags=re.MULTILINE | re.DOTALL)
    return set(re.findall(r"\w+", " ".join(re.findall(r"`([^`]+)`", text))))


@pytest.mark.parametrize("face", [Client, AsyncClient, Cluster, Users])
def test_it_names_all_that_a_client_does(face: type) -> None:
    public = {name for name in dir(face) if not name.startswith("_")} - {"lowlevel"}  # that is not for users
    assert public - told() == set()


@pytest.mark.parametrize("parts", [Compare, Operation])
def test_it_names_all_that_a_transaction_is_made_of(parts: type) -> None:
    makers = [name for name, what in vars(parts).items() if isinstance(what, staticmethod) and name[0] != "_"]
    assert makers and [name for name in makers if name not in told()] == []
