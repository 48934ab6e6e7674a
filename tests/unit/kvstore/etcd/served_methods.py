"""Methods without a cluster, and a client of gRPC on the package h2: for tests of what is between the two."""

import asyncio
import struct
from collections import defaultdict
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable
from contextlib import closing, suppress
from dataclasses import dataclass, field
from types import SimpleNamespace
from typing import Any

import h2.config
import h2.connection
import h2.events

from kvstore.client import Overloaded
from kvstore.etcd.counters import CallCounters
from kvstore.etcd.errors import FAILED_PRECONDITION, NO_LEADER, Refusal
from kvstore.etcd.method import Caller, LongAnswer, Method
from kvstore.etcd.proto import codec
from kvstore.etcd.proto.messages import KeyValue, PutRequest, PutResponse, RangeResponse, ResponseHeader
from kvstore.etcd.server.connection import Connection
from kvstore.etcd.server.http1 import Http1Protocol
from kvstore.etcd.server.http2 import Http2Protocol
from kvstore.etcd.server.json_gateway import Gateway
from kvstore.etcd.unread import Unread
from tests.harness.waiting import until

WAIT_SECONDS = 30.0
GOAWAY = 7  # the type of this frame


class Desk:
    """What the methods below saw, and when they may go on. It is their proxy."""

    def __init__(self) -> None:
        self.callers: list[Caller] = []
        self.sent = 0  # messages of `talk`
        self.cancelled = 0
        self.may_answer = asyncio.Event()
        self.has_time = False  # for "busy"
        self.traffic = CallCounters()
        self.unread = Unread()
        self.shares = SimpleNamespace(give_way=lambda: asyncio.sleep(0))
        self.on_long: Callable[[], None] = lambda: None  # before a long answer begins

    def answer(self, method: Method, request: Any, caller: Caller) -> Awaitable[Any]:
        return method.answer(self, request, caller)

    begin = answer

    def may_send(self, method: Method, caller: Caller) -> bool:
        return True

    async def answer_when_possible(self, method: Method, request: Any, caller: Caller) -> Any:
        self.has_time = True
        return await method.answer(self, request, caller)

    def converse(self, method: Method, requests: Any, send: Any, caller: Caller) -> Awaitable[None]:
        return method.converse(self, requests, send, caller)


async def echo(desk: Any, request: PutRequest, caller: Caller) -> PutResponse:
    """Answers with the length of the value, as a revision."""
    desk.callers.append(caller)
    if request.key == b"refuse":
        raise Refusal(FAILED_PRECONDITION, "100 % wrong, très")
    if request.key == b"busy" and not desk.has_time:
        raise Overloaded("too much to do")
    if request.key == b"alone":
        raise Refusal(*NO_LEADER)
    if request.key == b"fail":
        raise RuntimeError("a defect")
    if request.key == b"wait":
        try:
            await desk.may_answer.wait()
        except asyncio.CancelledError:
            desk.cancelled += 1
            raise
    return PutResponse(header=ResponseHeader(revision=len(request.value)))


async def talk(
    desk: Any, requests: AsyncIterator[PutRequest], send: Callable[[Any], Awaitable[None]], caller: Caller
) -> None:
    """Echoes each request. "flood" asks for messages without end, and "chorus" for five at once."""
    desk.callers.append(caller)
    try:
        async for request in requests:
            if request.key == b"chorus":
                await asyncio.gather(*(send(request) for _ in range(5)))
                continue
            while True:
                await send(request)
                desk.sent += 1
                if request.key != b"flood":
                    break
    except asyncio.CancelledError:
        desk.cancelled += 1
        raise


PART = codec.encode(RangeResponse(kvs=[KeyValue(key=b"a", value=b"v" * 100_000)]))


async def read_long(desk: Any, request: PutRequest, caller: Caller) -> LongAnswer:
    """Answers with ten parts, of which the key "fail" gets five. With "wait", the rest takes its time."""

    async def parts() -> AsyncGenerator[bytes]:
        try:
            for number in range(10):
                if number == 5 and request.key == b"fail":
                    raise Refusal(FAILED_PRECONDITION, "the rest is gone")
                if number == 5 and request.key == b"wait":
                    await desk.may_answer.wait()
                desk.sent += 1
                yield PART
        except asyncio.CancelledError:
            desk.cancelled += 1
            raise

    desk.on_long()
    return LongAnswer(10 * len(PART), parts())


METHODS = (
    Method("/test.KV/Long", "/v3/long", PutRequest, RangeResponse, read_long),
    Method("/test.KV/Echo", "/v3/echo", PutRequest, PutResponse, echo, is_one_step=True),
    Method("/test.KV/Steps", "/v3/steps", PutRequest, PutResponse, echo),
    Method("/test.KV/Queue", "/v3/queue", PutRequest, PutResponse, echo, may_wait_long=True),
    Method("/test.KV/Talk", "/v3/talk", PutRequest, PutRequest, converse=talk),
)


@dataclass
class Served:
    """A server of these methods, for both versions of HTTP."""

    desk: Desk
    http1_port: int
    http2_port: int
    connections: set[Connection]
    clients: list[GrpcClient] = field(default_factory=list)

    async def connect(self) -> GrpcClient:
        client = GrpcClient(*await asyncio.open_connection("127.0.0.1", self.http2_port))
        self.clients.append(client)
        return client

    async def close(self) -> None:
        for client in self.clients:
            await client.close()
        await until(lambda: not self.connections)


def with_served(scenario: Callable[[Served], Awaitable[None]]) -> None:
    async def main() -> None:
        desk: Any = Desk()
        gateway = Gateway(desk, {method.gateway_path: method for method in METHODS})
        methods = {method.path: method for method in METHODS}
        connections: set[Connection] = set()
        loop = asyncio.get_running_loop()
        http1 = await loop.create_server(
            lambda: Http1Protocol(connections, desk.unread, gateway), "127.0.0.1", 0
        )
        http2 = await loop.create_server(
            lambda: Http2Protocol(connections, desk, methods, gateway), "127.0.0.1", 0
        )
        ports = (server.sockets[0].getsockname()[1] for server in (http1, http2))
        with closing(http1), closing(http2):  # their own blocks would wait for a connection that is stuck
            async with asyncio.timeout(WAIT_SECONDS):
                served = Served(desk, *ports, connections)
                try:
                    await scenario(served)
                finally:
                    await served.close()

    asyncio.run(main())


def framed(message: Any) -> bytes:
    data = codec.encode(message)
    return b"\0" + struct.pack(">I", len(data)) + data


@dataclass
class Answer:
    """What came on one stream until now."""

    headers: dict[str, str] = field(default_factory=dict)  # with the trailers
    data: bytes = b""
    has_ended: bool = False
    reset_code: int | None = None

    @property
    def messages(self) -> list[bytes]:
        found, at = [], 0
        while len(self.data) >= at + 5 and len(self.data) >= (end := at + 5 + self._size(at)):
            found.append(self.data[at + 5 : end])
            at = end
        return found

    def _size(self, at: int) -> int:
        size: int = struct.unpack_from(">I", self.data, at + 1)[0]
        return size

    @property
    def refusal(self) -> tuple[int, str]:
        return int(self.headers["grpc-status"]), self.headers["grpc-message"]


class GrpcClient:
    """One connection. Reads only while somebody waits for an answer."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.answers: defaultdict[int, Answer] = defaultdict(Answer)
        self.is_closing = False  # the server takes no more calls
        self.keeps_windows_shut = False
        self._reader, self._writer = reader, writer
        self._h2 = h2.connection.H2Connection(h2.config.H2Configuration(header_encoding="utf-8"))
        self._h2.initiate_connection()
        self._send()

    def _send(self) -> None:
        self._writer.write(self._h2.data_to_send())

    def begin(self, path: str, **headers: str) -> int:
        """Opens a stream. Underscores in the names of headers stand for hyphens."""
        stream_id = self._h2.get_next_available_stream_id()
        fields = {":method": "POST", ":scheme": "http", ":path": path, ":authority": "localhost"}
        more = {"content-type": "application/grpc", "te": "trailers"}
        more |= {name.replace("_", "-"): value for name, value in headers.items()}
        self._h2.send_headers(stream_id, [*fields.items(), *more.items()])
        self._send()
        return stream_id

    async def send(self, stream_id: int, data: bytes, *, is_last: bool = False) -> None:
        """Waits for room where that is needed."""
        data = memoryview(data)  # or each frame would copy all the rest
        while data:
            room = self._h2.local_flow_control_window(stream_id)
            size = min(room, self._h2.max_outbound_frame_size, len(data))
            if size:
                self._h2.send_data(stream_id, bytes(data[:size]))
                self._send()
                data = data[size:]
            else:
                await self.read()
        if is_last:
            self._h2.end_stream(stream_id)
            self._send()

    def reset(self, stream_id: int) -> None:
        self._h2.reset_stream(stream_id, 8)
        self._send()

    async def call(self, path: str, message: Any, **headers: str) -> Answer:
        stream_id = self.begin(path, **headers)
        await self.send(stream_id, message if isinstance(message, bytes) else framed(message), is_last=True)
        return await self.end_of(stream_id)

    async def end_of(self, stream_id: int) -> Answer:
        answer = self.answers[stream_id]
        while not answer.has_ended:
            await self.read()
        return answer

    async def messages_of(self, stream_id: int, count: int) -> list[bytes]:
        while len(self.answers[stream_id].messages) < count:
            await self.read()
        return self.answers[stream_id].messages

    async def read(self) -> None:
        try:
            head = await self._reader.readexactly(9)
            frame = head + await self._reader.readexactly(int.from_bytes(head[:3]))
        except asyncio.IncompleteReadError:
            raise ConnectionResetError from None
        if head[3] == GOAWAY:  # after which h2 would take nothing
            self.is_closing = True
            return
        for event in self._h2.receive_data(frame):
            self._take(event)
        self._send()

    def _take(self, event: h2.events.Event) -> None:
        if isinstance(event, h2.events.ResponseReceived | h2.events.TrailersReceived):
            self.answers[event.stream_id].headers |= dict(event.headers)
        elif isinstance(event, h2.events.DataReceived):
            self.answers[event.stream_id].data += event.data
            if self.keeps_windows_shut:  # only that of the connection has room again
                self._h2.increment_flow_control_window(event.flow_controlled_length)
            else:
                self._h2.acknowledge_received_data(event.flow_controlled_length, event.stream_id)
        elif isinstance(event, h2.events.StreamEnded):
            self.answers[event.stream_id].has_ended = True
        elif isinstance(event, h2.events.StreamReset):
            self.answers[event.stream_id].has_ended = True
            self.answers[event.stream_id].reset_code = event.error_code

    async def close(self) -> None:
        self._writer.close()
        with suppress(ConnectionError):
            await self._writer.wait_closed()
