"""The container file: what it copies, sets and runs. `make campaign NAME=engines` builds it."""

import http.server
import json
import os
import re
import shutil
import ssl
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from kvstore.node.config.settings import IMAGE_VARIABLE, VARIABLES
from tests.promises.docs.markdown import blocks
from tests.system.deploy.dockerfile import ENVIRONMENT, TEXT
from tests.system.kvstore.http.served_site import CERTIFICATES
from tests.unit.project.tree import PACKAGES, ROOT

FOLDER = ROOT / "deploy/container"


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
        "constraints.txt",
    }
    assert [name for name in copied if not (ROOT / name).exists()] == []


def test_its_settings_are_those_of_a_node() -> None:
    unchosen = [ENVIRONMENT[name] for name in ("ASSENT_DATA_DIR", "ASSENT_CLIENT", "ASSENT_WATCH")]
    assert ENVIRONMENT[IMAGE_VARIABLE].split(",") == unchosen
    assert ENVIRONMENT.keys() <= VARIABLES | {IMAGE_VARIABLE}


def test_its_libraries_are_pinned() -> None:
    [installing] = [line for line in lines("RUN") if "pip install" in line]
    assert "--constraint constraints.txt" in installing


def test_an_init_is_process_1_and_nothing_has_privileges() -> None:
    assert json.loads(lines("ENTRYPOINT")[-1])[0] == "tini" and json.loads(lines("CMD")[-1]) == ["node"]
    assert int(lines("USER")[-1]) > 0


def start(folder: Path, arguments: list[str], **variables: str) -> subprocess.CompletedProcess[str]:
    """Runs the entry point with an `assent` that prints its parent and its arguments."""
    (folder / "assent").write_text('#!/bin/sh\nprintf "%s\\n" $PPID "$@"\n')
    (folder / "assent").chmod(0o755)
    command = ["sh", FOLDER / "start.sh", *arguments]
    environment = {**ENVIRONMENT, **variables, "PATH": f"{folder}:{os.defpath}"}
    return subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True)


def test_without_settings_it_shows_the_line_of_the_manual(tmp_path: Path) -> None:
    [line] = [each.text for each in blocks(ROOT / "docs/containers.md") if "docker run --rm -p" in each.text]
    done = start(tmp_path, ["node"])
    assert (done.returncode, done.stdout) == (2, "") and line in done.stderr


@pytest.mark.parametrize(
    ("arguments", "variables"),
    [
        (["node"], {"ASSENT_SEEDS": "n1,n2,n3"}),
        (["node"], {"ASSENT_NAME": "n1"}),
        (["node"], {"ASSENT_CONFIG": "/node.toml"}),
        (["node", "--help"], {}),
        (["up"], {}),  # in a folder that it may write to
        (["put", "/a key", ""], {}),
    ],
)
def test_otherwise_assent_takes_the_place_of_the_entry_point(
    tmp_path: Path, arguments: list[str], variables: dict[str, str]
) -> None:
    """With a shell around it, SIGTERM would not reach the node."""
    assert start(tmp_path, arguments, **variables).stdout.splitlines() == [str(os.getpid()), *arguments]


@pytest.mark.parametrize("has_tls", [False, True])
def test_its_health_is_that_of_the_node(has_tls: bool) -> None:
    [check] = lines("HEALTHCHECK")
    program, *options, script = json.loads(check.partition(" CMD ")[2])
    assert program == "python"

    def exit_code(address: str) -> int:
        environment = {**os.environ, "ASSENT_HTTP": address, "ASSENT_HTTP_TLS_CERT": "a.pem" * has_tls}
        command = [sys.executable, *options, FOLDER / Path(script).name]
        return subprocess.run(command, env=environment, capture_output=True).returncode

    with answering(200, has_tls=has_tls) as address:
        assert exit_code(address) == 0
    with answering(503, has_tls=has_tls) as address:
        assert exit_code(address) == 1
    assert exit_code(address) == 1, "nobody answers"


def test_git_ignores_the_keys_and_data_that_the_pages_leave_in_a_clone(tmp_path: Path) -> None:
    paths = ["cluster.key", "deploy/root.key", "assent-data/n1/lock"]
    shutil.copy(ROOT / ".gitignore", tmp_path)
    subprocess.run(["git", "init", "--quiet"], cwd=tmp_path, check=True)
    asked = ["git", "check-ignore", *paths, "tests/unit/kvstore/etcd/certificates/server.key"]
    assert subprocess.run(asked, cwd=tmp_path, capture_output=True, text=True).stdout.split() == paths
