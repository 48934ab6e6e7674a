"""What a status tells of the process of its node, and what that costs."""

import errno
import os
from pathlib import Path

import psutil
import pytest

from actors import ManualClock
from kvstore.node.vitals import VITALS_SECONDS, process_vitals


def test_many_who_ask_for_the_status_do_not_have_the_open_files_counted_each_time(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """With a thousand watchers that took longer than all else, just when all of them looked for a leader."""
    counts = iter((700, 701, 702))
    monkeypatch.setattr(psutil.Process, "num_fds", lambda process: next(counts))
    clock = ManualClock()
    vitals = process_vitals(clock)
    assert {vitals()["open_files"] for _ in range(1000)} == {700}
    clock.advance(VITALS_SECONDS)
    told = vitals()
    assert (told["open_files"], told["pid"]) == (701, os.getpid())


def test_a_figure_that_cannot_be_read_is_missing(monkeypatch: pytest.MonkeyPatch) -> None:
    """To count the open files takes a descriptor, and clients may have taken all of them."""

    def fail(process: psutil.Process) -> int:
        raise OSError(errno.EMFILE, os.strerror(errno.EMFILE))

    everything = process_vitals(ManualClock())()
    assert {"pid", "memory_bytes", "cpu_seconds", "open_files", "started_at"} <= everything.keys()
    monkeypatch.setattr(psutil.Process, "num_fds", fail)
    assert process_vitals(ManualClock())().keys() == everything.keys() - {"open_files"}


def test_a_proc_that_shows_processes_alone_ends_no_node(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """As with ProcSubset=pid of systemd: there is no /proc/stat."""
    (tmp_path / str(os.getpid())).symlink_to(f"/proc/{os.getpid()}")
    monkeypatch.setattr(psutil, "PROCFS_PATH", str(tmp_path))
    told = process_vitals(ManualClock())()
    assert told["pid"] == os.getpid()
    assert {"memory_bytes", "cpu_seconds", "open_files"} <= told.keys()
