"""The server of the page, with pretended clusters in the place of a real one."""

import asyncio
import socket
import threading
import time
from collections.abc import Callable
from types import SimpleNamespace

from kvstore.client import AsyncClient
from kvstore.http.app import App
from kvstore.http.server import serve
from kvstore.http.ui.request_protection import Protection
from tests.system.web.pretended_clusters import PretendedCluster, all_well


class PretendedObserver:
    """Has what a cluster looks like at each moment, from a function of the time."""

    def __init__(self) -> None:
        self.cluster: Callable[[float], PretendedCluster] = all_well
        self.watched_since: float | None = None

    async def attend(self) -> None:
        seen = self.cluster(time.time())
        self.nodes, self.timeline = seen.nodes, seen.happenings
        self.rates = SimpleNamespace(seconds=seen.seconds)


class PageServer:
    """Used in a `with` statement."""

    def __init__(self, port: int = 0, *, closed_because: str = "") -> None:
        self.observer = PretendedObserver()
        self._closed_because = closed_because
        self._listener = socket.create_server(("127.0.0.1", port))
        self.port = self._listener.getsockname()[1]
        self.address = f"http://127.0.0.1:{self.port}/"
        self._thread = threading.Thread(target=asyncio.run, args=(self._serve(),))
        self._is_ready = threading.Event()

    async def _serve(self) -> None:
        self._loop, self._stopping = asyncio.get_running_loop(), asyncio.Event()
        with socket.socket() as nobody:  # a port that is ours, and at which no node is ever asked
            nobody.bind(("127.0.0.1", 0))
            endpoints = [f"tcp://127.0.0.1:{nobody.getsockname()[1]}"]
            async with AsyncClient(endpoints) as client:
                app = App(client, endpoints, closed_because=self._closed_because)
                app.observer = self.observer
                self._is_ready.set()
                await serve(Protection(app.routes()), self._listener, self._stopping)

    def __enter__(self) -> PageServer:
        self._thread.start()
        assert self._is_ready.wait(30)
        return self

    def __exit__(self, *_: object) -> None:
        self._loop.call_soon_threadsafe(self._stopping.set)
        self._thread.join()
