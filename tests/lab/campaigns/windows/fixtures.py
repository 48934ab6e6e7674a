"""Fixtures of the jobs. They start nodes on Linux, and run Windows programs under Wine."""

import os
import select
import subprocess
import sys
import time
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from pathlib import Path

import pytest

from kvstore.client import Client
from kvstore.system.key_files import write_client_keys
from tests.harness.encrypted_cluster import KeyedCluster
from tests.harness.process_cluster import ProcessCluster
from tests.lab.campaigns.windows.rig import Rig, on_windows

PROGRAMS = Path(__file__).with_name("programs")
WAIT_SECONDS = 120  # Wine starts a program slowly


def pytest_addoption(parser):
    parser.addoption("--rig", type=Path, required=True)


class Program:
    """A program that runs, and what it has shown so far."""

    def __init__(self, process, output, keyboard):
        self.process, self._output, self._keyboard = process, output, keyboard
        self._shown, self._unread_from = b"", 0

    def expect(self, text, seconds=WAIT_SECONDS):
        until = time.monotonic() + seconds
        while (place := self._shown.find(text.encode(), self._unread_from)) < 0:
            is_ready = select.select([self._output], [], [], max(0, until - time.monotonic()))[0]
            more = is_ready and os.read(self._output, 4096)
            assert more, f"no {text!r} came after:\n{self._shown.decode(errors='replace')}"
            self._shown += more
        self._unread_from = place + len(text.encode())

    def type(self, keys):
        os.write(self._keyboard, keys.encode())

    def exit_code(self):
        return self.process.wait(WAIT_SECONDS)


class User:
    """Works in one folder. `cluster` and `client` exist after `start_cluster`, and run on Linux."""

    def __init__(self, rig, folder, at_end):
        self.rig, self.folder, self._at_end = rig, folder, at_end
        self.variables = at_end.enter_context(rig.booted()) | {"PYTHONUNBUFFERED": "1"}

    def start_cluster(self, size=1, *, has_keys=False, arguments=()):
        kind = KeyedCluster if has_keys else ProcessCluster
        self.cluster = self._at_end.enter_context(kind(self.folder / "nodes", size, arguments=arguments))
        self.variables["ASSENT_ENDPOINTS"] = ",".join(self.cluster.endpoints)
        keys = self.folder / "root.key" if has_keys else ""
        if has_keys:
            write_client_keys(
                keys, replace(self.cluster.client_keys(), endpoints=tuple(self.cluster.endpoints))
            )
            self.variables["ASSENT_KEYS"] = on_windows(keys)
        client = Client(self.cluster.endpoints, keys=keys, timeout_seconds=WAIT_SECONDS)
        self.client = self._at_end.enter_context(client)

    def kill_leader(self):
        self.cluster.kill(self.cluster.wait_for_leader())

    def _run(self, words, input=b"", **variables):
        options = {"cwd": self.folder, "env": self.variables | variables, "timeout": WAIT_SECONDS}
        return subprocess.run(words, input=input, capture_output=True, **options)

    def python(self, *words, **options):
        return self._run(["wine", self.rig.python, *words], **options)

    def assent(self, *words, code=0, **options):
        """Runs the installed assent.exe. The `code` None stands for any failure."""
        ended = self._run(["wine", self.rig.assent, *words], **options)
        assert ended.returncode != 0 if code is None else ended.returncode == code, ended
        assert b"Traceback" not in ended.stderr, ended
        return ended

    def assent_on_linux(self, *words):
        ended = self._run([sys.executable, "-m", "assentd", *words], ASSENT_KEYS="")
        assert ended.returncode == 0, ended
        return ended.stdout

    def start(self, *words):
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        process = self._start(["wine", *words], pipes)
        return Program(process, process.stdout.fileno(), process.stdin.fileno())

    def start_in_console(self, *words):
        """Wine makes a console of a terminal."""
        outer, inner = os.openpty()
        for descriptor in outer, inner:
            self._at_end.callback(os.close, descriptor)
        streams = dict.fromkeys(("stdin", "stdout", "stderr"), inner)
        return Program(self._start(["setsid", "--ctty", "wine", *words], streams), outer, outer)

    def _start(self, words, streams):
        process = subprocess.Popen(words, cwd=self.folder, env=self.variables, **streams)
        return self._at_end.enter_context(_ended(process))


@contextmanager
def _ended(process):
    with process:
        try:
            yield process
        finally:
            process.kill()


@pytest.fixture
def user(pytestconfig, tmp_path):
    rig = Rig(pytestconfig.getoption("rig"))
    with ExitStack() as at_end:
        yield User(rig, tmp_path, at_end)
