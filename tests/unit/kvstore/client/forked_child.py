"""Runs an action in a forked child, and brings back its result."""

import os
import signal
from collections.abc import Callable

CHILD_SECONDS = 10  # then a signal ends it


def told_by_child(action: Callable[[], object]) -> str:
    """What an action returns in a forked child, or its error."""
    reader, writer = os.pipe()
    child = os.fork()
    if child == 0:
        try:
            signal.signal(signal.SIGALRM, signal.SIG_DFL)
            signal.alarm(CHILD_SECONDS)
            try:
                told = repr(action())
            except BaseException as error:
                told = f"{type(error).__name__}: {error}"
            os.write(writer, told.encode())
        finally:
            os._exit(0)
    os.close(writer)
    with open(reader, encoding="utf-8") as answer:
        told = answer.read()
    assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == 0, "the child hung"
    return told
