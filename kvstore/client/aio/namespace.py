"""What `AsyncClient.under()` returns: a client of a part of the store.

May know: the client of the whole store. Keys are translated in `client/ops/namespace.py`.
"""

import asyncio
from typing import Any

from kvstore.client.aio.client import AsyncClient
from kvstore.client.aio.watch import AsyncWatch
from kvstore.client.arguments import Seconds
from kvstore.client.common.namespace import OfPart
from kvstore.client.engine.watching.manager import Watch
from kvstore.client.ops.call import Call
from kvstore.client.ops.kv import Consistency
from kvstore.client.ops.namespace import consistency_of, has_keys
from kvstore.client.ops.paths import check


class AsyncClientOfPart(OfPart[AsyncClient], AsyncClient):
    """Has the methods of `AsyncClient`."""

    __slots__ = ("_checking", "_waiting")  # these are not shared either

    def __init__(self, client: AsyncClient, path: str | bytes) -> None:
        super().__init__(client, path)
        self._checking: asyncio.Task[None] | None = None
        self._waiting: list[tuple[Call, Seconds | None, asyncio.Future[Any]]] = []  # for `_checking`

    async def close(self) -> None:
        await self._whole.close()

    def _ask(self, call: Call, timeout_seconds: Seconds | None) -> asyncio.Future[Any]:
        call = self._part.whole(call)
        if not self._unchecked or not has_keys(call):
            return self._whole._ask(call, timeout_seconds)
        loop = self._check_path(consistency_of(call), timeout_seconds).get_loop()
        future = self._whole._future_of(call, loop)
        self._waiting.append((call, timeout_seconds, future))
        return future

    def _check_path(self, consistency: Consistency, timeout_seconds: Seconds | None) -> asyncio.Task[None]:
        """Begins the check of the path, unless it is under way."""
        loop = self._whole._running_loop()
        if self._checking is None or self._checking.get_loop() is not loop:
            steps = check(self._unchecked, consistency)
            self._checking = loop.create_task(self._whole.lowlevel.run(steps, timeout_seconds))
            self._waiting = []
            self._checking.add_done_callback(self._on_checked)
        return self._checking

    def _on_checked(self, checking: asyncio.Task[None]) -> None:
        """Sends the calls that have waited, in their order, or ends them as the check has ended."""
        waiting, self._waiting, self._checking = self._waiting, [], None
        if not checking.cancelled() and checking.exception() is None:
            self._unchecked = b""
        for call, timeout_seconds, future in waiting:
            if future.cancelled():
                continue
            try:
                checking.result()
                self._whole._submit(call, timeout_seconds)
            except asyncio.CancelledError:
                future.cancel()
            except Exception as error:
                future.set_exception(error)

    def _follow(self, watch: Watch, timeout_seconds: Seconds | None, *functions: Any) -> AsyncWatch:
        watch.move_to(self._part)
        following = self._whole._follow(watch, timeout_seconds, *functions)
        if self._unchecked:
            following._check = lambda: asyncio.shield(self._check_path("linearizable", timeout_seconds))
        return following
