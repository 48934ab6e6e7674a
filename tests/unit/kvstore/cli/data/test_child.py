"""The grace of a command holds for all its processes, and a group that has ended is no error."""

import os
import signal
import sys
from unittest.mock import Mock

import pytest

from kvstore.system.posix.child_command import ChildCommand, signal_group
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


@pytest.mark.parametrize("where", ["inside", "outside"])
def test_a_server_behind_a_script_gets_its_grace(tmp_path, monkeypatch, where):
    monkeypatch.setattr(signal, "signal", lambda *_: None)
    mark = tmp_path / "mark"
    command = "sh", "-c", '"$@"; true', "sh", sys.executable, "-c", SERVER, str(mark), where
    with ChildCommand(command, os.environb, grace_seconds=600):
        wait_for(mark.exists)
    assert mark.read_text() == "drained"


@pytest.mark.parametrize(("system", "error"), [("darwin", PermissionError), ("linux", ProcessLookupError)])
def test_signalling_an_ended_group_is_no_error(monkeypatch, system, error):
    monkeypatch.setattr(sys, "platform", system)
    monkeypatch.setattr(os, "killpg", Mock(side_effect=error))
    signal_group(500, signal.SIGTERM)


def test_on_linux_a_group_of_another_user_is_an_error(monkeypatch):
    monkeypatch.setattr(sys, "platform", "linux")
    monkeypatch.setattr(os, "killpg", Mock(side_effect=PermissionError))
    with pytest.raises(PermissionError):
        signal_group(500, signal.SIGTERM)
