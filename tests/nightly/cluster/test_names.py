"""Nodes that have names, while the name server is silent or does not know one yet."""

from pathlib import Path
from typing import Any

import pytest

from kvstore.client import Client
from tests.harness.process_cluster import ProcessCluster

SECONDS = 20.0
PUTS = 200


class NamedCluster(ProcessCluster):
    """Each node is found by its name."""

    def __init__(self, directory: Path, **options: Any) -> None:
        super().__init__(directory, **options)
        for name, endpoint in self.peer_endpoints.items():
            self.peer_endpoints[name] = endpoint.replace("127.0.0.1", f"{name}.test")

    def module_of(self, name: str) -> str:
        return "tests.system.cluster.named_node"

    @property
    def file(self) -> Path:
        return self.data_directory("n1").with_name("names")


def test_a_silent_name_server_and_a_dead_node_stop_no_put(tmp_path: Path) -> None:
    cluster = NamedCluster(tmp_path)
    known = "".join(f"{name}.test 127.0.0.1\n" for name in cluster.names)
    cluster.file.write_text(known)
    with cluster, Client(cluster.endpoints, timeout_seconds=SECONDS) as client:
        client.put("/a", "before")
        cluster.file.unlink()
        dead = next(name for name in cluster.names if name != cluster.wait_for_leader(SECONDS))
        cluster.kill(dead)
        for number in range(PUTS):
            client.put("/a", str(number))
        assert client.get("/a").version == 1 + PUTS
        # The others still know where it was, and it finds them with the first answers.
        cluster.file.write_text(known)
        cluster.start(dead)
        cluster.wait_until_caught_up(dead, SECONDS)


@pytest.mark.parametrize("arguments", [["--insecure"], []])
def test_a_node_that_starts_before_its_name_is_known_serves_as_soon_as_it_is(
    tmp_path: Path, arguments: list[str]
) -> None:
    cluster = NamedCluster(tmp_path, size=1, arguments=arguments)
    cluster.file.write_text("n1.test 127.0.0.1\n")
    with cluster:
        cluster.terminate("n1")
        cluster.file.write_text("")
        cluster.start("n1")
        cluster.wait_for(
            "a log line", lambda: "event=waiting_for_own_name" in cluster.log_tail("n1"), SECONDS
        )
        cluster.file.write_text("n1.test 127.0.0.1\n")
        cluster.wait_for_leader(SECONDS)
