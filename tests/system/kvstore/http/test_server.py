"""The server ends what its clients leave open."""

import asyncio
import socket
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any

import pytest

from kvstore.http import server

WAIT_SECONDS = 20.0
REQUEST = b"GET / HTTP/1.1\r\nHost: localhost\r\n"
SIZE = 64 << 20  # no system keeps as much for a client that does not read


async def answer(scope: Any, receive: Any, send: Callable[[Any], Awaitable[None]]) -> None:
    body = b"x" * SIZE if scope["path"] == "/large" else b"ok"
    length = str(len(body)).encode()
    await send({"type": "http.response.start", "status": 200, "headers": [(b"content-length", length)]})
    await send({"type": "http.response.body", "body": body})


def serving(talk: Callable[[int], Awaitable[None]]) -> None:
    """Runs a server, and `talk` with its port."""

    async def run() -> None:
        stopping = asyncio.Event()
        listener = socket.create_server(("127.0.0.1", 0))
        running = asyncio.create_task(server.serve(answer, listener, stopping))
        try:
            async with asyncio.timeout(WAIT_SECONDS):
                await talk(listener.getsockname()[1])
        finally:
            stopping.set()
            await running

    asyncio.run(run())


class Visitor:
    """A client with one connection."""

    def __init__(self, port: int) -> None:
        self._port = port

    async def __aenter__(self) -> Visitor:
        self._reader, self._writer = await asyncio.open_connection("127.0.0.1", self._port)
        return self

    async def __aexit__(self, *_: object) -> None:
        self._writer.close()
        with suppress(ConnectionError):
            await self._writer.wait_closed()

    async def ask(self) -> None:
        self._writer.write(REQUEST + b"\r\n")
        assert (await self._reader.readuntil(b"ok")).startswith(b"HTTP/1.1 200 OK")

    async def ask_by_half(self) -> None:
        self._writer.write(REQUEST)

    async def await_end(self) -> None:
        with suppress(ConnectionResetError):
            assert await self._reader.read() == b""


def test_a_request_that_does_not_end_is_given_up(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(server, "MAX_SECONDS", 0.5)

    async def talk(port: int) -> None:
        async with Visitor(port) as visitor:
            await visitor.ask()
            await visitor.ask_by_half()
            await visitor.await_end()

    serving(talk)


def test_an_answer_that_nobody_reads_is_given_up(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(server, "MAX_SECONDS", 0.2)
    lost = asyncio.Event()
    end = server.BoundedProtocol.connection_lost
    monkeypatch.setattr(
        server.BoundedProtocol, "connection_lost", lambda self, exc: (end(self, exc), lost.set())
    )

    async def talk(port: int) -> None:
        with socket.create_connection(("127.0.0.1", port)) as client:
            client.sendall(REQUEST.replace(b"/ ", b"/large ") + b"\r\n")
            await lost.wait()

    serving(talk)


def test_too_many_connections_are_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(server, "MAX_CONNECTIONS", 1)

    async def talk(port: int) -> None:
        async with Visitor(port) as first, Visitor(port) as second:
            await first.ask()
            await second.await_end()
            await first.ask()

    serving(talk)
