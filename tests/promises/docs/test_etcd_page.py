"""docs/etcd.md: the program for a client of etcd runs, and an import from a real etcd shows what it says."""

import subprocess
import sys

from bench.peers.etcd_cluster import EtcdCluster, call, encoded, find_etcd
from tests.harness.process_cluster import ProcessCluster
from tests.promises.docs.markdown import ROOT, blocks
from tests.promises.docs.tour import COMMAND_SECONDS, environment, steps
from tests.system.etcd.__main__ import assent

PAGE = ROOT / "docs" / "etcd.md"


def test_its_program_runs() -> None:
    [program] = [block.text for block in blocks(PAGE) if block.info == "python"]
    with assent() as url:
        program = program.replace("2379", url.rpartition(":")[2])
        done = subprocess.run(
            [sys.executable, "-c", program], capture_output=True, text=True, timeout=COMMAND_SECONDS
        )
    assert (done.stdout, done.stderr) == ("b'hello'\n", "")


def test_an_import_in_two_runs(tmp_path):
    prepare, replace = [step for step in steps([PAGE]) if "--from-etcd" in step.command]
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
