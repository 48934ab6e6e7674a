"""What people type before they have read anything, against a cluster of real sockets."""

import asyncio
from collections.abc import Iterator

import pytest
from click.testing import CliRunner, Result

from kvstore.cli import cli, exit_codes
from kvstore.client import AsyncClient, Client
from kvstore.node.config.settings import load_settings
from tests.unit.kvstore.cli.started_commands import WAIT_SECONDS, line_of, started
from tests.unit.kvstore.client.fake_server import FakeCluster


@pytest.fixture
def cluster() -> Iterator[FakeCluster]:
    with FakeCluster(1) as cluster:
        yield cluster


@pytest.fixture
def address(cluster: FakeCluster) -> str:
    assert cluster.endpoints[0].startswith("tcp://")
    return cluster.endpoints[0].removeprefix("tcp://")


def run(address: str, *words: str) -> Result:
    return CliRunner().invoke(cli, ["--endpoints", address, *words])


def test_clients_and_commands_take_an_address_without_tcp(address, monkeypatch):
    async def node() -> str:
        async with AsyncClient([address]) as client:
            return (await client.status(address)).node

    assert run(address, "put", "/a", "1").exit_code == 0
    monkeypatch.setenv("ASSENT_ENDPOINTS", address)
    assert CliRunner().invoke(cli, ["get", "/a"]).stdout == "1\n"
    with Client() as client:
        assert client.status(address).node == asyncio.run(node())


def test_a_node_takes_such_addresses_and_durations_and_is_the_same_node(tmp_path):
    def settings(scheme: str, spare: str, history: str) -> object:
        flags = {"name": "n1", "data_dir": str(tmp_path), "cluster": f"n1={scheme}127.0.0.1:7101"}
        flags |= {"peer": f"{scheme}127.0.0.1:7101", "client": f"{scheme}localhost:7001"}
        return load_settings(flags | {"spare_after_seconds": spare, "history_seconds": history}, {})

    assert settings("", "5m", "1h 30m") == settings("tcp://", "300", "5400")


def test_options_for_seconds_take_durations(address):
    assert run(address, "--timeout", "20s", "lease", "grant", "5m").exit_code == 0
    with Client(address) as client:
        assert [client.lease_info(each).ttl_seconds for each in client.leases().ids] == [300]
    assert "7200 seconds are too long" in run(address, "--timeout", "2h", "get", "/a").stderr
    assert "'soon' is no duration: expected" in run(address, "--timeout", "soon", "get", "/a").stderr


@pytest.mark.parametrize(
    ("key", "hint"),
    [
        ("/app", ". There are keys below /app: `assent get --prefix /app/` shows them"),
        ("app/", ". There are keys below /app: `assent get --prefix /app/` shows them"),
        ("/", ". There are keys below /: `assent get --prefix /` shows them"),
        ("app/timeout", ". Did you mean /app/timeout?"),
        ("/app/timeout/", ". Did you mean /app/timeout?"),
        ("/ap", ""),
    ],
)
def test_a_key_that_is_not_found_gets_a_hint(address, monkeypatch, key, hint):
    monkeypatch.setattr("kvstore.cli.data.kv._HINT_SECONDS", WAIT_SECONDS)
    run(address, "put", "/app/timeout", "30")
    result = run(address, "get", key)
    assert (result.exit_code, result.stdout) == (exit_codes.KEY_NOT_FOUND, "")
    assert result.stderr == f"assent: key not found: {key}{hint}\n"


def test_lock_list_says_what_it_does_instead_of_listing(cluster):
    with started(cluster.endpoints, "lock", "list") as process:
        assert line_of(process).startswith("list/")
        assert "this takes a lock named list" in process.stderr.readline()
        assert "holding list until Ctrl-C" in process.stderr.readline()
