"""What the paths of `assent http` answer, and to whom."""

import asyncio
import json
from typing import Any, NamedTuple

import pytest

from kvstore.client import Alarm
from kvstore.http.app import App
from kvstore.http.ui.request_protection import Protection
from tests.system.kvstore.http.fake_nodes import ENDPOINTS, START, FakeNodes, status_of


class Reply(NamedTuple):
    code: int
    headers: dict[str, str]
    text: str


def asked(nodes: FakeNodes, target: str, host: str = "127.0.0.1:7301", method: str = "GET") -> Reply:
    """Sends one request to an application of its own, as a server would."""
    path, _, query = target.partition("?")
    scope = {
        "type": "http",
        "method": method,
        "path": path,
        "root_path": "",
        "query_string": query.encode(),
        "headers": [(b"host", host.encode())] if host else [],
    }
    sent: list[dict[str, Any]] = []

    incoming = [{"type": "http.request", "body": b"", "more_body": False}]

    async def receive() -> dict[str, Any]:
        if not incoming:
            await asyncio.Event().wait()  # the client stays
        return incoming.pop()

    async def send(message: Any) -> None:
        sent.append(message)

    async def ask() -> None:
        client: Any = nodes
        application = App(client, ENDPOINTS[:1], user="assent http", closed_because="It is closed.")
        app: Any = Protection(application.routes(), ["page.example.org"])
        await app(scope, receive, send)

    asyncio.run(ask())
    start, *parts = sent
    headers = {name.decode(): value.decode() for name, value in start["headers"]}
    return Reply(start["status"], headers, b"".join(part.get("body", b"") for part in parts).decode())


@pytest.fixture
def nodes() -> FakeNodes:
    return FakeNodes()


def test_the_page_and_its_files_are_served(nodes: FakeNodes) -> None:
    page = asked(nodes, "/")
    assert page.code == 200 and page.headers["content-type"].startswith("text/html")
    assert asked(nodes, "/page.js").headers["content-type"].startswith("text/javascript")
    for missing in ("/none", "/../app.py", "/%2e%2e/app.py", "//etc/passwd"):
        assert asked(nodes, missing).code == 404


def test_no_other_site_is_let_in(nodes: FakeNodes) -> None:
    """Its name may lead here. An address is no name, and programs may omit both."""
    known = ["localhost", "localhost:7301", "10.0.0.1:7301", "[::1]:7301", "PAGE.example.org.", ""]
    assert [asked(nodes, "/livez", host).code for host in known] == [200] * len(known)
    for host in ("evil.example", "localhost.evil.example:7301", "127.0.0.1.evil.example", "[evil", "<b>"):
        refused = asked(nodes, "/api/cluster", host)
        assert refused.code == 421 and refused.headers["content-type"].startswith("text/plain")


def test_a_browser_is_told_to_run_nothing_else(nodes: FakeNodes) -> None:
    for path in ("/", "/api/cluster", "/metrics", "/none"):
        headers = asked(nodes, path).headers
        assert "default-src 'none'" in headers["content-security-policy"]
        assert "require-trusted-types-for 'script'" in headers["content-security-policy"]
        assert headers["x-content-type-options"] == "nosniff"
    assert asked(nodes, "/api/cluster").headers["cache-control"] == "no-store"


def test_nothing_can_be_changed(nodes: FakeNodes) -> None:
    for path in ("/", "/metrics", "/api/cluster", "/readyz"):
        assert asked(nodes, path, method="POST").code == 405
        assert asked(nodes, path, method="HEAD").code in (200, 503)


def test_the_cluster_is_told_as_json(nodes: FakeNodes) -> None:
    told = json.loads(asked(nodes, "/api/cluster?seconds=60").text)
    assert [node["name"] for node in told["nodes"]] == ["n1", "n2", "n3"]
    assert len(told["rates"]["writes"]) == 60
    assert told["shows_store"] is False
    assert asked(nodes, "/api/keys").code == asked(nodes, "/api/keys/value?key=/a").code == 403
    for seconds in ("", "-1", "x", "9" * 400, "²"):
        assert len(json.loads(asked(nodes, f"/api/cluster?seconds={seconds}").text)["rates"]["writes"]) > 0


def test_a_page_that_shows_no_keys_shows_no_paths_in_alarms(nodes: FakeNodes) -> None:
    alarm = Alarm("quota_near", "", "/hush has 9 of 10 keys", START)
    nodes.statuses[ENDPOINTS[0]] = status_of(1)._replace(alarms=(alarm,))
    text = asked(nodes, "/api/cluster").text
    assert "quota_near" in text and "hush" not in text


def test_a_node_without_an_answer_is_neither_alive_nor_ready_nor_up(nodes: FakeNodes) -> None:
    del nodes.statuses[ENDPOINTS[0]]
    assert [asked(nodes, path).code for path in ("/livez", "/readyz", "/healthz")] == [503, 503, 503]
    metrics = asked(nodes, "/metrics")
    assert metrics.code == 200 and "assent_up 0.0\n" in metrics.text


def test_a_node_without_a_leader_is_alive(nodes: FakeNodes) -> None:
    nodes.statuses[ENDPOINTS[0]] = status_of(1, leader=None)
    assert asked(nodes, "/livez").code == 200
    assert "[-]leader failed: it knows no leader" in asked(nodes, "/readyz").text
