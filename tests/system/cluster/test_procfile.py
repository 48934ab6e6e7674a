"""`honcho start` with the Procfile, on free ports."""

import json
import os
import re
import shutil
import signal
import subprocess
import sys
from contextlib import contextmanager, suppress
from pathlib import Path
from urllib.request import urlopen

import psutil
import pytest

from kvstore.client import Client
from kvstore.testing.ports import free_ports
from tests.harness.waiting import WAIT_SECONDS, wait_for
from tests.promises.docs.markdown import blocks
from tests.unit.project.tree import ROOT

PORT = re.compile(r"(?<=127\.0\.0\.1:)\d+")


@contextmanager
def honcho(directory):
    """Yields the process and the client endpoints. The output is in the file `log`."""
    text = (ROOT / "Procfile").read_text()
    usual = set(PORT.findall(text))
    ports = dict(zip(usual, free_ports(len(usual)), strict=True))
    text = PORT.sub(lambda port: str(ports[port[0]]), text)
    (directory / "Procfile").write_text(text)
    (directory / "bin").symlink_to(ROOT / "bin")
    variables = {"PATH": f"{Path(sys.executable).parent}:{os.defpath}", "PYTHONUNBUFFERED": "1"}
    with (directory / "log").open("w") as log:
        command = [sys.executable, "-m", "honcho", "start"]
        process = subprocess.Popen(command, cwd=directory, env=variables, stdout=log, stderr=log)
    try:
        yield process, re.findall(r"--client (\S+)", text)
    finally:
        process.terminate()
        process.wait(WAIT_SECONDS)


def test_a_node_comes_back_even_without_its_directory_and_ctrl_c_ends_all(tmp_path):
    def pid_of(name):
        return int((data / name / "lock").read_text())

    def voters():
        statuses = client.status_all().values()
        return {each.node: each.storage_id for each in statuses if each and each.is_counted}

    log, data = tmp_path / "log", tmp_path / "data"
    with honcho(tmp_path) as (process, endpoints), Client(endpoints, timeout_seconds=WAIT_SECONDS) as client:
        [page] = wait_for(
            lambda: re.findall(r"is ready. Its web UI is at (\S+)", log.read_text()), log.read_text
        )
        first, untouched = voters(), pid_of("n3")
        assert len(first) == 3
        with urlopen(f"{page}api/session", timeout=WAIT_SECONDS) as reply:
            assert json.load(reply)["may_edit"]
        client.put("/greeting", "hello")
        [loss] = [block.text for block in blocks(ROOT / "docs" / "tour.md") if "kill -9" in block.text]
        subprocess.run(["sh", "-c", loss], cwd=tmp_path, check=True)
        wait_for(lambda: voters().get("n1") not in (None, first["n1"]), log.read_text)
        shutil.rmtree(data / "n2")  # while it runs
        wait_for(lambda: voters().get("n2") not in (None, first["n2"]), log.read_text)
        assert client.get("/greeting").value == b"hello"
        assert pid_of("n3") == untouched
        nodes = [pid_of(name) for name in first]
        process.send_signal(signal.SIGINT)
        assert process.wait(WAIT_SECONDS) == 130
    wait_for(lambda: not any(map(psutil.pid_exists, nodes)), log.read_text)
    assert re.search(
        r"(?m)^[\d:]+ n\d\.1 +\| WARNING n\d seeds event=rebuild_begun member=n1", log.read_text()
    )


@pytest.mark.nightly
def test_a_second_start_announces_nothing_and_a_closed_terminal_ends_all(tmp_path):
    log = tmp_path / "log"
    with honcho(tmp_path) as (process, _):
        wait_for(lambda: "is ready" in log.read_text(), log.read_text)
        ready = (tmp_path / "Procfile").read_text().splitlines()[-1].removeprefix("ready: ")
        path = {"PATH": f"{Path(sys.executable).parent}:{os.defpath}"}
        second = subprocess.run(
            ["sh", "-c", ready], cwd=tmp_path, env=path, capture_output=True, text=True, timeout=WAIT_SECONDS
        )
        assert (second.returncode, second.stdout) == (1, "") and "run already" in second.stderr
        started = psutil.Process(process.pid).children(recursive=True)
        # honcho has a process of its own for each entry, below a fork server. The entries leave the terminal.
        for each in [psutil.Process(process.pid), *filter(shares_our_terminal, started)]:
            each.kill()
        process.wait(WAIT_SECONDS)
        wait_for(lambda: not any(map(is_alive, started)), log.read_text)


def shares_our_terminal(process):
    with suppress(ProcessLookupError):
        return os.getsid(process.pid) == os.getsid(0)
    return False


def is_alive(process):
    with suppress(psutil.NoSuchProcess):
        return process.status() != psutil.STATUS_ZOMBIE
    return False


@pytest.mark.nightly
def test_a_node_that_cannot_start_ends_all_with_its_reason(tmp_path):
    (tmp_path / "data").mkdir()
    (tmp_path / "data" / "n2").write_text("a file")
    with honcho(tmp_path) as (process, _):
        assert process.wait(WAIT_SECONDS) != 0
    said = (tmp_path / "log").read_text()
    assert re.search(r"n2\.1 .*data/n2", said)
    assert "It starts again" not in said and "is ready" not in said
