"""What users have stored stays text on a terminal, and keeps its bytes in a pipe."""

import json
import os
import pty
import subprocess
import sys
import tty
import unicodedata
from collections.abc import Iterator
from contextlib import suppress
from datetime import UTC, datetime

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from kvstore.cli import escapes
from kvstore.client import Client, Stamp
from tests.harness.process_cluster import ROOT, ProcessCluster
from tests.unit.kvstore.cli.terminal_tricks import TRICKS, WAIT_SECONDS, assert_is_text

KEY, VALUE = f"/app/{TRICKS.replace('/', '')}", f"ü{TRICKS}"


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ProcessCluster]:
    with (
        ProcessCluster(tmp_path_factory.mktemp("terminal"), size=1) as cluster,
        Client(cluster.endpoints, timeout_seconds=WAIT_SECONDS) as client,
    ):
        client.put(KEY, VALUE, lease=client.grant_lease(3600, id=77).id)
        client.put("/plain", VALUE)
        client.put(f"/clash/{TRICKS}-", "")
        client.put(f"/clash/{TRICKS}.", "")
        client.users.add("web", read=[KEY])
        with client.election("/chief", ttl_seconds=3600).campaign(VALUE):
            yield cluster


def start(nodes: ProcessCluster, words: list[str], output: int) -> subprocess.Popen[bytes]:
    return subprocess.Popen(
        [sys.executable, "-m", "assentd", *words],
        env={**os.environ, "ASSENT_ENDPOINTS": nodes.endpoints[0]},
        cwd=ROOT,
        stdout=output,
        stderr=output,
    )


def on_terminal(nodes: ProcessCluster, *words: str) -> str:
    ours, theirs = pty.openpty()
    tty.setraw(theirs)
    shown = b""
    with start(nodes, list(words), theirs), open(ours, "rb", buffering=0) as screen:
        os.close(theirs)
        with suppress(OSError):  # how Linux tells the end
            while more := screen.read(65536):
                shown += more
    return shown.decode()


@pytest.mark.nightly
@pytest.mark.parametrize(
    "command",
    [
        "ls /app",
        "tree /app --values",
        "get --prefix /app/",
        "get --prefix /app/ -w table",
        "watch --prefix /app/ --rev 1 --count 1",
        "txn --then get\xa0/plain",
        "lease ttl 77 --keys",
        "user show web",
        "run /clash -- true",
        "elect /chief me --wait 0",
    ],
)
def test_a_name_or_value_among_others_stays_in_its_line(nodes: ProcessCluster, command: str) -> None:
    shown = on_terminal(nodes, *(word.replace("\xa0", " ") for word in command.split(" ")))
    assert_is_text(shown)
    assert "title\\x07\\n" in shown


@pytest.mark.nightly
@pytest.mark.parametrize("command", ["get /plain", "get /plain --raw"])
def test_a_value_by_itself_keeps_its_lines(nodes: ProcessCluster, command: str) -> None:
    assert on_terminal(nodes, *command.split()).strip() == "ü\\x1b]0;title\\x07\n/forged\t\\u009b2J\\u202e"


@pytest.mark.nightly
def test_files_and_json_are_text_on_a_terminal(nodes: ProcessCluster) -> None:
    assert_is_text(on_terminal(nodes, "export", "/app"))
    shown = on_terminal(nodes, "get", "/plain", "-w", "json")
    assert_is_text(shown)
    assert json.loads(shown)["value"] == VALUE


@pytest.mark.nightly
@pytest.mark.parametrize("command", ["log", "log -w table"])
def test_the_name_of_a_client_is_marked_as_unverified(nodes: ProcessCluster, command: str) -> None:
    shown = on_terminal(nodes, *command.split())
    assert " (unverified) on " in shown


def test_a_user_does_not_pass_for_an_unverified_client() -> None:
    claim = Stamp(1, datetime.now(UTC), client="billing").author
    assert Stamp(1, datetime.now(UTC), user=claim).author == "user \"'billing' (unverified)\""


@pytest.mark.nightly
def test_a_pipe_gets_the_bytes(nodes: ProcessCluster) -> None:
    with start(nodes, ["get", "--prefix", "/app/"], subprocess.PIPE) as process:
        assert process.communicate(timeout=WAIT_SECONDS)[0] == f"{KEY}\t{VALUE}\n".encode()


@settings(max_examples=200, deadline=None, derandomize=True)
@given(st.binary() | st.text().map(str.encode))
def test_no_bytes_leave_a_control_character(data: bytes) -> None:
    shown = escapes.in_one_line(data).encode().decode()
    assert not {unicodedata.category(character) for character in shown} & {"Cc", "Zl", "Zp"}


def test_the_scripts_of_the_world_stay_as_they_are() -> None:
    text = "ключ 鍵 مفتاح می\u200cخواهم 👩\u200d💻 C:\\new"
    assert escapes.in_one_line(text.encode()) == text
    assert escapes.in_lines(b"a\r\nb\rc\xff") == "a\r\nb\\rc\\xff"
