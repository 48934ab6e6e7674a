"""The grace of a command holds for all its processes."""

from __future__ import annotations

import os
import signal
import sys

import pytest

from kvstore.cli.data.child import ChildCommand
from tests.harness.waiting import wait_for

SERVER = """
import os, pathlib, signal, sys, time
if sys.argv[2] == "outside":
    os.setsid()
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
mark = pathlib.Path(sys.argv[1])
mark.touch()
signal.sigwait([signal.SIGTERM])
time.sleep(0.3)
mark.write_text("drained")
"""


@pytest.mark.full
@pytest.mark.parametrize("where", ["inside", "outside"])
def test_a_server_behind_a_script_gets_its_grace(tmp_path, monkeypatch, where):
    monkeypatch.setattr(signal, "signal", lambda *_: None)
    mark = tmp_path / "mark"
    command = "sh", "-c", '"$@"; true', "sh", sys.executable, "-c", SERVER, str(mark), where
    with ChildCommand(command, os.environb, grace_seconds=600):
        wait_for(mark.exists)
    assert mark.read_text() == "drained"
