"""The commands that save and restore a backup, run as processes."""

import json
import os
import subprocess
import sys
from pathlib import Path
from typing import Any

from kvstore.cli import exit_codes
from tests.harness.process_cluster import ROOT, ProcessCluster


def command(*words: str) -> list[str]:
    return [sys.executable, "-m", "kvstore.cli", "-w", "json", "--timeout", "20", *words]


def environment() -> dict[str, str]:
    kept = {key: value for key, value in os.environ.items() if not key.startswith("ASSENT_")}
    return kept | {"PYTHONPATH": str(ROOT)}


def assent(*words: str, expect: int = exit_codes.OK) -> dict[str, Any]:
    """What the command line says; of one that fails its message, as {"error": …}."""
    done = subprocess.run(
        command(*words), cwd=ROOT, env=environment(), capture_output=True, text=True, timeout=120
    )
    assert done.returncode == expect, (done.returncode, done.stdout, done.stderr)
    said: dict[str, Any] = json.loads(done.stdout) if expect == exit_codes.OK else {"error": done.stderr}
    return said


def save(cluster: ProcessCluster, file: Path, *names: str) -> dict[str, Any]:
    endpoints = [cluster.client_endpoints[name] for name in names or cluster.names]
    return assent("--endpoints", ",".join(endpoints), "snapshot", "save", str(file))


def restore(
    file: Path, cluster: ProcessCluster, name: str, *more: str, members: str = "", expect: int = exit_codes.OK
) -> dict[str, Any]:
    members = members or ",".join(f"{peer}={where}" for peer, where in cluster.peer_endpoints.items())
    where = str(cluster.data_directory(name))
    words = ("--name", name, "--data-dir", where, "--cluster", members, *more)
    return assent("snapshot", "restore", str(file), *words, expect=expect)
