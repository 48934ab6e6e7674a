"""`honcho start` with the Procfile, on free ports."""

from __future__ import annotations

import os
import re
import signal
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path

import psutil
import pytest

from kvstore.client import Client
from kvstore.testing.ports import free_ports
from tests.harness.waiting import WAIT_SECONDS, wait_for
from tests.project.tree import ROOT

pytestmark = pytest.mark.full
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


def test_a_killed_node_comes_back_and_ctrl_c_ends_all(tmp_path):
    def starts(name):
        return [int(pid) for pid in re.findall(rf"{name}\.1 .*started pid=(\d+) client=", log.read_text())]

    log = tmp_path / "log"
    with honcho(tmp_path) as (process, endpoints), Client(endpoints, timeout_seconds=WAIT_SECONDS) as client:
        client.put("/signal", "none")
        for name, number in (("n1", signal.SIGKILL), ("n2", signal.SIGTERM)):
            os.kill(int((tmp_path / "data" / name / "lock").read_text()), number)
            client.put("/signal", number.name)
            wait_for(lambda name=name: len(starts(name)) == 2, log.read_text)
        assert client.get("/signal").value == b"SIGTERM"
        assert len(starts("n3")) == 1
        process.send_signal(signal.SIGINT)
        assert process.wait(WAIT_SECONDS) == 130
    nodes = [starts(name)[-1] for name in ("n1", "n2", "n3")]
    wait_for(lambda: not any(map(psutil.pid_exists, nodes)), log.read_text)
    assert log.read_text().count("It starts again") == 2


def test_a_node_that_cannot_start_ends_all_with_its_reason(tmp_path):
    (tmp_path / "data").mkdir()
    (tmp_path / "data" / "n2").write_text("a file")
    with honcho(tmp_path) as (process, _):
        assert process.wait(WAIT_SECONDS) != 0
    said = (tmp_path / "log").read_text()
    assert re.search(r"n2\.1 .*data/n2", said)
    assert "It starts again" not in said
