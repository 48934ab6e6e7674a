"""Tells a signal that ends the program from a callback's own sys.exit().

May know: exceptions and their tracebacks. Python runs a signal's handler inside whatever the main thread is
doing, and with asyncio that can be a job or a callback.
"""

from __future__ import annotations

import inspect
import signal
import threading
from itertools import pairwise
from traceback import walk_tb
from types import FrameType


def ends_program(error: BaseException) -> bool:
    """Whether this is Ctrl-C, or the exit of a signal's handler. Signals reach only the main thread."""
    if isinstance(error, Exception) or threading.current_thread() is not threading.main_thread():
        return False
    frames = (frame for frame, _ in walk_tb(error.__traceback__))
    return isinstance(error, KeyboardInterrupt) or any(_is_handler(*pair) for pair in pairwise(frames))


def _is_handler(outer: FrameType, inner: FrameType) -> bool:
    """A handler gets the frame that it interrupts. That also shows one that has uninstalled itself."""
    names, rest, _, values = inspect.getargvalues(inner)
    if any(name not in values for name in filter(None, [*names, rest])):  # as after `del number, frame`
        handlers = map(signal.getsignal, signal.valid_signals())
        return any(getattr(each, "__code__", None) is inner.f_code for each in handlers)
    unnamed = values[rest] if rest and isinstance(values[rest], tuple) else ()
    return any(each is outer for each in (*map(values.get, names), *unnamed))
