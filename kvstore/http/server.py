"""Runs the application behind a socket. Time and memory for each client are bounded."""

import asyncio
import socket
from collections.abc import Sequence
from functools import partial
from typing import Any, Final

import uvicorn
from uvicorn.protocols.http.h11_impl import H11Protocol
lazy from starlette.types import ASGIApp

from kvstore.process.proxies import forms_of
lazy from kvstore.process.tls import Certificate

MAX_CONNECTIONS: Final = 256
MAX_SECONDS: Final = 30.0  # from one answer on a connection to the end of the next one
IDLE_SECONDS: Final = 20  # a connection stays open for the next request
HANDSHAKE_SECONDS: Final = 10.0
RENEWAL_SECONDS: Final = 1.0  # between two checks of the certificate files
_END_SECONDS: Final = 1


class BoundedProtocol(H11Protocol):
    """Ends a connection whose client sends or reads too slowly."""

    def connection_made(self, transport: Any) -> None:
        super().connection_made(transport)
        self._bound = self.loop.call_later(MAX_SECONDS, transport.abort)
        if len(self.connections) > MAX_CONNECTIONS:
            transport.abort()

    def connection_lost(self, exc: Exception | None) -> None:
        self._bound.cancel()
        super().connection_lost(exc)

    def on_response_complete(self) -> None:
        self._bound.cancel()
        self._bound = self.loop.call_later(MAX_SECONDS, self.transport.abort)
        super().on_response_complete()


class Handshake(asyncio.Protocol):
    """Begins TLS, and hands the connection on. With uvicorn's own TLS, nothing would bound the unfinished
    handshakes, and a renewed certificate would need a restart."""

    def __init__(
        self, certificate: Certificate, begun: dict[asyncio.Task[None], None], **of_http: Any
    ) -> None:
        self._certificate = certificate
        self._begun = begun  # the unfinished handshakes of the server, the oldest first
        self._of_http = of_http
        self._early = b""  # what came together with the end of the handshake

    def connection_made(self, transport: Any) -> None:
        if len(self._begun) >= MAX_CONNECTIONS:
            del self._begun[oldest := next(iter(self._begun))]
            oldest.cancel()
        task = asyncio.create_task(self._shake(transport))  # it begins before anything is read
        self._begun[task] = None
        task.add_done_callback(partial(self._end, transport))

    def data_received(self, data: bytes) -> None:
        self._early += data

    async def _shake(self, transport: Any) -> None:
        secured = await asyncio.get_running_loop().start_tls(
            transport,
            self,
            self._certificate.context,
            server_side=True,
            ssl_handshake_timeout=HANDSHAKE_SECONDS,
        )
        if secured is None or secured.is_closing() or transport.is_closing():
            raise ConnectionResetError
        http = BoundedProtocol(**self._of_http)
        secured.set_protocol(http)
        http.connection_made(secured)
        if self._early:
            http.data_received(self._early)

    def _end(self, transport: Any, task: asyncio.Task[None]) -> None:
        self._begun.pop(task, None)
        if task.cancelled() or task.exception():
            transport.abort()


async def serve(
    app: ASGIApp,
    listener: socket.socket,
    stopping: asyncio.Event,
    certificate: Certificate | None = None,
    proxies: Sequence[str] = (),
) -> None:
    """Serves until `stopping` is set, or a signal comes. The `proxies` are addresses and networks whose
    X-Forwarded-For and X-Forwarded-Proto are believed."""
    protocol: Any = BoundedProtocol if certificate is None else partial(Handshake, certificate, {})
    config = uvicorn.Config(
        app,
        http=protocol,
        ws="none",
        lifespan="off",
        interface="asgi3",
        log_config=None,
        log_level="error",
        access_log=False,
        proxy_headers=bool(proxies),
        forwarded_allow_ips=[form for each in proxies for form in forms_of(each)],
        server_header=False,
        backlog=MAX_CONNECTIONS,  # asyncio accepts this many at once, before any of them can be refused
        timeout_keep_alive=IDLE_SECONDS,
        timeout_graceful_shutdown=_END_SECONDS,
    )
    server = uvicorn.Server(config)

    async def end() -> None:
        await stopping.wait()
        server.should_exit = True

    async def renew() -> None:
        while certificate is not None:
            await asyncio.sleep(RENEWAL_SECONDS)
            certificate.renew()

    ending, renewing = asyncio.create_task(end()), asyncio.create_task(renew())
    await server.serve(sockets=[listener])
    ending.cancel()
    renewing.cancel()
