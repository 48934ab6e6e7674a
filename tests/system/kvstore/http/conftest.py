"""One encrypted node for the tests of logins and editing. Its own web UI has TLS, and may edit."""

from collections.abc import Iterator
from typing import Any

import pytest

from kvstore.client import Client
from kvstore.http.ui import read_routes
from kvstore.process import passwords
from kvstore.testing.ports import free_ports
from tests.harness.encrypted_cluster import KeyedCluster
from tests.system.kvstore.http.served_site import CERTIFICATES, PASSWORD, WAIT_SECONDS, Site


class World:
    def __init__(self, cluster: KeyedCluster, root: Client, port: int) -> None:
        self.cluster, self.root, self.port = cluster, root, port

    def add_user(self, name: str, **rights: Any) -> None:
        self.root.users.add(name, **rights)
        self.set_password(name)

    def set_password(self, name: str, password: str = PASSWORD) -> None:
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(passwords, "COST", (1 << 4, 8, 1))
            self.root.users.set_password(name, passwords.hashed(password))

    def site(self, **options: Any) -> Site:
        defaults = {"keys": self.cluster.client_keys(), "has_login": True, "may_edit": True}
        return Site(self.cluster.endpoints, **defaults | options)


@pytest.fixture(scope="module")
def world(tmp_path_factory: pytest.TempPathFactory) -> Iterator[World]:
    [port] = free_ports(1)
    flags = [f"--http=127.0.0.1:{port}", "--http-edit"]
    flags += [
        f"--http-tls-cert={CERTIFICATES / 'server.pem'}",
        f"--http-tls-key={CERTIFICATES / 'server.key'}",
    ]
    with (
        pytest.MonkeyPatch.context() as patch,
        KeyedCluster(tmp_path_factory.mktemp("site"), 1, flags) as cluster,
        Client(cluster.endpoints, keys=cluster.client_keys(), timeout_seconds=WAIT_SECONDS) as root,
    ):
        patch.setitem(read_routes.FROM_LEADER, "timeout_seconds", WAIT_SECONDS)
        patch.setattr("kvstore.http.ui.usage_as_json.NODE_SECONDS", WAIT_SECONDS)
        patch.setattr("kvstore.http.ui.shared_readings.WAIT_SECONDS", WAIT_SECONDS)
        found = World(cluster, root, port)
        found.add_user("ann", write="/app")
        found.add_user("boss", admin=True)
        yield found


@pytest.fixture(scope="module")
def site(world: World) -> Iterator[Site]:
    with world.site() as running:
        yield running
