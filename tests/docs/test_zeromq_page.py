"""docs/zeromq.md: the programs print what the page says, also with keys, and outlive their leader."""

from __future__ import annotations

import re
import shutil
import subprocess
import sys
from contextlib import contextmanager

import pytest

from kvstore.client import Client
from kvstore.gateway.json.operations import OPERATIONS
from kvstore.key_files import write_client_keys
from tests.docs.markdown import ROOT, blocks
from tests.docs.tour import COMMAND_SECONDS, environment
from tests.harness.encrypted_cluster import KeyedCluster
from tests.harness.process_cluster import ProcessCluster

PAGE = ROOT / "docs" / "zeromq.md"
PACKAGES = ("zeromq@6.8.0", "smol-toml@1.3.1")
# The page's conditional writes rightly fail in an election, so a busy machine must cause none.
PATIENT = ["--election-timeout-ms", "1333"]


def programs(language, page=PAGE):
    return [block.text for block in blocks(page) if block.info == language]


@contextmanager
def running(command, code, cluster):
    """Runs a program whose first node is the leader. Yields a function that waits for a printed line."""
    variables, output = environment(cluster), cluster.directory / "output"
    if keys := cluster.client_keys():
        variables["ASSENT_KEYS"] = str(cluster.directory / "program.key")
        write_client_keys(variables["ASSENT_KEYS"], keys)
    for number, name in enumerate(sorted(cluster.names, key=cluster.wait_for_leader().__ne__), 1):
        code = code.replace(f'"tcp://127.0.0.1:700{number}"', f'"{cluster.client_endpoints[name]}"')
        code = code.replace(f'"tcp://127.0.0.1:720{number}"', f'"{cluster.watch_endpoints[name]}"')
    command[-1].write_text(code)

    def printed(end):
        cluster.wait_for(
            end, lambda: output.read_text().endswith(end + "\n") or process.poll(), COMMAND_SECONDS
        )
        return output.read_text().splitlines()

    with output.open("w") as file, subprocess.Popen(command, stdout=file, env=variables) as process:
        try:
            yield printed
        finally:
            process.kill()


def test_the_table_has_every_field():
    rows = [line.split("|")[1:4] for line in PAGE.read_text().splitlines() if line.startswith("| `")][1:]
    documented = [[re.findall(r"`(\w+)`", cell) for cell in row] for row in rows]
    assert documented == [[[op], required, optional] for op, (_, required, optional) in OPERATIONS.items()]


@pytest.mark.smoke
def test_the_first_examples_of_three_pages(tmp_path):
    [readme] = [text for text in programs("python", ROOT / "README.md") if "send_json" in text]
    [binary] = programs("python", ROOT / "docs" / "protocol.md")
    code = "\n".join([programs("python")[0], readme, binary])
    with (
        ProcessCluster(tmp_path, 1) as cluster,
        running([sys.executable, tmp_path / "a.py"], code, cluster) as printed,
    ):
        lines = printed("b'hello'")
    assert lines == ["{'ok': True, 'revision': 2}", "30", "{'ok': True, 'revision': 3}", "b'hello'"]


@pytest.mark.full
@pytest.mark.parametrize("kind", [ProcessCluster, KeyedCluster])
def test_the_program_in_python_waits_for_a_lock_and_follows_through_failovers(tmp_path, kind):
    command, code = [sys.executable, "-u", tmp_path / "plain.py"], "\n".join(programs("python")[1:])
    with (
        kind(tmp_path / "cluster", arguments=PATIENT) as cluster,
        Client(cluster.endpoints, keys=cluster.client_keys(), timeout_seconds=COMMAND_SECONDS) as client,
    ):
        client.put("/app/timeout", "30")
        lock = client.lock("/locks/report", ttl_seconds=600)
        lock.acquire()
        with running(command, code, cluster) as printed:
            cluster.wait_for("the contender", lambda: len(client.prefix("/locks/report/").items) == 2)
            cluster.restart(cluster.wait_for_leader())
            cluster.wait_for_leader()
            assert client.get("/report") is None
            lock.release()
            assert printed("/app/timeout") == ["1", "['10.0.0.7:80']", "all keys: /app/timeout"]
            assert [each.key for each in client.prefix("/").items] == [
                b"/app/timeout",
                b"/report",
                b"/visits",
            ]
            check_following(cluster, client, printed)


@pytest.mark.full
@pytest.mark.skipif(shutil.which("npm") is None, reason="Node.js is not installed")
def test_the_program_in_javascript_follows_through_a_failover(tmp_path):
    install = ["npm", "install", "--prefix", tmp_path, "--no-audit", "--no-fund", "--ignore-scripts"]
    subprocess.run([*install, *PACKAGES], check=True, timeout=200)
    for kind in (ProcessCluster, KeyedCluster):
        with (
            kind(tmp_path / kind.__name__, arguments=PATIENT) as cluster,
            Client(cluster.endpoints, keys=cluster.client_keys(), timeout_seconds=COMMAND_SECONDS) as client,
            running(["node", tmp_path / "plain.mjs"], *programs("js"), cluster) as printed,
        ):
            assert printed("/app/timeout") == ["30", "all keys: /app/timeout"]
            check_following(cluster, client, printed)


def check_following(cluster, client, printed):
    before = len(printed("/app/timeout"))
    client.put("/app/a", "1")
    cluster.kill(cluster.wait_for_leader())
    client.delete("/app/a")
    client.put("/app/b", unpublished := "x" * 70_000 + "end")
    assert printed("end")[before:] == ["put /app/a 1", "delete /app/a ", f"put /app/b {unpublished}"]
