"""Nodes of the last release and of this version are one cluster, in which clients of both notice nothing.

`tests/golden/program-VERSION.zip` has the packages of the last release. The cluster has keys, and each client
is a user, whom the last release added.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
import time
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

from kvstore.client import Client, PermissionDenied
from tests.cluster import steady_client
from tests.golden.releases import unpack_program
from tests.harness.encrypted_cluster import KeyedCluster
from tests.harness.process_cluster import ROOT

CLIENTS = "released", "present"
PATHS = "/load", "/locks", "/alive", "/over"
WAIT_SECONDS = 60.0
SNAPSHOTS = ["--snapshot-interval-entries", "50", "--trailing-entries", "0"]


class MixedCluster(KeyedCluster):
    """Its nodes run the last release until `replace` gives them another program."""

    def __init__(self, directory: Path, released: Path) -> None:
        super().__init__(directory, arguments=SNAPSHOTS)
        self.programs = dict.fromkeys(self.names, released)

    def program_of(self, name: str) -> Path:
        return self.programs[name]

    def number(self, name: str, field: str) -> int:
        status = self.wait_for(f"the status of {name}", lambda: self.status(name), WAIT_SECONDS)
        return int(status[field])

    def replace(self, name: str, program: Path) -> None:
        """Stop the node, install the other program, start it, and wait until it has caught up.

        Meanwhile the others write so much that it needs a snapshot from them.
        """
        assert self.terminate(name, WAIT_SECONDS) == 0
        self.programs[name] = program
        others = [other for other in self.names if other != name]
        last_index = max(self.number(other, "last_index") for other in others)
        self.wait_for(
            "logs that begin later",
            lambda: all(self.number(other, "log_first_index") > last_index for other in others),
            WAIT_SECONDS,
        )
        self.start(name)
        self.wait_until_caught_up(name, WAIT_SECONDS)


def run_command(program: Path, cluster: MixedCluster, *words: str) -> None:
    """Runs the command line of this program, beside the cluster's key files."""
    subprocess.run(
        [sys.executable, "-P", "-m", "kvstore.cli", *words],
        env={**os.environ, "PYTHONPATH": str(program), "ASSENT_ENDPOINTS": ",".join(cluster.endpoints)},
        cwd=cluster.directory,
        check=True,
        timeout=WAIT_SECONDS,
    )


def add_user(program: Path, cluster: MixedCluster, name: str, *paths: str) -> Path:
    """Returns the user's key file."""
    rights = [word for path in paths for word in ("--write", path)]
    run_command(program, cluster, "--keys", "root.key", "--timeout", "30", "user", "add", name, *rights)
    return cluster.directory / f"{name}.key"


def start_client(program: Path, endpoints: str, key_file: Path, *names: str) -> subprocess.Popen[str]:
    return subprocess.Popen(
        [sys.executable, "-P", steady_client.__file__, endpoints, str(key_file), *names],
        env={**os.environ, "PYTHONPATH": str(program)},
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    )


def wait_for_more(client: Client, load: dict[str, subprocess.Popen[str]], count: int = 5) -> None:
    """Until each client has made this many more turns. The last key that it writes has their number."""

    def turns(name: str) -> int:
        item = client.get(f"/load/{name}")
        return int(item.value) if item else 0

    for name, process in load.items():
        goal = turns(name) + count
        deadline = time.monotonic() + WAIT_SECONDS
        while turns(name) < goal:
            assert process.poll() is None, process.communicate()[1]
            assert time.monotonic() < deadline, f"{name}: {turns(name)} turns of {goal}"
            time.sleep(0.01)


def finish(process: subprocess.Popen[str]) -> dict[str, Any]:
    out, err = process.communicate(timeout=WAIT_SECONDS)
    assert process.returncode == 0, err
    found: dict[str, Any] = json.loads(out)
    return found


def test_nodes_are_replaced_by_those_of_another_version_one_by_one_and_clients_notice_nothing(
    tmp_path: Path,
) -> None:
    """Upgraded, taken back, and upgraded again, on the same data. Nodes of both versions lead and follow."""
    released = unpack_program(tmp_path / "released")
    with ExitStack() as stack:
        cluster = stack.enter_context(MixedCluster(tmp_path / "nodes", released))
        client = stack.enter_context(
            Client(cluster.endpoints, timeout_seconds=WAIT_SECONDS, keys=cluster.client_keys())
        )
        run_command(released, cluster, "keys", "root", "cluster.key")
        key_files = {name: add_user(released, cluster, name, *PATHS) for name in CLIENTS}
        load = {
            name: start_client(program, ",".join(cluster.endpoints), key_files[name], name, other)
            for program, name, other in ((released, *CLIENTS), (ROOT, *reversed(CLIENTS)))
        }
        for process in load.values():
            stack.callback(process.kill)
        for round_number, program in enumerate((ROOT, released, ROOT)):
            leader = cluster.wait_for_leader()
            for name in sorted(cluster.names, key=lambda name: name != leader):
                cluster.replace(name, program)
                client.cluster.move_leader(name)
                wait_for_more(client, load)
                check_metrics(client, cluster)
                if name == leader:  # nodes of both versions run
                    check_new_user(program, cluster, f"user{round_number}")
        client.put("/over", "")
        results = [finish(process) for process in load.values()]
        check_results(client, results)
        check_states(cluster)


def check_metrics(client: Client, cluster: MixedCluster) -> None:
    for name, endpoint in cluster.client_endpoints.items():
        assert client.metrics(endpoint)["peer_reachable"].keys() == {*cluster.names} - {name}


def check_new_user(program: Path, cluster: MixedCluster, name: str) -> None:
    """A user whom either version adds has its rights and no others, with a client of either version."""
    key_file = add_user(program, cluster, name, f"/{name}")
    for each in set(cluster.programs.values()):
        run_command(each, cluster, "--keys", str(key_file), "--timeout", "30", "put", f"/{name}/key", "")
    with Client(keys=key_file, timeout_seconds=WAIT_SECONDS) as user, pytest.raises(PermissionDenied):
        user.put("/load/locked", "0")


def check_results(client: Client, results: list[dict[str, Any]]) -> None:
    wrote = sorted(write for result in results for write in result["wrote"])
    for result in results:
        assert result["saw"] == wrote, "a watch missed an event, or had one twice"
    for key in ("/load/compared", "/load/locked"):
        values = [int(value) for _, written, value in wrote if written == key]
        assert values == list(range(1, len(values) + 1)), f"{key}: an addition was lost, or made twice"
        item = client.get(key)
        assert item and int(item.value) == item.version == len(values)


def check_states(cluster: MixedCluster) -> None:
    """All nodes have the same records, and never found that their states differ."""
    states = []
    for name in cluster.names:
        cluster.wait_until_caught_up(name)
        status = cluster.status(name)
        assert status and status["fenced"] is None and not status["divergence"]
        with Client(cluster.client_endpoints[name], keys=cluster.client_keys()) as client:
            states.append(client.prefix("/", consistency="local", timeout_seconds=WAIT_SECONDS).items)
    assert states[0] and states[0] == states[1] == states[2]
