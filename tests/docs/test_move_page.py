"""docs/move.md: the two runs of an import from a real etcd show what the page says."""

from __future__ import annotations

import subprocess

import pytest

from bench.peers.etcd_cluster import EtcdCluster, call, encoded, find_etcd
from tests.docs.markdown import ROOT
from tests.docs.tour import COMMAND_SECONDS, environment, steps
from tests.harness.process_cluster import ProcessCluster


@pytest.mark.full
def test_an_import_in_two_runs(tmp_path):
    prepare, replace, _export = steps([ROOT / "docs" / "move.md"])
    with (
        EtcdCluster(find_etcd(), tmp_path / "etcd", size=1) as etcd,
        ProcessCluster(tmp_path / "nodes", 1) as ours,
    ):
        etcd.wait_for_leader(COMMAND_SECONDS)
        [url] = etcd.urls.values()
        for step, keys in ((prepare, [b"/a", b"/b"]), (replace, [b"/c"])):
            for key in keys:
                call(url, "kv/put", {"key": encoded(key), "value": encoded(b"1")})
            done = subprocess.run(
                ["bash", "-c", step.command.replace("http://10.0.0.9:2379", url) + " 2>&1"],
                capture_output=True,
                text=True,
                env=environment(ours),
                timeout=COMMAND_SECONDS,
            )
            assert (done.returncode, done.stdout.rstrip("\n")) == (0, step.shown.rstrip("\n"))
