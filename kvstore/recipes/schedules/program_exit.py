"""How schedules learn that their program ends in an orderly way, while their runs can still finish.

May know: threads, tasks and background steps. Python stops daemon threads wherever they are when it ends, and
asyncio.run() cancels all tasks. Either would turn each reload of a web server into the death of a worker.
"""

import asyncio
import sys
import threading
from collections.abc import Callable
from contextlib import suppress
from functools import cache
from typing import Any

from kvstore.client.steps import Steps
from kvstore.recipes.background_steps import Background
from kvstore.recipes.recipe_base import is_awaited


@cache
def before_exit_handlers(function: Callable[[], None]) -> None:
    """Calls the function once when the main thread ends, unless other threads keep the program alive.

    An exit handler comes late: those of the program may have closed what a run needs, and Python then starts
    no thread any more. This is the hook of concurrent.futures. It is not public, so it may be missing.
    """

    def others() -> list[threading.Thread]:
        ending = threading.current_thread(), threading.main_thread()
        return [each for each in threading.enumerate() if not (each.daemon or each in ending)]

    def call_last() -> None:
        while living := others():
            living[0].join()
        function()

    def call() -> None:
        multiprocessing = sys.modules.get("multiprocessing")
        if not others():
            function()
        elif multiprocessing is not None and multiprocessing.parent_process() is not None:
            with suppress(RuntimeError):  # a forked child calls no exit handlers. Any other does
                threading.Thread(target=call_last, name="assent-exit", daemon=False).start()

    with suppress(AttributeError, RuntimeError):  # the latter: the main thread has ended already
        threading._register_atexit(call)  # type: ignore[attr-defined]


class Patient(Background):
    """Steps whose task outlasts the end of asyncio.run() by the seconds that `at_exit` returns then."""

    def __init__(
        self, client: Any, make_steps: Callable[[], Steps[None]], name: str, at_exit: Callable[[], float]
    ) -> None:
        super().__init__(client, make_steps, name)
        self._at_exit = at_exit

    def ensure(self) -> None:
        """Starts the steps. It is called only once."""
        if is_awaited(self._client):
            self._task = task = _PatientTask(self._client.lowlevel.run(self._make_steps()), name=self._name)
            task.at_exit = self._at_exit
        else:
            super().ensure()


class _PatientTask(asyncio.Task[None]):
    at_exit: Callable[[], float]

    def cancel(self, msg: Any = None) -> bool:
        """Only the end of a program cancels tasks while their loop stands. It then runs the loop for them."""
        loop = self.get_loop()
        if self.done() or loop.is_running() or loop.is_closed() or (seconds := self.at_exit()) <= 0:
            return super().cancel(msg)
        loop.call_later(seconds, super().cancel, msg)
        return True
