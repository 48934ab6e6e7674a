"""When a cluster on this machine counts as ready, and which web UI the line names."""

import threading
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer
from types import SimpleNamespace

import pytest

from kvstore.cli.serve.readiness import await_voters, ready_line

NAMES = ["n1", "n2", "n3"]


def client_of(role_of_n3, **told):
    members = {"n1": "voter", "n2": "voter", "n3": role_of_n3}
    quiet = {"fenced": None, "refused_by": {}, "waits_for": "", "alarms": (), "unrecorded": ()}
    shared = {"members": members, "voters_wanted": 3, "rebuilding": (), "rebuilt_at": {}, **quiet, **told}
    statuses = {
        name: SimpleNamespace(node=name, member=role, is_counted=role == "voter", **shared)
        for name, role in members.items()
    }
    return SimpleNamespace(status_all=lambda **_: statuses)


@pytest.mark.parametrize(
    ("client", "late"),
    [
        (client_of("voter", rebuilt_at={"n3": 1}), []),
        (client_of("learner", rebuilding=("n3",)), ["n3"]),
        (client_of("learner", rebuilt_at={"n3": 1}), ["n3"]),
        (client_of("learner"), []),
    ],
    ids=["rebuilt", "being rebuilt", "about to vote", "demoted by an operator"],
)
def test_a_rebuilt_node_is_awaited_until_it_votes(client, late):
    assert await_voters(client, lambda: NAMES, 3, until=0.0) == late


@contextmanager
def serving(cluster_id):
    class Page(BaseHTTPRequestHandler):
        def do_GET(self):
            self.wfile.write(
                f'HTTP/1.0 200 OK\r\n\r\nassent_build_info{{cluster_id="{cluster_id}"}} 1'.encode()
            )

    with HTTPServer(("127.0.0.1", 0), Page) as server:
        thread = threading.Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        try:
            yield f"127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()
            thread.join()


def test_the_web_ui_of_another_cluster_is_not_announced():
    with serving("c2") as other, serving("c1") as own:
        assert ready_line([other, own], "c1") == f"The cluster is ready. Its web UI is at http://{own}/"
        assert ready_line([other], "c1") == "The cluster is ready."


def test_a_web_ui_that_is_slow_to_start_is_named_unless_another_one_serves(monkeypatch):
    monkeypatch.setattr("kvstore.cli.serve.readiness._PAGE_SECONDS", 0.0)
    answers = {"a:1": None, "b:1": 'cluster_id="c2"', "c:1": None, "d:1": 'cluster_id="c1"'}
    monkeypatch.setattr("kvstore.cli.serve.readiness._metrics_at", answers.get)
    assert ready_line(["b:1", "a:1", "c:1"], "c1").endswith("still starting, or has failed: http://a:1/")
    assert ready_line(["a:1", "d:1"], "c1").endswith("Its web UI is at http://d:1/")
