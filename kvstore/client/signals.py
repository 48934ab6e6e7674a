"""Tells a signal that ends the program from a callback's own sys.exit().

May know: tasks, exceptions and their tracebacks. Python runs a signal's handler inside whatever the main
thread is doing, and with asyncio that can be a job or a callback.
"""

import asyncio
import inspect
import signal
import sys
import threading
from collections.abc import Awaitable
from itertools import pairwise
from traceback import walk_tb
from types import FrameType


def ends_program(error: BaseException) -> bool:
    """Whether this is Ctrl-C, or the exit of a signal's handler. Signals reach only the main thread."""
    if isinstance(error, Exception) or threading.current_thread() is not threading.main_thread():
        return False
    frames = (frame for frame, _ in walk_tb(error.__traceback__))
    return isinstance(error, KeyboardInterrupt) or any(_is_handler(*pair) for pair in pairwise(frames))


async def exit_once(work: Awaitable[object]) -> object:
    """Awaits the work. An exit in one of its subtasks has already left the event loop, and a second time it
    would cut the program's cleanup short. So it cancels this task instead."""
    try:
        return await work
    except SystemExit as error:
        end = error
    if sys.exception() is end and (task := asyncio.current_task()):  # asyncio.run() is handling it
        task.cancel()
        await asyncio.sleep(0)
    raise end


def _is_handler(outer: FrameType, inner: FrameType) -> bool:
    """A handler gets the frame that it interrupts. That also shows one that has uninstalled itself."""
    names, rest, _, values = inspect.getargvalues(inner)
    if any(name not in values for name in filter(None, [*names, rest])):  # as after `del number, frame`
        handlers = map(signal.getsignal, signal.valid_signals())
        return any(getattr(each, "__code__", None) is inner.f_code for each in handlers)
    unnamed = values[rest] if rest and isinstance(values[rest], tuple) else ()
    return any(each is outer for each in (*map(values.get, names), *unnamed))
