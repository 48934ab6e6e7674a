"""One way to call recipes of both clients, so that each test runs with both.

`do(recipe.add, 3)` blocks with a Client. With an AsyncClient it runs the coroutine in another thread's event
loop, and blocks until the result is there.
"""

import asyncio
import inspect
import threading
from contextlib import contextmanager
from types import SimpleNamespace
lazy from concurrent.futures import Future

from kvstore.client import AsyncClient, Client
from kvstore.client.ops.paths import bare_name

WAIT_SECONDS = 20.0
CLIENTS = {"threads": Client, "asyncio": AsyncClient}


class NoClient:
    """For recipes whose steps a test takes itself."""

    lowlevel = SimpleNamespace(timeout_seconds=5.0, unchecked=bare_name)


class EitherClient:
    """Owns the event loop and all clients of a test."""

    def __init__(self, name, endpoints):
        self.is_awaited = name == "asyncio"
        self._make = CLIENTS[name]
        self._endpoints = endpoints
        self._clients = []
        if self.is_awaited:
            self._loop = asyncio.new_event_loop()
            self._thread = threading.Thread(target=self._loop.run_forever, daemon=True)
            self._thread.start()

    def client(self, endpoints=None, **options):
        client = self._make(endpoints or self._endpoints, **options)
        self._clients.append(client)
        return client

    def begin(self, function, *arguments, **options):
        """Returns a future of what the function does meanwhile."""
        if self.is_awaited:

            async def work():
                result = function(*arguments, **options)
                return await result if inspect.isawaitable(result) else result

            return asyncio.run_coroutine_threadsafe(work(), self._loop)
        return in_thread(function, *arguments, **options)

    def do(self, function, *arguments, **options):
        if self.is_awaited:
            return self.begin(function, *arguments, **options).result(WAIT_SECONDS)
        return function(*arguments, **options)

    @contextmanager
    def holding(self, recipe):
        """As `with recipe`, in the thread or task of the caller's choice: one that ends with the block."""
        held = self.do(recipe.acquire)
        try:
            yield held
        finally:
            self.do(held.release)

    def within(self, recipe, body):
        """Begins `with recipe`, and returns a future of what the body returns."""
        if self.is_awaited:

            async def work():
                async with recipe as held:
                    return await asyncio.to_thread(body, held)

            return self.begin(work)

        def block():
            with recipe as held:
                return body(held)

        return in_thread(block)

    def close(self):
        for client in self._clients:
            self.do(client.close)
        if self.is_awaited:
            self._loop.call_soon_threadsafe(self._loop.stop)
            self._thread.join(WAIT_SECONDS)
            self._loop.close()


def in_thread(function, *arguments, **options):

    future = Future()

    def work():
        try:
            future.set_result(function(*arguments, **options))
        except BaseException as error:
            future.set_exception(error)

    threading.Thread(target=work, daemon=True).start()
    return future
