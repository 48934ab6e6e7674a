"""The two clients of the library, `Client` and `AsyncClient`, awaited in the same way.

Knows the library's documented methods. A call is a function of the client: `face.ask(lambda client:
client.put("/a", "b"))`. With the client that blocks it runs on a thread, as in a program with threads.
"""

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import Any

from kvstore.client import AsyncClient, Client
from kvstore.client.results import WatchBatch
from tests.harness.balancer import confine

TIMEOUT_SECONDS = 4.0
_USUAL = {"timeout_seconds": TIMEOUT_SECONDS}
Instead = Callable[[str], str] | None  # where a client gets to when it connects to an advertised endpoint


def _confined(client: Any, instead: Instead) -> Any:
    return client if instead is None else confine(client, instead)


class Face(ABC):
    """One client. Owned by its process, and used by several workers at once."""

    is_etcd = is_json = False

    @abstractmethod
    async def ask(self, call: Callable[[Any], Any]) -> Any:
        """Returns what the call does, or raises its error."""

    @abstractmethod
    async def next_batch(self, watch: Any, seconds: float) -> WatchBatch | None:
        """The next batch of a watch, or None if none comes in time."""

    @abstractmethod
    async def close(self) -> None:
        """Ends the client."""


class BlockingFace(Face):
    def __init__(
        self, endpoints: Sequence[str], pool: ThreadPoolExecutor, instead: Instead = None, **options: Any
    ) -> None:
        self._client = _confined(Client(endpoints, **_USUAL | options), instead)
        self._pool = pool

    async def ask(self, call: Callable[[Any], Any]) -> Any:
        return await asyncio.get_running_loop().run_in_executor(self._pool, call, self._client)

    async def next_batch(self, watch: Any, seconds: float) -> WatchBatch | None:
        batch: WatchBatch | None = await self.ask(lambda _: watch.next(seconds))
        return batch

    async def close(self) -> None:
        await self.ask(lambda client: client.close())


class AsyncFace(Face):
    def __init__(self, endpoints: Sequence[str], instead: Instead = None, **options: Any) -> None:
        self._client = _confined(AsyncClient(endpoints, **_USUAL | options), instead)

    async def ask(self, call: Callable[[Any], Any]) -> Any:
        return await call(self._client)

    async def next_batch(self, watch: Any, seconds: float) -> WatchBatch | None:
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                batch: WatchBatch | None = await anext(watch, None)
                return batch
        return None

    async def close(self) -> None:
        await self._client.close()
