"""The command line as a process that runs for some time, and what it starts; all of it ends with the test."""

import os
import subprocess
import sys
import threading
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress

import psutil

from tests.unit.project.tree import ROOT

WAIT_SECONDS = 30.0
MARK = "STARTED_BY_TEST"


@contextmanager
def started(
    endpoints: Sequence[str], *words: str, open_files: int | None = None, has_terminal: bool = True
) -> Iterator[subprocess.Popen[str]]:
    """Runs `assent` with these words. It is killed after a while, so that a test that reads its output ends.

    `open_files` is its soft limit. With `has_terminal`, it has that of the tests, if there is one.
    """
    mark = f"{os.getpid()} {time.monotonic_ns()}"
    environment = {
        **os.environ,
        "PYTHONPATH": str(ROOT),
        "ASSENT_ENDPOINTS": ",".join(endpoints),
        MARK: mark,
    }
    limited = [] if open_files is None else ["sh", "-c", f'ulimit -S -n {open_files}; exec "$@"', "sh"]
    process = subprocess.Popen(
        [*limited, sys.executable, "-m", "kvstore.cli", *words], env=environment,
        stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True,
        start_new_session=not has_terminal,
    )  # fmt: skip
    overdue = threading.Event()

    def end() -> None:
        overdue.set()
        _kill_marked(mark)

    ending = threading.Timer(WAIT_SECONDS, end)
    ending.start()
    try:
        yield process
        assert not overdue.is_set(), "the test had to kill the command, or what it has started"
    finally:
        ending.cancel()
        process.kill()
        _kill_marked(mark)
        process.communicate()


TERMINAL = """
import os, pty, sys
sys.exit(os.waitstatus_to_exitcode(pty.spawn(sys.argv[1:])))
"""


@contextmanager
def started_at_a_terminal(
    endpoints: Sequence[str], *words: str, under: tuple[str, ...] = ()
) -> Iterator[subprocess.Popen[bytes]]:
    """Runs `assent` with a terminal of its own: the standard input is what is typed there."""
    mark = f"{os.getpid()} {time.monotonic_ns()}"
    assent = [sys.executable, "-m", "kvstore.cli", "--endpoints", endpoints[0], *words]
    process = subprocess.Popen(
        [sys.executable, "-c", TERMINAL, *under, *assent],
        cwd=ROOT, env={**os.environ, MARK: mark}, stdin=subprocess.PIPE, stdout=subprocess.PIPE,
    )  # fmt: skip
    ending = threading.Timer(WAIT_SECONDS, process.kill)
    ending.start()
    try:
        yield process
    finally:
        ending.cancel()
        process.kill()
        _kill_marked(mark)
        process.communicate()


def typed(process: subprocess.Popen[bytes], keys: bytes) -> None:
    assert process.stdin is not None
    process.stdin.write(keys)
    process.stdin.flush()


def _kill_marked(mark: str) -> None:
    """Also those whose parents are dead: they have the environment still."""
    for each in psutil.process_iter():
        with suppress(psutil.Error):
            if each.environ().get(MARK) == mark:
                each.kill()


def line_of(process: subprocess.Popen[str]) -> str:
    """The next one that it, or what it started, writes; without the newline."""
    assert process.stdout is not None
    return process.stdout.readline().rstrip("\n")


def is_running(process_id: int) -> bool:
    """A zombie is not: it does nothing any more."""
    try:
        return bool(psutil.Process(process_id).status() != psutil.STATUS_ZOMBIE)
    except psutil.NoSuchProcess:
        return False
