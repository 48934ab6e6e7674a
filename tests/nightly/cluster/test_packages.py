"""Real input through real processes: an import that loses its leader half-way, under the eyes of a watch."""

import json
import os
import subprocess
import sys
import threading
from pathlib import Path

from kvstore.cli.formats.tree import encode_value, flatten
from kvstore.client import Client, Event
from tests.harness.process_cluster import ROOT, ProcessCluster
from tests.harness.waiting import wait_for
from tests.system.cluster.packages import installed_packages, package_tree

PREFIX = "/packages/"
KILL_AFTER_KEYS = 20
FILE_BYTES = 2_000_000  # a smaller import is one transaction, and has no half-way
COMMAND_SECONDS = 60
# With one key in each piece, the import takes long enough to lose its leader.
IN_TINY_PIECES = (
    "import runpy; from kvstore.cli.transfer import writing; writing._PIECE_KEYS = 1; "
    "runpy.run_module('kvstore.cli', run_name='__main__')"
)


class Witness(threading.Thread):
    """Watches a prefix until told to stop, and keeps every event in the order in which it came."""

    def __init__(self, endpoints: list[str]) -> None:
        super().__init__(daemon=True)
        self._client = Client(endpoints, timeout_seconds=20)
        self._watch = self._client.watch(PREFIX, prefix=True, start_revision=1)
        self.events: list[Event] = []

    def run(self) -> None:
        for batch in self._watch:
            self.events += batch.events

    def wait_for(self, count: int) -> None:
        wait_for(lambda: len(self.events) >= count, lambda: f"{count} events, and saw {len(self.events)}")

    def close(self) -> None:
        self._watch.cancel()
        self._client.close()
        self.join(10)


def assent(cluster: ProcessCluster, *words: str) -> subprocess.Popen[bytes]:
    endpoints = ",".join(cluster.endpoints)
    command = [sys.executable, "-c", IN_TINY_PIECES, "--endpoints", endpoints, "--timeout", "20", *words]
    environment = {**os.environ, "PYTHONPATH": str(ROOT)}
    return subprocess.Popen(
        command, cwd=ROOT, env=environment, stdout=subprocess.PIPE, stderr=subprocess.PIPE
    )


def finish(process: subprocess.Popen[bytes]) -> bytes:
    try:
        out, err = process.communicate(timeout=COMMAND_SECONDS)
    finally:
        process.kill()
    assert process.returncode == 0, err.decode(errors="replace")
    return out


def test_an_import_survives_the_loss_of_its_leader_and_a_watch_sees_each_key_once(tmp_path: Path) -> None:
    packages = installed_packages()
    assert len(packages) > KILL_AFTER_KEYS
    padding = "-" * (FILE_BYTES // len(packages))
    packages = {name: version + padding for name, version in packages.items()}
    tree = package_tree(packages)
    file = tmp_path / "packages.json"
    file.write_text(json.dumps(tree))
    with ProcessCluster(tmp_path / "cluster") as cluster:
        witness = Witness(cluster.endpoints)
        witness.start()
        try:
            leader = cluster.wait_for_leader()
            importing = assent(cluster, "import", str(file), "--prefix", PREFIX)
            witness.wait_for(KILL_AFTER_KEYS)
            cluster.kill(leader)
            assert len(witness.events) < len(packages) / 2, "the import was nearly over when its leader died"
            finish(importing)
            assert cluster.wait_for_leader() != leader
            exported = finish(assent(cluster, "export", PREFIX, "--format", "json"))
            assert sorted(flatten(json.loads(exported))) == sorted(flatten(tree))
            witness.wait_for(len(packages))
            cluster.restart(leader)
            cluster.wait_until_caught_up(leader)
        finally:
            witness.close()
        check_witness(witness.events, packages)
        check_replica(cluster.client_endpoints[leader], packages)


def check_witness(events: list[Event], packages: dict[str, str]) -> None:
    revisions = [event.mod_revision for event in events]
    assert revisions == sorted(set(revisions)), "events out of order, or one twice"
    expected = {
        f"{PREFIX}{name[0]}/{name}".encode(): encode_value(version).encode()
        for name, version in packages.items()
    }
    assert {event.key: event.value for event in events} == expected
    assert len(events) == len(expected), "a key was seen more than once"


def check_replica(endpoint: str, packages: dict[str, str]) -> None:
    """The node that was killed has everything, out of its own store."""
    with Client([endpoint]) as client:
        found = client.prefix(PREFIX, consistency="local")
    assert found.count == len(packages)
