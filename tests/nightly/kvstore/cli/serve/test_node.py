"""`assent node` as a process: what it refuses with which code, and how it ends."""

import asyncio
import os
import signal
import socket
from collections.abc import Iterator
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
from click.testing import CliRunner

from kvstore.cli import cli, exit_codes
from kvstore.client import AsyncClient, Client
from kvstore.testing.ports import free_ports
from tests.unit.actors.name_server import name_server
from tests.unit.kvstore.cli.node_process import WAIT_SECONDS, Node


@pytest.fixture
def node(tmp_path: Path) -> Iterator[Node]:
    made = Node(tmp_path)
    yield made
    made.stop()


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
def test_a_signal_ends_a_node_cleanly(node: Node, number: signal.Signals) -> None:
    process = node.serve()
    process.send_signal(number)
    _out, said = process.communicate(timeout=WAIT_SECONDS)
    assert process.returncode == 0, said
    with Client(node.client, timeout_seconds=WAIT_SECONDS) as client:
        node.start()
        found = client.get("/a")
    assert found is not None and found.value == b"1"


def test_a_signal_for_other_purposes_is_logged_and_the_node_runs_on(node: Node) -> None:
    """Operators send SIGHUP to have settings read again, and SIGUSR1 to have log files opened again."""
    process = node.serve()
    others = [signal.SIGHUP, signal.SIGUSR1, signal.SIGUSR2]
    for number in others:
        process.send_signal(number)
        with Client(node.client, timeout_seconds=WAIT_SECONDS) as client:
            client.put("/a", "2")
    process.terminate()
    _out, said = process.communicate(timeout=WAIT_SECONDS)
    assert process.returncode == 0, said
    assert [said.count(f"signal={number.name} ignored") for number in others] == [1, 1, 1]


def test_a_node_stops_cleanly_with_its_terminal(node: Node, sighup: None) -> None:
    ours, node.terminal = os.openpty()
    process = node.serve()
    os.close(node.terminal)
    os.close(ours)  # as when its window is closed
    _out, said = process.communicate(timeout=WAIT_SECONDS)
    assert process.returncode == 0, said
    assert said.rstrip().endswith("stopped")


def test_a_data_directory_in_use_is_refused(node: Node) -> None:
    running = node.serve()
    client, watch = free_ports(2)
    code, said = node.refused(client=f"tcp://127.0.0.1:{client}", watch=f"tcp://127.0.0.1:{watch}")
    assert code == exit_codes.DATA_DIRECTORY
    assert node.flags["--data-dir"] in said and str(running.pid) in said
    assert running.poll() is None


def test_a_data_directory_of_another_node_or_cluster_is_refused(node: Node) -> None:
    node.serve().terminate()
    [peer] = free_ports(1)
    for changed in (
        {"name": "n2", "cluster": f"n2=tcp://127.0.0.1:{peer}"},
        {"cluster_token": "another"},
    ):
        code, said = node.refused(**changed)
        assert code == exit_codes.DATA_DIRECTORY, said
        assert node.flags["--data-dir"] in said


def test_a_cluster_setting_that_is_out_of_date_is_ignored_and_said_so(node: Node) -> None:
    """It counted at the first start; now the log says who takes part."""
    node.serve().terminate()
    own, other = node.flags["--cluster"], free_ports(1)[0]
    process = node.start(cluster=f"{own},n2=tcp://127.0.0.1:{other}")
    with Client(node.client, timeout_seconds=WAIT_SECONDS) as client:
        found = client.get("/a")
        assert found is not None and found.value == b"1"
        assert [member.name for member in client.cluster.members().members] == ["n1"]
    process.terminate()
    _out, said = process.communicate(timeout=WAIT_SECONDS)
    assert said.count("cluster_setting=ignored") == 1


@pytest.mark.parametrize("words", [{}, {"join": "tcp://127.0.0.1:1,tcp://127.0.0.1:2"}])
def test_a_node_that_waits_ends_cleanly(node: Node, words: dict[str, str]) -> None:
    node.flags["--peer"] = node.flags.pop("--cluster").removeprefix("n1=")
    process = node.start(**words)
    assert process.stderr is not None
    assert f"data_dir={node.flags['--data-dir']!r}" in process.stderr.readline()
    first = process.stderr.readline()
    assert "waiting" in first or "joining" in first
    process.terminate()
    _out, said = process.communicate(timeout=WAIT_SECONDS)
    assert process.returncode == 0, said
    assert "stopped" in said
    assert not Path(node.flags["--data-dir"]).exists()


def test_a_node_serves_without_the_c_extension_of_msgpack(
    node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("MSGPACK_PUREPYTHON", "1")
    node.serve()

    async def put_many() -> None:
        async with AsyncClient(node.client, timeout_seconds=WAIT_SECONDS) as client:
            await asyncio.gather(*(client.put(f"/many/{number}", "1") for number in range(200)))

    asyncio.run(put_many())
    with Client(node.client, timeout_seconds=WAIT_SECONDS) as client:
        assert client.get("/many/199") is not None


def test_an_address_that_is_taken_is_named(node: Node) -> None:
    with socket.socket() as holder:
        holder.bind(("127.0.0.1", 0))
        holder.listen()
        taken = f"tcp://127.0.0.1:{holder.getsockname()[1]}"
        code, said = node.refused(client=taken)
    assert code == exit_codes.ADDRESS_UNUSABLE
    assert taken in said


@pytest.mark.parametrize("host", ["[::1]", "six.test"])
def test_a_node_and_its_clients_use_ipv6(node: Node, monkeypatch: pytest.MonkeyPatch, host: str) -> None:
    node.flags = {name: value.replace("127.0.0.1", "[::1]") for name, value in node.flags.items()}
    node.start()
    endpoint = node.client.replace("127.0.0.1", host)

    async def watch_and_put() -> int:
        async with AsyncClient(endpoint, timeout_seconds=WAIT_SECONDS) as client:
            watch = await client.watch("/a")
            revision = (await client.put("/a", "2")).revision
            assert (await asyncio.wait_for(anext(watch), WAIT_SECONDS)).revision == revision
            return revision

    with name_server(monkeypatch) as server:
        server.addresses = {"six.test": ("::1",)}  # it has no IPv4 address
        with Client(endpoint, timeout_seconds=WAIT_SECONDS) as client, client.watch("/a") as watch:
            client.put("/a", "1")
            assert watch.next(WAIT_SECONDS) is not None
            revision = asyncio.run(watch_and_put())
            batch = watch.next(WAIT_SECONDS)
            assert batch is not None and batch.revision == revision
        for words in (["get", "/a"], ["status"], ["bench", "put", "--total", "10"]):
            result = CliRunner().invoke(cli, ["--endpoints", endpoint, "--timeout", "20", *words])
            assert result.exit_code == 0, result.output


def test_a_node_leaves_the_socket_file_of_a_living_one_alone(node: Node) -> None:
    with TemporaryDirectory() as directory:
        node.flags["--client"] = node.client = f"ipc://{directory}/client"
        node.serve()
        [peer] = free_ports(1)
        code, said = node.refused(
            name="n2",
            data_dir=f"{directory}/n2",
            cluster=f"n2=tcp://127.0.0.1:{peer}",
            watch=f"ipc://{directory}/w",
        )
        assert code == exit_codes.ADDRESS_UNUSABLE
        assert f"{node.client}: another process listens there" in said
        with Client(node.client, timeout_seconds=WAIT_SECONDS) as client:
            assert client.get("/a") is not None


def test_a_peer_port_that_is_taken_at_the_first_start_can_be_changed(node: Node) -> None:
    """Nothing is written down before it is bound: the members would look for the node there forever."""
    with socket.socket() as holder:
        holder.bind(("127.0.0.1", 0))
        holder.listen()
        taken = f"tcp://127.0.0.1:{holder.getsockname()[1]}"
        code, said = node.refused(cluster=f"n1={taken}")
        assert code == exit_codes.ADDRESS_UNUSABLE and taken in said
        assert not Path(node.flags["--data-dir"]).exists()
        node.serve()


def test_a_node_that_has_moved_serves_and_says_how_to_tell_the_others(node: Node) -> None:
    node.serve().terminate()
    known, told = node.flags.pop("--cluster").removeprefix("n1="), f"tcp://127.0.0.1:{free_ports(1)[0]}"
    node.flags["--peer"] = told
    process = node.serve()
    with Client(node.client, timeout_seconds=WAIT_SECONDS) as client:
        assert client.cluster.update_member("n1", told).members[0].peer_endpoint == told
    process.terminate()
    said = process.communicate(timeout=WAIT_SECONDS)[1]
    assert f"known_as={known}" in said and f"`assent member update n1 {told}`" in said
    process = node.serve()
    process.terminate()
    assert "known_as" not in process.communicate(timeout=WAIT_SECONDS)[1]
