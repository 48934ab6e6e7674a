"""The server of the page, with a store that has something of everything."""

import asyncio
import json
import socket
import threading
import time
from contextlib import AsyncExitStack, suppress
from typing import Any

from starlette.applications import Starlette
from starlette.responses import JSONResponse
from starlette.routing import BaseRoute, Mount, Route
from starlette.staticfiles import StaticFiles

from kvstore.client import AsyncClient
from kvstore.client.aio.acting_for_user import ActingClient
from kvstore.http.monitor.observation_types import SeenNode
from kvstore.http.server import serve
from kvstore.http.ui.changes_as_json import changes_routes
from kvstore.http.ui.download import download_routes
from kvstore.http.ui.job_finder import Finder
from kvstore.http.ui.jobs import jobs_readings, jobs_routes
from kvstore.http.ui.overview_data import overview
from kvstore.http.ui.own_rights import OwnRights
from kvstore.http.ui.request_protection import Protection
from kvstore.http.ui.store_as_json import store_routes
from kvstore.http.ui.usage_as_json import usage_routes
from tests.unit.kvstore.client.fake_server import FakeCluster
from tests.unit.project.tree import ROOT

NO_LOGIN = {"has_login": False, "user": None, "shows_store": True, "may_edit": False}
MANY = 450  # keys in one folder: three pages
ODD_MESSAGE = "<img src=x onerror=alert(1)>\u202e tidy up"
ODD_NAMES = ("<img src=x onerror=alert(1)>", "new\nline", "\u202egnp.exe", "עברית", " ", "a?b=c&d#e%20", "\0")


async def fill(client: AsyncClient, stack: AsyncExitStack) -> None:
    """Stores keys, and holds leases and locks until the end of the stack."""
    for workers in (4, 8, 12):
        settings = {"workers": workers, "id": 12345678901234567890, "hosts": ["db-1", "db-2"]}
        await client.put("/app/config", json.dumps(settings))
    await client.put("/app/motd", "".join(f"line {number}\n" for number in range(40)))
    await client.put("/app/motd", "".join(f"line {number}\n" for number in range(40) if number != 20))
    await client.put("/app/config/db", "postgres://db-1/app")
    await client.put("/app/old", "1")
    await client.delete("/app/old")
    await client.put("/app/icon.png", bytes(range(256)))
    await client.put("/app/log", "é" * 100_000)
    await client.put("consul-key", "no slash")
    await asyncio.gather(*(client.put(f"/orders/{number:04}", str(number)) for number in range(MANY)))
    await asyncio.gather(*(client.put(f"/uploads/{name}", name) for name in ODD_NAMES))
    await client.put(b"/uploads/\xff\xfe", b"\xff\xfe")
    lease = await stack.enter_async_context(client.lease(60))
    for port in (80, 81):
        await client.put(f"/services/web/10.0.0.7:{port}", "", lease=lease)
    leadership = await client.election("/app/leader").campaign("web-1, process 4711")
    stack.push_async_callback(leadership.resign)
    for name in ("web-2, process 12", "web-3, process 815"):
        waiting = asyncio.create_task(client.election("/app/leader").campaign(name))
        stack.push_async_callback(_end, waiting)
        while name.encode() not in [each.value for each in (await client.prefix("/app/leader/")).items]:
            await asyncio.sleep(0.01)
    await stack.enter_async_context(client.lock("/locks/report"))


async def _end(task: asyncio.Task[Any]) -> None:
    task.cancel()
    with suppress(asyncio.CancelledError):
        await task


class StoreServer:
    """Used in a `with` statement. Below the path "viewer/" the page has the rights of a user."""

    def __init__(self, size: int = 1) -> None:
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.address = f"http://127.0.0.1:{self._listener.getsockname()[1]}/"
        self._cluster = FakeCluster(size)
        self._thread = threading.Thread(target=asyncio.run, args=(self._serve(),))
        self._is_ready = threading.Event()

    async def attend(self) -> None:
        statuses = [await self.client.status(endpoint) for endpoint in self._cluster.endpoints]
        self.nodes = [
            SeenNode(each.node, each.client_endpoint, each, {}, time.time(), 0.001) for each in statuses
        ]

    async def _overview(self, _: object) -> JSONResponse:
        await self.attend()
        return JSONResponse(overview(self.nodes, [], [], time.time(), shows_store=True))

    def _routes(self, client: AsyncClient, user: str = "") -> list[BaseRoute]:
        page = Mount("/", StaticFiles(directory=ROOT / "kvstore/http/ui/page", html=True))
        return [
            Route("/api/cluster", self._overview),
            Route("/api/session", lambda _: JSONResponse(NO_LOGIN)),
            *store_routes(client, self, user=user),
            *changes_routes(client, user=user),
            *download_routes(client),
            *jobs_routes(jobs_readings(client, Finder(client, OwnRights(client, user)))),
            *usage_routes(client, self, user=user),
            page,
        ]

    async def _serve(self) -> None:
        self._loop, self._stopping = asyncio.get_running_loop(), asyncio.Event()
        self._cluster.tell_time(time.time() - 600)
        async with AsyncClient(self._cluster.endpoints) as self.client, AsyncExitStack() as stack:
            await self.attend()
            await self._make_a_mistake()
            await fill(self.client, stack)
            await self.attend()
            added = await self.client.users.add("viewer", read="/app")
            viewer = Mount("/viewer", routes=self._routes(ActingClient(self.client, added.number), "viewer"))
            app = Starlette(routes=[viewer, *self._routes(self.client)])
            self._is_ready.set()
            await serve(Protection(app), self._listener, self._stopping)

    async def _make_a_mistake(self) -> None:
        """The kept path /shop is there ten minutes ago, and deleted five minutes later. All else is
        compacted."""
        await self.client.history.keep("/shop", 86_400)
        deploy = ActingClient(self.client, (await self.client.users.add("deploy", write="/")).number)
        await deploy.put("/shop/prices/tea", "3.50", message="winter prices")
        await deploy.put("/shop/open", "yes")
        self.mistake_at = time.time() - 300
        self._cluster.tell_time(self.mistake_at)
        await self.client.compact((await deploy.delete_tree("/shop", message=ODD_MESSAGE)).revision)
        self._cluster.tell_time(time.time())

    def put(self, key: str, value: str) -> None:
        async def change() -> None:
            await self.client.put(key, value)

        asyncio.run_coroutine_threadsafe(change(), self._loop).result(10)

    def purge(self, key: str) -> None:
        async def change() -> None:
            await self.client.history.purge(key)

        asyncio.run_coroutine_threadsafe(change(), self._loop).result(30)

    def __enter__(self) -> StoreServer:
        self._cluster.__enter__()
        self._thread.start()
        assert self._is_ready.wait(30)
        return self

    def __exit__(self, *_: object) -> None:
        self._loop.call_soon_threadsafe(self._stopping.set)
        self._thread.join()
        self._cluster.__exit__()
