"""The event loop of a server process."""

import asyncio
import logging
import os
import signal
import traceback
from collections.abc import Iterator
from contextlib import contextmanager
from types import FrameType
from typing import Final

lazy import uvloop

log = logging.getLogger("assent.processes")

STUCK_SECONDS: Final = 30.0


def new_loop() -> asyncio.AbstractEventLoop:
    """Prefers uvloop, which is installed with Assent wherever it needs no compiler."""
    try:
        return uvloop.new_event_loop()
    except ImportError:
        return asyncio.new_event_loop()


@contextmanager
def ending_if_stuck(loop: asyncio.AbstractEventLoop, seconds: float = STUCK_SECONDS) -> Iterator[None]:
    """Ends the process with code 1 if it computes this long while the loop gets no turn.

    Its port would stay open, and its clients would wait there although other servers work. The time is the
    processor's, so a process that was only stopped or starved goes on.
    """
    feeding: asyncio.Handle

    def feed() -> None:
        nonlocal feeding
        signal.setitimer(signal.ITIMER_VIRTUAL, seconds)
        feeding = loop.call_later(seconds / 10, feed)

    before = signal.signal(signal.SIGVTALRM, _end)
    feeding = loop.call_soon(feed)
    try:
        yield
    finally:
        feeding.cancel()
        signal.setitimer(signal.ITIMER_VIRTUAL, 0)
        signal.signal(signal.SIGVTALRM, before)


def _end(_: int, frame: FrameType | None) -> None:
    places = [f"{each.filename}:{each.lineno}" for each in traceback.extract_stack(frame, limit=8)]
    log.error("event=stuck at=%s this is a fault of Assent: please report it", ",".join(reversed(places)))
    os._exit(1)
