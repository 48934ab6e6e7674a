"""One connection of HTTP/1.1: turns what the library h11 reads into exchanges for the JSON gateway.

The requests of a connection are answered in order, as HTTP/1.1 requires.
"""

import asyncio
from http import HTTPStatus
from time import gmtime, strftime
from typing import Any, Final

lazy import h11

from kvstore.etcd.errors import STOPPED, Refusal
from kvstore.etcd.server.connection import SILENCE_SECONDS, Connection
from kvstore.etcd.server.json_gateway import Exchange, Gateway, Headers, last_line
from kvstore.etcd.unread import Unread

MAX_HEADER_BYTES: Final = 1 << 20  # per request, as in Go
MAX_UNREAD_BYTES: Final = 1 << 18  # of a request's body, before the client has to wait


class Http1Exchange(Exchange):
    """One request and its response. Owned by its connection."""

    def __init__(self, connection: Http1Protocol, request: h11.Request) -> None:
        self.certified_name = connection.certified_name
        self.address = connection.address
        self.verb = request.method.decode("ascii")
        self.path = request.target.decode("ascii")
        fields = reversed(request.headers)  # the first value of a name counts
        self.headers = {name.decode("ascii"): value.decode("latin-1") for name, value in fields}
        self.connection = self._connection = connection

    async def receive(self, kept_bytes: int) -> bytes:
        event = await self._connection.next_event()
        return bytes(event.data) if isinstance(event, h11.Data) else b""

    async def begin(self, status: int, headers: Headers) -> None:
        date = ("Date", strftime("%a, %d %b %Y %H:%M:%S GMT", gmtime()))
        phrase = HTTPStatus(status).phrase.encode()
        self._connection.emit(h11.Response(status_code=status, headers=[*headers, date], reason=phrase))

    async def send(self, data: bytes) -> None:
        self._connection.emit(h11.Data(data=data))
        await self._connection.room()


class Http1Protocol(Connection):
    """Serves one client until either side closes the connection."""

    def __init__(self, others: set[Connection], unread: Unread, gateway: Gateway) -> None:
        super().__init__(others, unread)
        self._gateway = gateway
        self._state = h11.Connection(h11.SERVER, max_incomplete_event_size=MAX_HEADER_BYTES)
        self._news = asyncio.Event()  # the client has sent something, or has ended its side
        self._room = asyncio.Event()  # cleared while the client reads too slowly
        self._room.set()
        self._unread_bytes = 0
        self._output: list[bytes] = []
        self._is_stopping = False
        self._exchange: Http1Exchange | None = None  # the one being answered

    # -- called by the transport -------------------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        self._serving = asyncio.get_running_loop().create_task(self._serve())

    def data_received(self, data: bytes) -> None:
        self._state.receive_data(data)
        self._news.set()
        self._unread_bytes += len(data)
        if self._unread_bytes > MAX_UNREAD_BYTES:
            self.transport.pause_reading()

    def eof_received(self) -> bool:
        """A client that has disconnected looks the same as one that has only closed its sending side."""
        self._state.receive_data(b"")
        self._news.set()
        if self._exchange is not None and self._exchange.is_stream:
            self._serving.cancel()
        # True keeps the connection open for the response. TLS does not allow that: it closes both sides.
        return self.transport.get_extra_info("sslcontext") is None

    def connection_lost(self, error: Exception | None) -> None:
        super().connection_lost(error)
        self._serving.cancel()

    def pause_writing(self) -> None:
        self._room.clear()
        self.note_backlog(is_backed_up=True)

    def resume_writing(self) -> None:
        self._room.set()
        self.note_backlog(is_backed_up=False)
        self.stuck_looks = 0

    # -- called by the server ----------------------------------------------------------------------------

    def stop(self) -> None:
        """Ends the connection: at once if it is idle, and otherwise after the response."""
        self._is_stopping = True
        if self._exchange is None or self._exchange.is_stream:
            if self._state.our_state is h11.SEND_BODY:
                self.emit(h11.Data(data=last_line(Refusal(*STOPPED))))
                self.emit(h11.EndOfMessage())
            self._serving.cancel()

    # -- called by the exchange --------------------------------------------------------------------------

    async def next_event(self) -> Any:
        """Returns the next event of h11, or None if the client has gone."""
        while (event := self._state.next_event()) is h11.NEED_DATA:
            if self._state.they_are_waiting_for_100_continue:
                self.emit(h11.InformationalResponse(status_code=100, headers=[]))
            self._unread_bytes = 0
            self.transport.resume_reading()
            self._news.clear()
            async with asyncio.timeout(self._read_timeout_seconds()):
                await self._news.wait()
        return event

    def _read_timeout_seconds(self) -> float | None:
        """Returns how long the client may pause. Between requests, there is no limit.

        The gateway has a rule of its own for the body that it reads.
        """
        is_between = self._state.their_state is h11.IDLE and not self._state.trailing_data[0]
        return None if is_between or self._exchange is not None else SILENCE_SECONDS

    def emit(self, event: h11.Event) -> None:
        """Sends an event. The headers are written together with the first part of the body."""
        self._output.append(self._state.send(event) or b"")
        if not isinstance(event, h11.Response):
            self.transport.write(b"".join(self._output))
            self._output.clear()

    async def room(self) -> None:
        if self.transport.is_closing():
            await asyncio.sleep(0)  # The task is cancelled, but notices that only at an await.
        await self._room.wait()

    # -- the task ----------------------------------------------------------------------------------------

    async def _serve(self) -> None:
        try:
            while not self._is_stopping and isinstance(request := await self.next_event(), h11.Request):
                self._exchange = Http1Exchange(self, request)
                await self._gateway.answer(self._exchange)
                self.emit(h11.EndOfMessage())
                self._exchange = None
                while self._state.their_state is h11.SEND_BODY:  # the response did not need all of it
                    await self.next_event()
                if h11.MUST_CLOSE in (self._state.our_state, self._state.their_state):
                    break
                self._state.start_next_cycle()
        except h11.RemoteProtocolError as error:
            self._refuse(error)
        except TimeoutError:
            pass  # the client has begun a request and not ended it
        finally:
            self.transport.close()

    def _refuse(self, error: h11.RemoteProtocolError) -> None:
        if self._state.our_state not in (h11.IDLE, h11.SEND_RESPONSE):
            return  # the response has begun, so only closing the connection can signal the error
        headers = [("Content-Type", "text/plain; charset=utf-8"), ("Connection", "close")]
        self.emit(h11.Response(status_code=error.error_status_hint, headers=headers))
        self.emit(h11.Data(data=f"{error.error_status_hint} {error}".encode()))
        self.emit(h11.EndOfMessage())
