"""One user overdoes it at a real node. Another one goes on working, and the operator sees who it is."""

import json
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, closing
from dataclasses import replace
from http.client import HTTPConnection
from pathlib import Path

import pytest

from kvstore.base.codes import READS, TREE, WRITES
from kvstore.client import Client, KeyRefused, PermissionDenied, Throttled
from kvstore.protocol.users import Right
from kvstore.system.key_files import ClientKeys, new_pair, write_client_keys
from kvstore.testing.ports import free_ports
from kvstore.watch.streams_by_key import MAX_SCANNED_STREAMS
from tests.harness.encrypted_cluster import KeyedCluster
from tests.harness.process_cluster import ProcessCluster
from tests.system.etcd.dialogue import wait_until_served


class Shared:
    """A node with the users `greedy` and `other`, who may read and write /app."""

    def __init__(self, cluster: KeyedCluster, root: Client, directory: Path) -> None:
        self.cluster, self.root, self.keys = cluster, root, {}
        [self.endpoint] = cluster.endpoints
        self.root_file = directory / "root.key"
        write_client_keys(self.root_file, cluster.client_keys())
        for name in ("greedy", "other", "leaving"):
            self.keys[name] = keys = replace(cluster.client_keys(), pair=new_pair())
            root.users.add(name, rights=[Right(READS | WRITES, TREE, b"/app", b"")])
            root.users.add_key(name, "main", keys.pair.public)

    def client(self, user: str, name: str | None = None) -> Client:
        keys: ClientKeys = self.keys[user]
        return Client(self.endpoint, keys=keys, name=name, timeout_seconds=20.0)

    def assent(self, *words: str) -> str:
        command = [
            sys.executable,
            "-m",
            "kvstore.cli",
            "--endpoints",
            self.endpoint,
            "--keys",
            self.root_file,
        ]
        return subprocess.run(
            [*command, *words], capture_output=True, text=True, timeout=60, check=True
        ).stdout


@pytest.fixture(scope="module")
def shared(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Shared]:
    directory = tmp_path_factory.mktemp("neighbours")
    with (
        KeyedCluster(directory, 1) as cluster,
        Client(cluster.endpoints, keys=cluster.client_keys(), timeout_seconds=20.0) as root,
    ):
        yield Shared(cluster, root, directory)


def take_all_ranges(client: Client, stack: ExitStack) -> tuple[int, str]:
    """Returns how many watches of odd ranges the client gets, and why it gets no more."""
    for count in range(2 * MAX_SCANNED_STREAMS):
        try:
            stack.enter_context(client.watch(f"/app/{count}-a", end=f"/app/{count}-c"))
        except Throttled as refusal:
            return count, str(refusal)
    pytest.fail("there is no limit")


def test_who_takes_all_watches_is_named_and_another_user_still_watches(shared: Shared) -> None:
    with shared.client("greedy") as greedy, shared.client("other") as other, ExitStack() as stack:
        count, why = take_all_ranges(greedy, stack)
        assert count == MAX_SCANNED_STREAMS and "watch_ranges" in why and "greedy holds 64" in why
        watch = stack.enter_context(other.watch("/app/x-a", end="/app/x-c"))
        revision = other.put("/app/x-b", "1").revision
        assert watch.next(20.0).revision == revision
        shared.cluster.wait_for("the alarm", lambda: "watch_ranges" in str(shared.root.status().alarms))
        assert "greedy holds 64" in shared.assent("doctor")
        [hidden] = [alarm for alarm in other.status().alarms if alarm.subject == "watch_ranges"]
        assert "greedy" not in hidden.text
        assert other.metrics()["user_watches"] == {"other": 1}
        assert shared.root.metrics()["user_watches"]["greedy"] == count


def test_the_operator_sees_programs_users_and_paths_and_a_user_does_not(shared: Shared) -> None:
    with shared.client("other", "billing\x1b[2J") as other, other.watch("/app/w"):
        other.grant_lease(60)
        for number in range(30):
            other.put(f"/app/jobs/{number}", "x")
        listed = json.loads(shared.assent("-w", "json", "clients", "--user", "other"))
        [row] = [row for row in listed["clients"] if row["name"] == "billing\x1b[2J"]
        assert (row["key"], row["connections"], row["watches"]) == ("main", 2, 1)
        assert row["address"].startswith("127.0.0.1:") and listed["users"][0]["leases"] == 1
        for number in range(30):
            other.put(f"/app/jobs/{number}", "x")
        assert b"/app/jobs/" in [load.path for load in shared.root.cluster.busiest_paths(shared.endpoint)]
        users = {load.user: load for load in shared.root.cluster.clients(shared.endpoint).users}
        assert users["other"].writes > 0
        table = shared.assent("clients")
        assert "other/main" in table and "billing" in table and "\x1b" not in table
        assert "LEASES" in shared.assent("top", "--count", "1")
        for ask in (other.cluster.clients, other.cluster.busiest_paths):
            with pytest.raises(PermissionDenied):
                ask(shared.endpoint)


def test_the_limits_of_a_user_hold_at_once_and_for_nobody_else(shared: Shared, monkeypatch) -> None:
    with shared.client("greedy") as greedy, shared.client("other") as other, greedy.watch("/app/first"):
        shared.root.users.limit("greedy", bytes_per_second=10, watches=1)
        try:
            with pytest.raises(Throttled, match="its limit is 1"):
                greedy.watch("/app/second")
            greedy.put("/app/large", bytes(10_000))
            # On a slow machine, the deadline would end a second attempt whose refusal is still on its way.
            monkeypatch.setattr("kvstore.client.ops.call.LAST_ATTEMPT_SECONDS", 10.0)
            with pytest.raises(Throttled, match="greedy may send and receive 10 bytes a second"):
                greedy.put("/app/small", "1", timeout_seconds=5.0)
            monkeypatch.undo()
            other.put("/app/small", "2")
        finally:
            shared.root.users.limit("greedy", bytes_per_second=0, watches=0)
        assert greedy.get("/app/small").value == b"2"


def test_audit_lines_say_who_came_from_where(shared: Shared) -> None:
    with shared.client("leaving") as leaving, pytest.raises(PermissionDenied):
        leaving.get("/secret")
    shared.root.users.remove("leaving")
    with shared.client("leaving") as leaving, pytest.raises(KeyRefused):
        leaving.get("/app/a")
    lines = shared.cluster.log("n1").read_text().splitlines()
    for event, words in (
        ("event=refused", "who='leaving/main' address=127.0.0.1:"),
        ("event=user_changed", " address=127.0.0.1:"),
        ("event=key_refused", "removed='leaving/main' address=127.0.0.1"),
    ):
        assert any(event in line and words in line for line in lines), event


def test_without_keys_a_connection_holds_its_watches_and_leaves_a_reserve(tmp_path: Path) -> None:
    with (
        ProcessCluster(tmp_path, 1) as cluster,
        Client(cluster.endpoints, name="other", timeout_seconds=20.0) as other,
    ):
        with Client(cluster.endpoints, name="leaky", timeout_seconds=20.0) as leaky, ExitStack() as stack:
            count, why = take_all_ranges(leaky, stack)
            assert count > MAX_SCANNED_STREAMS and "the client 'leaky' at 127.0.0.1:" in why
            stack.enter_context(other.watch("/app/x-a", end="/app/x-c"))
            loads = other.cluster.clients(cluster.endpoints[0]).clients
            assert {load.name: load.watches for load in loads if load.name} == {"leaky": count, "other": 1}

        def is_gone() -> bool:
            loads = other.cluster.clients(cluster.endpoints[0]).clients
            return not any(load.name == "leaky" and load.connections for load in loads)

        cluster.wait_for("the end of its connections", is_gone)


def test_a_client_of_etcd_is_listed_with_its_own_address(tmp_path: Path) -> None:
    [port] = free_ports(1)
    with (
        ProcessCluster(tmp_path, 1, arguments=("--etcd", f"127.0.0.1:{port}")) as cluster,
        Client(cluster.endpoints, timeout_seconds=20.0) as client,
        closing(HTTPConnection("127.0.0.1", port, timeout=20.0)) as connection,
    ):
        wait_until_served(f"http://127.0.0.1:{port}")

        def is_listed() -> bool:
            connection.request("POST", "/v3/kv/put", json.dumps({"key": "YQ==", "value": "YQ=="}))
            connection.getresponse().read()
            loads = client.cluster.clients(cluster.endpoints[0]).clients
            proxies = {load.address for load in loads if load.name == "assent etcd"}
            address = "{}:{}".format(*connection.sock.getsockname())
            return any(load.address == address and load.via in proxies and load.writes for load in loads)

        cluster.wait_for("the report of the proxy", is_listed)
