"""Lets a stopped beat send the task that it has claimed. Knows signals, and nothing of Celery."""

import os
import signal
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

LONGEST_SECONDS: Final = 5.0  # so that a beat ends although its broker hangs


@contextmanager
def stop_put_off() -> Iterator[None]:
    """SIGTERM and Ctrl-C take effect after the block, after LONGEST_SECONDS, or when they come again."""
    is_main = threading.current_thread() is threading.main_thread()  # no other thread is interrupted
    numbers = (signal.SIGTERM, signal.SIGINT) if is_main else ()
    handlers = {each: handler for each in numbers if (handler := signal.getsignal(each)) is not None}
    timers: dict[int, threading.Timer] = {}

    def restore() -> None:
        for number, handler in handlers.items():
            signal.signal(number, handler)

    def note(number: int, _: object) -> None:
        restore()
        timers[number] = threading.Timer(LONGEST_SECONDS, os.kill, (os.getpid(), number))
        timers[number].start()

    for number in handlers:
        signal.signal(number, note)
    try:
        yield
    finally:
        restore()
        for caught, timer in timers.items():
            if not timer.finished.is_set():
                timer.cancel()
                signal.raise_signal(caught)
