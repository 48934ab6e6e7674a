"""docs/zeromq.md: the programs print what the page shows, also with keys, and outlive their leader."""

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
SHORT, OUTPUT, PYTHON, JAVASCRIPT = (block.text for block in blocks(ROOT / "docs" / "zeromq.md"))
PACKAGES = ("zeromq@6.8.0", "@msgpack/msgpack@3.1.3", "smol-toml@1.3.1")
# Each program goes on with these lines. Before its input ends, the test kills the node that took its puts.
MORE_PYTHON = """
print("waiting", flush=True)
open(0).read()
put(b"/app/greeting", b"again")
print(get(b"/app/greeting").decode())
"""
MORE_JAVASCRIPT = """
console.log("waiting");
for await (const _ of process.stdin);
await put("/app/greeting", "again");
console.log(`${await get("/app/greeting")}`);
"""


def check(interpreter, program, code):
    for kind in (ProcessCluster, KeyedCluster):
        with kind(program.parent / kind.__name__) as cluster:
            variables = environment(cluster)
            if keys := cluster.client_keys():
                variables["ASSENT_KEYS"] = str(program.with_name("root.key"))
                write_client_keys(variables["ASSENT_KEYS"], keys)
            leader = cluster.wait_for_leader()
            names = sorted(cluster.names, key=leader.__eq__)  # a follower first, so that a put is redirected
            text = code.replace(DOCUMENTED_WATCH, cluster.watch_endpoints[names[0]])
            for documented, name in zip(DOCUMENTED_CLIENTS.values(), names, strict=True):
                text = text.replace(f'"{documented}"', f'"{cluster.client_endpoints[name]}"')
            program.write_text(text)
            printed = run_through_a_failover([interpreter, program], variables, cluster)
        assert printed == f"{OUTPUT}\nwaiting\nagain\n"


def run_through_a_failover(command, variables, cluster):
    output = cluster.directory / "output"
    with (
        output.open("w") as file,
        subprocess.Popen(command, stdin=subprocess.PIPE, stdout=file, env=variables) as process,
    ):
        try:
            cluster.wait_for("the first part", lambda: "waiting" in output.read_text() or process.poll())
            cluster.kill(cluster.wait_for_leader())
            process.stdin.close()
            assert process.wait(COMMAND_SECONDS) == 0
        finally:
            process.kill()
    return output.read_text()


def test_the_first_example(tmp_path):
    with ProcessCluster(tmp_path, 1) as cluster:
        code = SHORT.replace(DOCUMENTED_CLIENTS["n1"], cluster.endpoints[0])
        done = subprocess.run([sys.executable, "-c", code], capture_output=True, timeout=COMMAND_SECONDS)
    assert (done.returncode, done.stdout) == (0, b"b'hello'\n"), done.stderr


def test_the_program_in_python(tmp_path):
    check(sys.executable, tmp_path / "plain.py", PYTHON + MORE_PYTHON)


@pytest.mark.skipif(shutil.which("npm") is None, reason="Node.js is not installed")
def test_the_program_in_javascript(tmp_path):
    install = ["npm", "install", "--prefix", tmp_path, "--no-audit", "--no-fund", "--ignore-scripts"]
    subprocess.run([*install, *PACKAGES], check=True, timeout=200)
    check("node", tmp_path / "plain.mjs", JAVASCRIPT + MORE_JAVASCRIPT)
