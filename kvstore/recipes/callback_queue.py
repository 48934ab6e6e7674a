"""The calls of a program's `on_change`: one at a time and in order, whichever thread or task has them.

May know: threads, tasks and steps. Calls that an interrupt or the end of an event loop has left are made by
whoever comes next.
"""

import asyncio
import threading
from collections import deque
from collections.abc import Callable, Iterable
from typing import Any

from kvstore.client.fork import register
from kvstore.client.steps import Steps
from kvstore.recipes.background_steps import CallBack


class _Turn:
    """The right of one thread or task to make the calls."""

    def __init__(self) -> None:
        loop = asyncio._get_running_loop()
        self.task = None if loop is None else asyncio.current_task(loop)
        self.thread = threading.current_thread()

    def has_lost_its_loop(self) -> bool:
        return self.task is not None and not self.task.get_loop().is_running()


class CallbackQueue:
    """Owned by one cache, which adds only while it would have called. So few calls wait."""

    def __init__(self, function: Callable[[Any], object] | None) -> None:
        self._function = function
        self._waiting: deque[object] = deque()
        self._turn: _Turn | None = None
        self._lock = threading.Lock()  # for both
        register(self)

    def _on_fork(self) -> None:
        self._lock, self._turn = threading.Lock(), None

    def _on_exit(self) -> None:
        pass

    def is_caller(self) -> bool:
        """True inside the program's function."""
        turn = self._turn
        return turn is not None and vars(turn) == vars(_Turn())

    def tell(self, arguments: Iterable[object] = ()) -> Steps[None]:
        """Makes a call for each argument, or leaves that to the thread or task that is inside a call."""
        if self._function is None:
            return
        own = _Turn()
        with self._lock:
            self._waiting.extend(arguments)
            if self._turn is None or self._turn.has_lost_its_loop():
                self._turn = own
        try:
            while True:
                with self._lock:
                    if self._turn is not own:
                        return
                    if not self._waiting:
                        self._turn = None
                        return
                    argument = self._waiting.popleft()
                yield CallBack("on_change", self._function, argument)
        finally:
            if self._turn is own:
                self._turn = None
