"""What `AsyncClient.under()` returns: a client of a part of the store.

May know: the client of the whole store. Keys are translated in `client/prefixed_view.py`.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any

from kvstore.client.aio.client import AsyncClient
from kvstore.client.aio.watch import AsyncWatch
from kvstore.client.calls import Call
from kvstore.client.prefixed_view import Part, copy_under
from kvstore.client.watch import Watch


class AsyncClientOfPart(AsyncClient):
    """Has the methods of `AsyncClient`, and shares all its state with the underlying client."""

    __slots__ = ("_part", "_whole")  # the only attributes that are not shared

    def __init__(self, client: AsyncClient, path: str | bytes) -> None:
        self.__dict__ = client.__dict__
        self._whole = client
        self._part = Part(path)

    def __reduce__(self) -> tuple[Callable[..., Any], tuple[Any, ...]]:
        """A copy has its own connection, just like a copy of the underlying client."""
        return copy_under, (*self._whole.__reduce__(), self._part.path)

    def under(self, path: str | bytes) -> AsyncClient:
        return self._whole.under(self._part.path + Part(path).path)

    async def close(self) -> None:
        await self._whole.close()

    def _ask(self, call: Call, timeout_seconds: float | None) -> asyncio.Future[Any]:
        return self._whole._ask(self._part.whole(call), timeout_seconds)

    def _follow(self, watch: Watch, *options: Any) -> AsyncWatch:
        watch.move_to(self._part)
        return self._whole._follow(watch, *options)
