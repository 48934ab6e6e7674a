"""`assent up` and `assent node` without a name: a cluster for whoever has nothing yet."""

import os
import shlex
import shutil
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from urllib.error import URLError
from urllib.request import urlopen

import click
import psutil
import pytest

from kvstore.cli.serve.local_cluster import LocalCluster, existing_cluster
from kvstore.cli.serve.up import Proxies
from kvstore.client import Client, KeyRefused
from kvstore.node.config.settings import derive_cluster_id
from kvstore.system.key_files import ClientKeys, new_pair, write_client_keys
from kvstore.testing.ports import free_ports
from raft.disk.data_directory import DataDirectory
from tests.harness.waiting import wait_for
from tests.nobody import nobody
from tests.unit.kvstore.cli.up_ports import free_port_for

ROOT = Path(__file__).resolve().parents[5]
WAIT_SECONDS = 30.0


class Terminal:
    """Runs `assent` in a directory of its own, and ends what it started."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self._processes: list[subprocess.Popen[str]] = []

    def start(self, *arguments: str) -> subprocess.Popen[str]:
        environment = {name: value for name, value in os.environ.items() if not name.startswith("ASSENT_")}
        process = subprocess.Popen(
            [sys.executable, "-P", "-m", "kvstore.cli", *arguments],
            cwd=self.directory,
            env=environment | {"PYTHONPATH": str(ROOT)},
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        )
        self._processes.append(process)
        return process

    def end(self) -> None:
        for process in self._processes:
            if process.poll() is None:
                process.send_signal(signal.SIGTERM)
            process.communicate(timeout=WAIT_SECONDS)


@pytest.fixture
def terminal(tmp_path: Path) -> Iterator[Terminal]:
    terminal = Terminal(tmp_path)
    yield terminal
    terminal.end()


def line_that_begins(process: subprocess.Popen[str], beginning: str) -> str:
    assert process.stdout is not None
    for line in process.stdout:
        if line.startswith(beginning):
            return line.removeprefix(beginning).strip()
    raise AssertionError(f"it ended and never said {beginning!r}")


def stopped_cluster(terminal: Terminal) -> LocalCluster:
    """Runs three nodes once. A first start needs them all, and later ones need two."""
    cluster = LocalCluster(terminal.directory / "assent-data", 3, free_port_for(3))
    process = terminal.start("up", "--port", str(cluster.first_port))
    line_that_begins(process, "Serving at ")
    process.terminate()
    assert process.wait(WAIT_SECONDS) == 0
    return cluster


def page_at(url: str) -> bytes:
    """Returns it as soon as it is served, which may be a moment after the nodes are."""
    until = time.monotonic() + WAIT_SECONDS
    while True:
        try:
            with urlopen(url, timeout=WAIT_SECONDS) as reply:
                page: bytes = reply.read()
                return page
        except URLError:
            assert time.monotonic() < until
            time.sleep(0.05)


@pytest.mark.nightly
def test_a_cluster_serves_survives_a_kill_and_keeps_its_data(terminal: Terminal) -> None:
    port = free_port_for(3)
    for name in ("click", "secrets"):  # no node, proxy or web server may run these
        (terminal.directory / f"{name}.py").write_text("raise SystemExit('a file of the project was run')")
    before = signal.signal(signal.SIGHUP, signal.SIG_IGN)  # as nohup does
    process = terminal.start("up", "--port", str(port))
    signal.signal(signal.SIGHUP, before)
    endpoints = line_that_begins(process, "Serving at ")
    directory = Path(line_that_begins(process, "Data and logs are in "))
    assert directory == terminal.directory / "assent-data"
    pages = [f"http://127.0.0.1:{port + 300 + number}" for number in range(3)]
    assert line_that_begins(process, "The cluster is ready. Its web UI is at ") == f"{pages[0]}/"
    socket.create_connection(("127.0.0.1", port + 300)).close()
    assert b"<title>Assent</title>" in page_at(pages[2])
    assert b'"may_edit": true' in page_at(f"{pages[2]}/api/session")
    command = line_that_begins(process, "  etcdctl --endpoints=")
    for number, address in enumerate(command.removesuffix(" get /greeting").split(",")):
        assert address == f"127.0.0.1:{port + 400 + number}"
        socket.create_connection(("127.0.0.1", port + 400 + number)).close()
    with Client(endpoints, timeout_seconds=WAIT_SECONDS) as client:
        client.put("/greeting", "hello")
        nodes = psutil.Process(process.pid).children()
        assert len(nodes) == 3
        process.send_signal(signal.SIGHUP)
        nodes[0].kill()
        assert line_that_begins(process, "n1 ") == "was ended by SIGKILL and starts again"
        client.put("/greeting", "hello again")
        until = time.monotonic() + WAIT_SECONDS
        while (nodes := psutil.Process(process.pid).children()) and len(nodes) < 3:
            assert time.monotonic() < until
            time.sleep(0.05)
    process.send_signal(signal.SIGINT)
    assert process.wait(WAIT_SECONDS) == 0
    assert not any(node.is_running() for node in nodes)

    again = terminal.start("up")  # which remembers number and ports
    assert line_that_begins(again, "Serving at ") == endpoints
    with Client(endpoints, timeout_seconds=WAIT_SECONDS) as client:
        found = client.get("/greeting")
    assert found is not None and found.value == b"hello again"


@pytest.mark.nightly
def test_a_cluster_is_announced_only_when_its_slowest_node_counts(terminal: Terminal) -> None:
    port = stopped_cluster(terminal).first_port
    process = terminal.start("up")
    children = psutil.Process(process.pid).children
    [slow] = wait_for(lambda: [child for child in children() if "--name=n3" in child.cmdline()])
    with Client(
        [f"tcp://127.0.0.1:{port + number}" for number in range(3)], timeout_seconds=WAIT_SECONDS
    ) as client:
        slow.suspend()
        try:
            client.put("/by/two", "")
        finally:
            slow.resume()
        line_that_begins(process, "Serving at ")
        assert [each and each.is_counted for each in client.status_all().values()] == [True] * 3


@pytest.mark.nightly
def test_a_node_whose_directory_is_deleted_while_it_runs_is_rebuilt(terminal: Terminal) -> None:
    process = terminal.start("up", "--port", str(free_port_for(3)))
    endpoints = line_that_begins(process, "Serving at ").split(",")
    with Client(endpoints, timeout_seconds=WAIT_SECONDS) as client:
        revision = client.put("/greeting", "hello").revision
        lost = client.status(endpoints[0]).storage_id
        shutil.rmtree(terminal.directory / "assent-data" / "n1")

        def is_rebuilt() -> bool:
            now = client.status_all()[endpoints[0]]
            return bool(now and now.storage_id != lost and now.is_counted and now.revision == revision)

        wait_for(is_rebuilt)


@pytest.mark.nightly
def test_a_cluster_whose_files_are_all_deleted_ends_and_never_runs_unencrypted(tmp_path: Path) -> None:
    (tmp_path / "a space").mkdir()
    terminal = Terminal(tmp_path / "a space")
    try:
        process = terminal.start("up", "--encrypt", "--port", str(free_port_for(3)))
        [key_file] = shlex.split(line_that_begins(process, "  export ASSENT_KEYS="))
        nodes = psutil.Process(process.pid).children()
        for node in nodes:
            node.suspend()
        data = Path(key_file).parent.rename(tmp_path / "deleted")
        assert (data / "root.key").exists()
        for node in nodes:
            node.kill()
        _, said = process.communicate(timeout=2 * WAIT_SECONDS)
    finally:
        terminal.end()
    assert process.returncode == 1 and "Traceback" not in said
    assert said.count("has ended with code") == 3 and "cluster.key" in said


def test_a_node_starts_again_without_its_directory_only_if_another_has_one(tmp_path: Path) -> None:
    cluster = LocalCluster(tmp_path, 3, 7001)
    assert not cluster.has_lost_directory("n1")
    (tmp_path / "n2").mkdir()
    assert cluster.has_lost_directory("n1") and not cluster.has_lost_directory("n2")


def refusal(terminal: Terminal, *arguments: str) -> str:
    process = terminal.start(*arguments)
    _out, said = process.communicate(timeout=WAIT_SECONDS)
    assert process.returncode == 2, said
    return said


@pytest.mark.nightly
def test_what_is_there_is_neither_mixed_up_nor_lost(terminal: Terminal) -> None:
    port = free_port_for(1)
    first = terminal.start("up", "--nodes", "1", "--port", str(port))
    line_that_begins(first, "Serving at ")
    assert "another `assent up` runs the nodes" in refusal(terminal, "up")
    assert "another `assent up` runs the nodes" in refusal(terminal, "up", "--clean")
    assert f"port {port} is taken" in refusal(terminal, "up", "--data-dir", "other", "--port", str(port))
    first.send_signal(signal.SIGTERM)
    assert first.wait(WAIT_SECONDS) == 0

    notes = terminal.directory / "assent-data" / "notes.txt"
    notes.write_text("mine")
    assert f"has another cluster's data: --nodes 1 --port {port}." in refusal(terminal, "up", "--nodes", "3")
    fresh = terminal.start("up", "--clean", "--nodes", "1", "--port", str(port))
    endpoints = line_that_begins(fresh, "Serving at ")
    with Client(endpoints, timeout_seconds=WAIT_SECONDS) as client:
        assert client.prefix("/").items == []
    assert notes.read_text() == "mine"


@pytest.mark.nightly
def test_an_encrypted_cluster_stays_one_until_its_data_is_deleted(
    terminal: Terminal, monkeypatch: pytest.MonkeyPatch
) -> None:
    port = free_port_for(1)
    for flags in (["--encrypt"], []):
        process = terminal.start("up", "--nodes", "1", "--port", str(port), *flags)
        endpoints = line_that_begins(process, "Serving at ")
        key_file = line_that_begins(process, "  export ASSENT_KEYS=")
        monkeypatch.delenv("ASSENT_ENDPOINTS", raising=False)  # the key file has them
        with Client(keys=key_file, timeout_seconds=WAIT_SECONDS) as client:
            client.put("/greeting", "hello")
        with Client(endpoints, keys="") as client, pytest.raises(KeyRefused, match="it has no key"):
            client.get("/greeting")
        process.send_signal(signal.SIGTERM)
        assert process.wait(WAIT_SECONDS) == 0
    fresh = terminal.start("up", "--clean", "--nodes", "1", "--port", str(port))
    with Client(line_that_begins(fresh, "Serving at "), keys="", timeout_seconds=WAIT_SECONDS) as client:
        assert client.get("/greeting") is None


@pytest.mark.nightly
def test_a_damaged_node_leaves_the_others_and_a_killed_command_leaves_no_node(terminal: Terminal) -> None:
    cluster = stopped_cluster(terminal)
    shutil.rmtree(cluster.directory / "n2")
    (cluster.directory / "n2").mkdir()
    (cluster.directory / "n2" / "identity").write_bytes(b"damaged")
    process = terminal.start("up")
    line_that_begins(process, "Serving at ")
    assert process.stderr is not None
    assert process.stderr.readline().startswith("n2 has ended with code 11.")
    nodes = psutil.Process(process.pid).children()
    assert len(nodes) == 2
    process.kill()
    left = psutil.wait_procs(nodes, WAIT_SECONDS)[1]
    for node in left:
        node.kill()
    assert left == []


@pytest.mark.nightly
def test_a_taken_port_for_clients_of_etcd_or_browsers_is_named_and_stops_no_node(
    terminal: Terminal,
) -> None:
    port = free_port_for(1)
    cluster = LocalCluster(terminal.directory, 1, port)
    taken = [("127.0.0.1", ports["n1"]) for ports in (cluster.etcd_ports, cluster.http_ports)]
    with socket.create_server(taken[0]), socket.create_server(taken[1]):
        process = terminal.start("up", "--nodes", "1", "--port", str(port))
        assert line_that_begins(process, "Serving at ") == cluster.endpoints[0]
        said = line_that_begins(process, f"Port {cluster.http_ports['n1']} is taken")
        assert said.endswith("so n1 serves no browsers.")
        said = line_that_begins(process, f"Port {cluster.etcd_ports['n1']} is taken")
        assert said.endswith("So n1 serves no clients of etcd.")


def test_users_hear_of_etcd_when_its_clients_can_connect(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster = LocalCluster(tmp_path, 3, 7001)
    with nobody() as silent, nobody() as ended, socket.create_server(("127.0.0.1", 0)) as listener:
        serving = "{}:{}".format(*listener.getsockname())
        proxies = Proxies(cluster, {"n1": silent, "n2": serving, "n3": ended})
        proxies.look(["n1", "n2"])
        assert capsys.readouterr() == ("", "")
        monkeypatch.setattr(proxies, "_until", 0.0)
        proxies.look(["n1", "n2"])
        proxies.look(["n1", "n2"])
    said = capsys.readouterr()
    assert said.out == f"\netcd clients can use it, too:\n  etcdctl --endpoints={serving} get /greeting\n"
    assert said.err == f"\nn1 does not serve clients of etcd yet. {tmp_path / 'n1.log'} may say why.\n"


def test_a_cluster_is_known_by_any_of_its_nodes(tmp_path: Path) -> None:
    cluster = LocalCluster(tmp_path, 3, 7001)
    DataDirectory(tmp_path / "n3", "1", "n3", members=cluster.members).close()
    assert existing_cluster(tmp_path) == cluster
    (tmp_path / "n1").mkdir()
    (tmp_path / "n1" / "identity").write_bytes(b"damaged")
    assert existing_cluster(tmp_path) == cluster
    cluster.remove()
    assert list(tmp_path.iterdir()) == []


def test_a_cluster_is_known_when_all_its_nodes_were_rebuilt(tmp_path: Path) -> None:
    cluster = LocalCluster(tmp_path, 5, 8001)
    cluster.write_layout()
    assert (tmp_path / "cluster.json").read_text() == '{"format": 1, "nodes": 5, "port": 8001}\n'
    assert existing_cluster(tmp_path) is None  # without data, any cluster may begin here
    DataDirectory(tmp_path / "n2", "1", "n2", members={}).close()
    assert existing_cluster(tmp_path) == cluster
    cluster.remove()
    assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize(
    "members",
    [{"n1": "tcp://127.0.0.1:7101", "other": "tcp://127.0.0.1:7102"}, {"n1": "tcp://10.0.0.1:7101"}, {}],
)
def test_a_cluster_that_was_made_in_another_way_is_left_alone(
    tmp_path: Path, members: dict[str, str]
) -> None:
    assert existing_cluster(tmp_path) is None
    DataDirectory(tmp_path / "n1", "1", "n1", members=members).close()
    with pytest.raises(click.UsageError, match="that `assent up` did not make"):
        existing_cluster(tmp_path)


@pytest.mark.nightly
@pytest.mark.parametrize("has_settings", [False, True])
def test_a_single_node_needs_no_name(terminal: Terminal, has_settings: bool) -> None:
    """At the ports of the data that is there, since the usual ones may be taken on a machine with tests."""
    cluster = LocalCluster(terminal.directory / "assent-data", 1, free_port_for(1))
    DataDirectory(
        cluster.directory / "n1", f"{derive_cluster_id(cluster.members):016x}", "n1", members=cluster.members
    ).close()
    etcd, http = cluster.etcd_ports["n1"], cluster.http_ports["n1"]
    flags = []
    if has_settings:
        etcd, http = free_ports(2)
        flags = ["--etcd", f"127.0.0.1:{etcd}", "--http", f"127.0.0.1:{http}"]
        assert "name: missing" in refusal(terminal, "node", *flags, "--priority", "2")
    node = terminal.start("node", *flags)
    assert line_that_begins(node, "In another terminal: ") == "assent put /greeting hello"
    assert line_that_begins(node, "Or: ") == f"etcdctl --endpoints=127.0.0.1:{etcd} put /greeting hello"
    assert line_that_begins(node, "In a browser: ") == f"http://127.0.0.1:{http}"
    with Client(cluster.endpoints, timeout_seconds=WAIT_SECONDS) as client:
        client.put("/greeting", "hello")
    node.send_signal(signal.SIGTERM)
    assert node.wait(WAIT_SECONDS) == 0


@pytest.mark.nightly
def test_the_script_of_a_clone_runs_no_file_of_the_working_directory(tmp_path: Path) -> None:
    (tmp_path / "click.py").write_text("raise SystemExit('a file of the project was run')")
    variables = os.environ | {"PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"}
    variables.pop("PYTHONPATH", None)
    command = [ROOT / "bin" / "assent", "--version"]
    ended = subprocess.run(command, cwd=tmp_path, env=variables, capture_output=True, timeout=WAIT_SECONDS)
    assert (ended.returncode, ended.stderr) == (0, b"")


@pytest.mark.nightly
@pytest.mark.parametrize("flags", [[], ["--encrypt"]])
def test_a_key_file_never_leads_to_an_open_cluster(terminal: Terminal, flags: list[str]) -> None:
    write_client_keys(terminal.directory / "a.key", ClientKeys("web", new_pair(), (bytes(32),)))
    process = terminal.start("--keys", "a.key", "up", "--nodes", "1", "--port", str(free_port_for(1)), *flags)
    if flags:
        line_that_begins(process, "Serving at ")
    else:
        assert "up --encrypt" in process.communicate(timeout=WAIT_SECONDS)[1] and process.returncode == 2
