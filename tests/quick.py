"""The plugin of `make quick`: it leaves out the tests that start a process.

A test is left out at the moment when it, or one of its fixtures, tries to start a process. So no list of
such tests has to be kept.
"""

from __future__ import annotations

import sys
from collections.abc import Generator

import pytest

STARTS = frozenset({"subprocess.Popen", "os.fork", "os.forkpty", "os.posix_spawn", "os.system"})

testing = False  # pytest itself may start processes


def refuse_a_process(event: str, _: object) -> None:
    if testing and event in STARTS:
        pytest.skip("starts a process")


sys.addaudithook(refuse_a_process)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol() -> Generator[None, object, object]:
    global testing
    testing = True
    try:
        return (yield)
    finally:
        testing = False
