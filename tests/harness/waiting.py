"""How a test waits for a condition. The deadline only ends a failed test, so it is generous."""

import asyncio
import time
from collections.abc import Callable, Iterator

WAIT_SECONDS = 60.0

# What is waited for. A function is called only after the deadline, so it can say how far things have come.
What = str | Callable[[], object]


class WaitedInVain(AssertionError):
    """The condition was not met by the deadline."""


def wait_for[T](condition: Callable[[], T | None], what: What = "", *, seconds: float = WAIT_SECONDS) -> T:
    """Calls `condition` until its result is true, and returns that result."""
    pauses = _pauses(what, seconds)
    while not (result := condition()):
        time.sleep(next(pauses))
    return result


async def until(condition: Callable[[], object], what: What = "") -> None:
    """`wait_for` in a coroutine: the event loop runs meanwhile."""
    pauses = _pauses(what, WAIT_SECONDS)
    while not condition():
        await asyncio.sleep(next(pauses))


def _pauses(what: What, seconds: float) -> Iterator[float]:
    """The pauses grow: a short wait ends promptly, and a long one leaves the processor to others."""
    began = time.monotonic()
    while (waited := time.monotonic() - began) < seconds:
        yield min(0.002 + waited / 50, 0.5)
    raise WaitedInVain(f"waited {seconds:g} s in vain for {what() if callable(what) else what or 'this'}")
