"""How a guarded command begins and ends, however the machine delays it, its guard and its holder."""

import itertools
import os
import signal
import time

import pytest

from kvstore.system.command_unusable import CommandUnusable
from kvstore.system.posix import descendants, guard_process, lock_guard
from kvstore.system.posix.lock_guard import Guard
from tests.harness.waiting import wait_for
from tests.unit.kvstore.cli.started_commands import is_running

pytestmark = pytest.mark.linux

SCRIPT = 'sleep 600 & echo $$ $! > "$0.new"; mv "$0.new" "$0"; wait'


def check_that_all_ends(monkeypatch, tmp_path, step):
    """The guard is killed at this step, once the command and its child run."""
    said, original = tmp_path / "ids", getattr(guard_process, step)

    def die(*arguments):
        if len(arguments) == 2:  # the descriptors are also closed before the start
            return original(*arguments)
        wait_for(said.exists)
        return os.kill(os.getpid(), signal.SIGKILL)

    monkeypatch.setattr(guard_process, step, die)
    assert Guard().run(lambda: 600.0, ("setsid", "sh", "-c", SCRIPT, str(said)), os.environb) is None
    running = [int(word) for word in said.read_text().split()]
    try:
        wait_for(lambda: not any(map(is_running, running)), "the end of the command")
    finally:
        descendants.signal_each([-running[0]], signal.SIGKILL)


def test_the_command_is_ahead_of_its_guard(monkeypatch, tmp_path):
    check_that_all_ends(monkeypatch, tmp_path, "_close_others")


def test_the_holder_stalls_in_its_search(monkeypatch, tmp_path):
    """Its head start is used up at once, and a killed parent is gone before the next look."""
    send = descendants.signal_each

    def signal_slowly(process_ids, number):
        send(process_ids := list(process_ids), number)
        if number == signal.SIGKILL:
            wait_for(lambda: not any(is_running(each) for each in process_ids if each > 0))

    monkeypatch.setattr(descendants, "lease_now", itertools.count().__next__)
    monkeypatch.setattr(descendants, "signal_each", signal_slowly)
    check_that_all_ends(monkeypatch, tmp_path, "_stand_guard")


@pytest.mark.parametrize(
    ("path", "name", "outcome"),
    [
        ("missing:file/below:locked:good", "tool", 7),
        ("missing:", "file", 8),
        ("missing", "good/tool", 7),
        ("missing", "file", "No such file"),
        ("locked:missing", "tool", "Permission denied"),
        ("text:good", "tool", "Exec format error"),
        ("good", "", "Invalid argument"),
    ],
)
def test_the_command_is_looked_for_along_the_path(monkeypatch, tmp_path, path, name, outcome):
    for file, text, mode in (
        ("good/tool", "#!/bin/sh\nexit 7", 0o755),
        ("file", "#!/bin/sh\nexit 8", 0o755),
        ("locked/tool", "#!/bin/sh\nexit 9", 0o644),
        ("text/tool", "exit 10", 0o755),
    ):
        (tmp_path / file).parent.mkdir(exist_ok=True)
        (tmp_path / file).write_text(text)
        (tmp_path / file).chmod(mode)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PATH", path)
    if isinstance(outcome, int):
        assert Guard().run(lambda: 600.0, (name,), os.environb) == outcome
    else:
        with pytest.raises(CommandUnusable, match=outcome):
            Guard().run(lambda: 600.0, (name,), os.environb)


@pytest.mark.parametrize(("number", "code"), [("SIGKILL", 137), ("SIGTERM", 143)])
def test_a_signal_comes_before_the_command_has_told_its_id(monkeypatch, number, code):
    report, looks = guard_process._report, itertools.count()

    def signal_first(reports, kind, value=0):
        if kind == guard_process.FORKED:
            os.kill(os.getpid(), getattr(signal, number))
        report(reports, kind, value)

    def remaining():
        assert next(looks) < 240, "the holder waits for a command that has ended"
        return 600.0

    def no_search(*arguments):
        pytest.fail("the claim counts as lost")

    monkeypatch.setattr(guard_process, "_report", signal_first)
    monkeypatch.setattr(lock_guard, "signal_all", no_search)
    assert Guard().run(remaining, ("sh", "-c", "exit 7"), os.environb) == code


def test_a_command_counts_as_started_only_after_its_exec(monkeypatch, tmp_path):
    """Until then it may ignore the SIGTERM of a lost claim."""
    execute, report = guard_process._execute, guard_process._report

    def execute_late(*arguments):
        time.sleep(0.2)
        (tmp_path / "exec").touch()
        execute(*arguments)

    def note(reports, kind, value=0):
        if kind == guard_process.STARTED and (tmp_path / "exec").exists():
            (tmp_path / "in order").touch()
        report(reports, kind, value)

    monkeypatch.setattr(guard_process, "_execute", execute_late)
    monkeypatch.setattr(guard_process, "_report", note)
    assert Guard().run(lambda: 600.0, ("true",), os.environb) == 0
    assert (tmp_path / "in order").exists()


def test_no_command_begins_that_could_not_be_ended_within_its_claim(monkeypatch):
    monkeypatch.setattr(os, "fork", lambda: pytest.fail("it would outlive the claim if it ignored SIGTERM"))
    assert Guard().run(lambda: guard_process.GRACE_SECONDS, ("true",), os.environb) is None
