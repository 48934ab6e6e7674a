"""Runs the examples of the manual with the packed file, as JavaScript and strict TypeScript.

The comment behind a `console.log` is what it must print.
"""

import json
import re
import select
import subprocess
import sys
import tempfile
from pathlib import Path

from tests.promises.docs.markdown import ROOT, blocks
from tests.promises.release.packages import NODE, plain_variables, run
from tests.system.node import package
from tests.system.node.cluster import Cluster

PAGES = "docs/node.md", "docs/jobs.md", "README.md"
WAIT_SECONDS = 90
DISCOVER = """from assentd import Client, Registry
with Client() as client, Registry(client, "/services").find("web") as web:
    assert web.choose() == b"10.0.0.7:80"
"""
# A program's own leases and watches, which the types of release 1.1 allow.
DOUBLES = """import type { Client, Lease } from "assentd";
export const lease: Lease = { id: "1", ttlSeconds: 10, signal: AbortSignal.abort(), revoke: async () => {} };
export const client: Pick<Client, "watchCluster"> = { async *watchCluster() {} };
"""


def install(packed, folder, root=ROOT):
    locked = json.loads((root / NODE / "package-lock.json").read_text())["packages"]
    tools = [f"{name}@{locked[f'node_modules/{name}']['version']}" for name in ("typescript", "@types/node")]
    package.install(folder, packed, *tools)
    for number, block in enumerate(block for page in PAGES for block in blocks(root / page)):
        if block.info == "js":
            (folder / f"plain-{number}.mjs").write_text(block.text)
            (folder / f"typed-{number}.mts").write_text(block.text)
        elif block.info == "ts":
            (folder / f"typed-{number}.mts").write_text(block.text)
    (folder / "typed-doubles.mts").write_text(DOUBLES)
    options = "--strict", "--module", "nodenext", "--target", "esnext", "--lib", "esnext", "--types", "node"
    run(folder / "node_modules/.bin/tsc", *options, *folder.glob("*.mts"), cwd=folder)


def run_examples(folder, *, has_keys):
    examples = sorted(folder.glob("*.mjs"))
    assert len(list(folder.glob("typed-*.mjs"))) == len(list(folder.glob("*.mts"))) > 0
    with tempfile.TemporaryDirectory() as directory, Cluster(Path(directory), keys=has_keys) as cluster:
        where = {"ASSENT_KEYS": cluster.keys} if has_keys else {"ASSENT_ENDPOINTS": cluster.endpoints[0]}
        for example in examples:
            cluster.renew()
            _run_example(example, plain_variables() | where)


def _run_example(example, variables):
    code, pipe = example.read_text(), subprocess.PIPE
    with subprocess.Popen(["node", example], env=variables, stdout=pipe, stderr=pipe, text=True) as program:
        try:
            if "SIGTERM" in code:  # a service or worker runs until it is stopped
                select.select([program.stdout], [], [], WAIT_SECONDS)
                if "/services" in code:
                    discover = sys.executable, "-c", DISCOVER
                    subprocess.run(discover, env=variables, check=True, timeout=WAIT_SECONDS)
                program.terminate()
            output, errors = program.communicate(timeout=WAIT_SECONDS)
        except subprocess.TimeoutExpired as error:
            error.add_note(f"It has printed {error.stdout!r} and {error.stderr!r}.")
            raise
        finally:
            program.kill()
    expected = 0, "", re.findall(r"console\.log.*; // (.*)", code)
    assert (program.returncode, errors, output.splitlines()) == expected, f"{example.name}:\n{output}{errors}"
