"""What a node gives the processes beside it: a private key, no needless --insecure, and none of its locks."""

import os
import stat
import subprocess
import threading
import time

import pytest

from kvstore.node import side_processes
from kvstore.node.config.settings import load_settings
from raft.disk.file_system import OsFiles
from tests.harness.waiting import wait_for
from tests.unit.kvstore.node.least_settings import ENOUGH


def test_a_key_file_has_no_name_even_if_python_lacks_files_in_memory(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delattr(os, "memfd_create", raising=False)
    with open(side_processes._nameless_file(), "rb") as file:
        facts = os.fstat(file.fileno())
    assert (stat.S_IMODE(facts.st_mode), facts.st_nlink) == (0o600, 0)


def test_a_public_page_does_not_make_the_proxy_insecure(monkeypatch: pytest.MonkeyPatch) -> None:
    commands = {}

    def refuse(command, **options):
        commands[command[command.index("kvstore.cli") + 1]] = command
        raise OSError

    monkeypatch.setattr(subprocess, "Popen", refuse)
    flags = {"etcd": "127.0.0.1:2379", "http": "0.0.0.0:7301", "http_public": True}
    settings = load_settings({**ENOUGH, **flags}, {})
    with side_processes.etcd_process(settings, None), side_processes.http_process(settings, None):
        pass
    assert "--insecure" in commands["http"] and "--insecure" not in commands["etcd"]


def test_a_node_can_take_its_lock_again_although_a_child_is_slow_to_launch(tmp_path, monkeypatch):
    files, has_forked, launch = OsFiles(), threading.Event(), subprocess.Popen
    lock = files.lock(tmp_path / "lock")

    def launch_slowly(command, **options):
        with open(os.dup(lock), "rb"):  # as a child has it between fork and exec
            has_forked.set()
            time.sleep(0.2)
        return launch(["cat"], **options)

    monkeypatch.setattr(subprocess, "Popen", launch_slowly)
    with side_processes.http_process(load_settings({**ENOUGH, "http": "127.0.0.1:7301"}, {}), None):
        assert has_forked.wait(60)
        files.close(lock)
        files.close(files.lock(tmp_path / "lock"))


def test_a_node_can_take_its_lock_again_while_a_child_that_has_ended_is_launched_anew(tmp_path, monkeypatch):
    files, has_forked, launch = OsFiles(), threading.Event(), subprocess.Popen
    lock, launches = files.lock(tmp_path / "lock"), []

    def end_and_launch_slowly(command, **options):
        launches.append(command)
        if len(launches) == 1:
            raise OSError
        with open(os.dup(lock), "rb"):
            has_forked.set()
            time.sleep(0.2)
        return launch(["cat"], **options)

    monkeypatch.setattr(subprocess, "Popen", end_and_launch_slowly)
    monkeypatch.setattr(side_processes, "AGAIN_SECONDS", 0.01)
    with side_processes.http_process(load_settings({**ENOUGH, "http": "127.0.0.1:7301"}, {}), None):
        assert has_forked.wait(60)
        files.close(lock)
        lock = files.lock(tmp_path / "lock")
        with pytest.raises(BlockingIOError):  # a second node is still refused
            files.lock(tmp_path / "lock")
        files.close(lock)


def test_a_proxy_is_down_through_all_failed_starts_until_one_lasts(monkeypatch):
    steps, seen, launch = [], [], subprocess.Popen
    downtime = side_processes.Downtime(lambda: sum(steps))

    def fail_three_times(command, **options):
        steps.append(2)
        seen.append(downtime.seconds())
        return launch(["false" if len(seen) <= 3 else "cat"], **options)

    monkeypatch.setattr(subprocess, "Popen", fail_three_times)
    monkeypatch.setattr(side_processes, "AGAIN_SECONDS", 0.01)
    settings = load_settings({**ENOUGH, "etcd": "127.0.0.1:2379"}, {})
    with side_processes.etcd_process(settings, None, downtime=downtime):
        wait_for(lambda: len(seen) == 4)
        steps.append(side_processes.RUNNING_SECONDS)
        assert (seen, downtime.seconds()) == ([0, 2, 4, 6], 0)


def test_an_end_after_a_good_run_counts_anew():
    steps = []
    downtime = side_processes.Downtime(lambda: sum(steps))
    for _ in range(2):
        downtime.note_start()
        steps.append(3600)
        downtime.note_end()
        steps.append(30)
        assert downtime.seconds() == 30
