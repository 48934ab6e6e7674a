"""Nodes of the last release and of this version are one cluster, in which clients of both notice nothing.

`tests/golden/program-VERSION.zip` has the packages of the last release.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
import time
from contextlib import ExitStack
from pathlib import Path
from shutil import unpack_archive
from typing import Any

import pytest

from bench.process_cluster import ROOT, ProcessCluster
from kvstore.client import BadFrame, Client, UsersUnsupported
from tests.cluster import steady_client
from tests.cluster.growing import local_read

[RELEASED] = (ROOT / "tests/golden").glob("program-*.zip")
CLIENTS = "released", "present"
WAIT_SECONDS = 60.0
SNAPSHOTS = ["--snapshot-interval-entries", "50", "--trailing-entries", "0"]


class MixedCluster(ProcessCluster):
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


def start_client(program: Path, endpoints: str, *names: str) -> subprocess.Popen[str]:
    return subprocess.Popen(
        [sys.executable, "-P", steady_client.__file__, endpoints, *names],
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
    released = tmp_path / "released"
    unpack_archive(RELEASED, released)
    with ExitStack() as stack:
        cluster = stack.enter_context(MixedCluster(tmp_path / "nodes", released))
        client = stack.enter_context(Client(cluster.endpoints, timeout_seconds=WAIT_SECONDS))
        load = {
            name: start_client(program, ",".join(cluster.endpoints), name, other)
            for program, name, other in ((released, *CLIENTS), (ROOT, *reversed(CLIENTS)))
        }
        for process in load.values():
            stack.callback(process.kill)
        for program in (ROOT, released, ROOT):
            leader = cluster.wait_for_leader()
            for name in sorted(cluster.names, key=lambda name: name != leader):
                cluster.replace(name, program)
                client.cluster.move_leader(name)
                wait_for_more(client, load)
                check_metrics(client, cluster, released)
                if released in cluster.programs.values():
                    with pytest.raises(UsersUnsupported, match="update it first"):
                        client.users.add("web")
        client.users.add("web")
        client.put("/over", "")
        results = [finish(process) for process in load.values()]
        check_results(client, results)
        check_states(cluster)


def check_metrics(client: Client, cluster: MixedCluster, released: Path) -> None:
    """Present nodes tell what they have measured. Those of the last release refuse, and nobody waits."""
    for name, program in cluster.programs.items():
        endpoint = cluster.client_endpoints[name]
        if program == released:
            with pytest.raises(BadFrame):
                client.metrics(endpoint)
        else:
            assert client.metrics(endpoint)["peer_reachable"].keys() == {*cluster.names} - {name}


def check_results(client: Client, results: list[dict[str, Any]]) -> None:
    wrote = sorted(write for result in results for write in result["wrote"])
    for result in results:
        assert result["saw"] == wrote, "a watch missed an event, or had one twice"
    for key in ("/load/compared", "/load/locked"):
        values = [int(value) for _, written, value in wrote if written == key]
        assert values == list(range(1, len(values) + 1)), f"{key}: an addition was lost, or made twice"
        item = client.get(key)
        assert item and int(item.value) == item.version == len(values)


def check_states(cluster: ProcessCluster) -> None:
    """All nodes have the same records, and never found that their states differ."""
    states = []
    for name in cluster.names:
        cluster.wait_until_caught_up(name)
        status = cluster.status(name)
        assert status and status["fenced"] is None and not status["divergence"]
        states.append(local_read(cluster.client_endpoints[name], b"\0", b"\0"))
    assert states[0] == states[1] == states[2]
