"""Runs the command line in this process, with the clients of a store in memory."""

from pathlib import Path

from click.testing import CliRunner, Result

from kvstore.cli import cli
from kvstore.client import NodeStatus
from tests.unit.kvstore.cli.fake_clients import FakeCluster

ROOT = Path(__file__).resolve().parents[4]
ENDPOINTS = ("tcp://127.0.0.1:7001", "tcp://127.0.0.1:7002", "tcp://127.0.0.1:7003")


def run(cluster: FakeCluster, *words: str, data: bytes | None = None, expect: int = 0) -> Result:
    environment = {"ASSENT_ENDPOINTS": None}
    result = CliRunner().invoke(
        cli, list(words), obj=cluster, input=data, env=environment, prog_name="assent"
    )
    assert result.exit_code == expect, f"{words}: {result.output} {result.exception!r}"
    return result


def fill(cluster: FakeCluster, *keys: str) -> None:
    for key in keys:
        run(cluster, "put", key, f"v{key}")


def status_of(number: int, role: str) -> NodeStatus:
    peers = {f"n{other}": ENDPOINTS[other - 1] for other in (1, 2, 3)}
    return NodeStatus(
        "c1", f"n{number}", role, 4, "n1", ENDPOINTS[0], 10, 9, 10, 7, ENDPOINTS[number - 1],
        "tcp://w", peers, "0.1.0", "4.3.5", "voter", {}, False, "tcp://p", "0" * 16, {}, None, {},
    )  # fmt: skip
