"""docs/zeromq.md: both programs print what the page shows, with and without encryption."""

from __future__ import annotations

import shutil
import subprocess
import sys

import pytest

from kvstore.key_files import write_client_keys
from tests.docs.markdown import ROOT, blocks
from tests.docs.tour import COMMAND_SECONDS, DOCUMENTED_CLIENTS, DOCUMENTED_WATCH, environment
from tests.harness.encrypted_cluster import KeyedCluster
from tests.harness.process_cluster import ProcessCluster

pytestmark = pytest.mark.full
BLOCKS = {block.info: block.text for block in blocks(ROOT / "docs" / "zeromq.md")}
PACKAGES = ("zeromq@6.8.0", "@msgpack/msgpack@3.1.3", "smol-toml@1.3.1")


def check(interpreter, program, code):
    for kind in (ProcessCluster, KeyedCluster):
        with kind(program.parent / kind.__name__) as cluster:
            variables = environment(cluster)
            if keys := cluster.client_keys():
                variables["ASSENT_KEYS"] = str(program.with_name("root.key"))
                write_client_keys(variables["ASSENT_KEYS"], keys)
            follower = min(set(cluster.names) - {cluster.wait_for_leader()})  # so that a put is redirected
            text = code.replace(DOCUMENTED_CLIENTS["n1"], cluster.client_endpoints[follower])
            program.write_text(text.replace(DOCUMENTED_WATCH, cluster.watch_endpoints[follower]))
            done = subprocess.run(
                [interpreter, program], capture_output=True, text=True, env=variables, timeout=COMMAND_SECONDS
            )
        assert (done.returncode, done.stdout.strip()) == (0, BLOCKS["text"].strip()), done.stderr


def test_the_program_in_python(tmp_path):
    check(sys.executable, tmp_path / "plain.py", BLOCKS["python"])


@pytest.mark.skipif(shutil.which("npm") is None, reason="Node.js is not installed")
def test_the_program_in_javascript(tmp_path):
    install = ["npm", "install", "--prefix", tmp_path, "--no-audit", "--no-fund", "--ignore-scripts"]
    subprocess.run([*install, *PACKAGES], check=True, timeout=200)
    check("node", tmp_path / "plain.mjs", BLOCKS["js"])
