"""The application behind a real socket, and a visitor that keeps its cookie as a browser would."""

import asyncio
import json
import socket
import ssl
import threading
from collections.abc import Sequence
from http.client import HTTPConnection, HTTPSConnection
from pathlib import Path
from typing import Any, NamedTuple

from kvstore.client import AsyncClient
from kvstore.http.app import App
from kvstore.http.server import serve
from kvstore.http.ui.request_protection import Protection
from kvstore.process.tls import Certificate
from kvstore.system.key_files import ClientKeys

CERTIFICATES = Path(__file__).parents[3] / "unit/kvstore/etcd/certificates"
PASSWORD = "correct horse"
WAIT_SECONDS = 30.0


class Reply(NamedTuple):
    status: int
    body: Any
    cookie: str

    @property
    def refusal(self) -> tuple[int, str]:
        return self.status, self.body.get("reason", "")


class Browser:
    def __init__(self, port: int, *, has_tls: bool = False, headers: dict[str, str] | None = None) -> None:
        self.port, self.has_tls, self.headers = port, has_tls, dict(headers or {})

    def connect(self) -> HTTPConnection:
        if not self.has_tls:
            return HTTPConnection("127.0.0.1", self.port, timeout=WAIT_SECONDS)
        context = ssl.create_default_context(cafile=CERTIFICATES / "authority.pem")
        return HTTPSConnection("127.0.0.1", self.port, timeout=WAIT_SECONDS, context=context)

    def ask(self, path: str, body: Any = None, headers: dict[str, str] | None = None) -> Reply:
        """With a `body`, it is a POST. A path without a first slash is below /api."""
        sent = {"content-type": "application/json", **self.headers, **(headers or {})}
        data = body if isinstance(body, bytes | None) else json.dumps(body)
        connection = self.connect()
        try:
            target = path if path.startswith("/") else f"/api/{path}"
            connection.request("GET" if body is None else "POST", target, data, sent)
            response = connection.getresponse()
            text = response.read().decode()
        finally:
            connection.close()
        is_json = response.getheader("content-type") == "application/json"
        return Reply(
            response.status, json.loads(text) if is_json else text, response.getheader("set-cookie", "")
        )

    def ok(self, path: str, body: Any = None) -> Any:
        reply = self.ask(path, body)
        assert reply.status == 200, (path, reply.body)
        return reply.body

    def log_in(self, user: str, password: str = PASSWORD) -> Reply:
        reply = self.ask("login", {"user": user, "password": password})
        if reply.status == 200:
            self.headers |= {"cookie": reply.cookie.partition(";")[0], "x-csrf-token": reply.body["csrf"]}
        return reply


class Site:
    """Used in a `with` statement. `policy` is for the App."""

    def __init__(
        self,
        endpoints: Sequence[str],
        keys: ClientKeys,
        certificate: Certificate | None = None,
        proxies: Sequence[str] = (),
        listener: socket.socket | None = None,
        **policy: Any,
    ) -> None:
        self._listener = listener or socket.create_server(("127.0.0.1", 0))
        self.port = self._listener.getsockname()[1]
        self._has_tls = certificate is not None
        self._is_ready = threading.Event()

        async def run() -> None:
            self._loop, self._stopping = asyncio.get_running_loop(), asyncio.Event()
            async with AsyncClient(endpoints, keys=keys, timeout_seconds=WAIT_SECONDS) as client:
                self.app = App(client, endpoints, user=keys.name, **policy).routes()
                self._is_ready.set()
                await serve(Protection(self.app), self._listener, self._stopping, certificate, proxies)

        self._thread = threading.Thread(target=asyncio.run, args=(run(),))

    def browser(self, user: str = "", headers: dict[str, str] | None = None) -> Browser:
        browser = Browser(self.port, has_tls=self._has_tls, headers=headers)
        if user:
            assert browser.log_in(user).status == 200
        return browser

    def __enter__(self) -> Site:
        self._thread.start()
        assert self._is_ready.wait(WAIT_SECONDS)
        return self

    def __exit__(self, *_: object) -> None:
        self._loop.call_soon_threadsafe(self._stopping.set)
        self._thread.join()
