"""While no client is connected, a proxy does its periodic work only every three seconds."""

import asyncio
from collections.abc import Callable, Coroutine
from contextlib import suppress
from typing import Final

PAUSE_SECONDS: Final = 3.0
IDLE_BEATS: Final = 2  # standby begins after this many, so that a script of short calls does not toggle it


class Standby:
    """Owned by the proxy. Without a server, which sets `has_clients`, the proxy is never on standby."""

    def __init__(self) -> None:
        self.has_clients: Callable[[], bool] = lambda: True
        self._idle_beats = 0
        self._begun, self._ended = asyncio.Event(), asyncio.Event()
        self._ended.set()

    @property
    def is_on(self) -> bool:
        return self._begun.is_set()

    def note_beat(self, *, is_in_touch: bool) -> None:
        """A proxy that gets no answers leaves standby, so that it soon knows what has happened."""
        if self.has_clients() or not is_in_touch:
            self.end()
            return
        self._idle_beats += 1
        if self._idle_beats >= IDLE_BEATS:
            self._ended.clear()
            self._begun.set()

    def end(self) -> None:
        self._idle_beats = 0
        self._begun.clear()
        self._ended.set()

    async def sleep(self, seconds: float) -> None:
        """On standby, sleeps for PAUSE_SECONDS instead, or until the standby ends."""
        if not self.is_on:
            await asyncio.sleep(seconds)
            return
        with suppress(TimeoutError):
            async with asyncio.timeout(PAUSE_SECONDS):
                await self._ended.wait()

    async def run_while_off(self, work: Callable[[], Coroutine[None, None, None]]) -> None:
        """Cancels `work` when a standby begins, and starts it again afterwards."""
        while True:
            await self._ended.wait()
            async with asyncio.TaskGroup() as tasks:
                working = tasks.create_task(work())
                await self._begun.wait()
                working.cancel()
