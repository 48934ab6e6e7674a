"""The container file: what it copies, sets and runs. `docker build` itself needs a daemon and base images."""

from __future__ import annotations

import http.server
import json
import os
import re
import ssl
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from kvstore.node.settings import VARIABLES
from tests.deploy.dockerfile import ENVIRONMENT, TEXT
from tests.kvstore.http.served_site import CERTIFICATES
from tests.project.tree import PACKAGES, ROOT


def lines(instruction: str) -> list[str]:
    return re.findall(rf"^{instruction} (.*)$", TEXT, re.MULTILINE)


@contextmanager
def answering(status: int, *, has_tls: bool) -> Iterator[str]:
    """Serves that status at /livez, and yields the address."""

    class Answer(http.server.BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self.send_response(status if self.path == "/livez" else 404)
            self.end_headers()

        def log_message(self, *_: object) -> None:
            pass

    with http.server.HTTPServer(("127.0.0.1", 0), Answer) as server:
        if has_tls:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(CERTIFICATES / "server.pem", CERTIFICATES / "server.key")
            server.socket = context.wrap_socket(server.socket, server_side=True)
        thread = threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.01})
        thread.start()
        try:
            yield f"127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()
            thread.join()


def test_it_copies_all_that_the_program_consists_of() -> None:
    copied = {word for line in lines("COPY") if "--from" not in line for word in line.split()[:-1]}
    assert copied >= {
        *PACKAGES,
        "setup.cfg",
        "setup.py",
        "pyproject.toml",
        "README.md",
        "LICENSE",
    }
    assert [name for name in copied if not (ROOT / name).exists()] == []


def test_its_settings_are_those_of_a_node() -> None:
    assert ENVIRONMENT.keys() >= {"ASSENT_DATA_DIR", "ASSENT_CLIENT", "ASSENT_WATCH"}
    assert ENVIRONMENT.keys() <= VARIABLES


def test_the_node_is_the_process_that_gets_the_signals_and_has_no_privileges() -> None:
    """With a shell around it, SIGTERM would not reach the node."""
    assert json.loads(lines("ENTRYPOINT")[-1]) == ["assent"] and json.loads(lines("CMD")[-1]) == ["node"]
    assert int(lines("USER")[-1]) > 0


@pytest.mark.full
@pytest.mark.parametrize("has_tls", [False, True])
def test_its_health_is_that_of_the_node(has_tls: bool) -> None:
    [check] = lines("HEALTHCHECK")
    program, *words = json.loads(check.partition(" CMD ")[2])
    assert program == "python"

    def exit_code(address: str) -> int:
        environment = {**os.environ, "ASSENT_HTTP": address, "ASSENT_HTTP_TLS_CERT": "a.pem" * has_tls}
        command = [sys.executable, *words]
        return subprocess.run(command, env=environment, stderr=subprocess.DEVNULL).returncode

    with answering(200, has_tls=has_tls) as address:
        assert exit_code(address) == 0
    with answering(503, has_tls=has_tls) as address:
        assert exit_code(address) == 1
    assert exit_code(address) == 1, "nobody answers"
