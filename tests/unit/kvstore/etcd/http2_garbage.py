"""What a broken client may send in HTTP/2, drawn from a seed: mostly right, and wrong somewhere."""

from random import Random

from kvstore.etcd.http2.connection import (
    MAX_STREAMS,
    DataReceived,
    Event,
    Http2Connection,
    RequestStarted,
    StreamReset,
)
from tests.unit.kvstore.etcd.http2_client import (
    CONTINUATION,
    DATA,
    END_HEADERS,
    GOAWAY,
    HEADERS,
    PING,
    POST,
    PREFACE,
    PRIORITY,
    PUSH_PROMISE,
    RESPONSE,
    RST_STREAM,
    SETTINGS,
    TRAILERS,
    WINDOW_UPDATE,
    Frame,
    block,
    number,
    parsed,
    respond,
    setting,
)

FIELDS = [*POST, (":path", ""), ("Te", ""), ("content-length", "5"), ("a", "\n"), ("grpc-timeout", "1m")]
NUMBERS = [0, 1, 2, 5, 99, 16_384, 65_535, 1 << 20, 2**31 - 1, 2**31, 2**32 - 1]


class BrokenClient:
    """Speaks well for a while, and then says what no client should."""

    def __init__(self, random: Random) -> None:
        self._random = random
        self.mischief = random.choice([0, 0.001, 0.01, 0.1])  # how often
        self._next_id = 1
        self._open: list[int] = []  # streams on which it may send data

    def greeting(self) -> bytes:
        return self._harmed(PREFACE + bytes(Frame(SETTINGS, 0, 0)))

    def says(self) -> bytes:
        frames = b"".join(bytes(self._frame()) for _ in range(self._random.choice([1, 1, 3, 50])))
        return self._harmed(frames)

    def _harmed(self, data: bytes) -> bytes:
        if self._random.random() >= self.mischief:
            return data
        at = self._random.randrange(len(data))
        instead = self._random.choice([b"", self._random.randbytes(1), data, self._random.randbytes(30)])
        return data[:at] + instead + data[at + self._random.randrange(3) :]

    def _frame(self) -> Frame:
        random = self._random
        if random.random() < self.mischief:
            return self._wrong_frame()
        kind = random.choice([HEADERS, HEADERS, DATA, DATA, DATA, WINDOW_UPDATE, RST_STREAM, SETTINGS, PING])
        if kind == SETTINGS:
            return Frame(SETTINGS, 0, 0, setting(4, random.choice([0, 1, 1000, 1 << 20])))
        if kind == PING:
            return Frame(PING, 0, 0, bytes(8))
        if kind == WINDOW_UPDATE:
            return Frame(WINDOW_UPDATE, 0, random.choice([0, *self._open]), number(random.choice([1, 1000])))
        if kind == HEADERS or not self._open:
            is_last = random.randrange(2)
            stream_id = self._next_id
            self._next_id += 2
            if not is_last:
                self._open.append(stream_id)
            return Frame(HEADERS, END_HEADERS | is_last, stream_id, block(*POST))
        stream_id = random.choice(self._open)
        is_last = random.randrange(2)
        if is_last or kind == RST_STREAM:
            self._open.remove(stream_id)
        if kind == RST_STREAM:
            return Frame(RST_STREAM, 0, stream_id, number(8))
        return Frame(DATA, is_last, stream_id, random.randbytes(random.choice([0, 5, 300, 16_384])))

    def _wrong_frame(self) -> Frame:
        """Any kind of frame on any stream, with contents that suit it or do not."""
        random = self._random
        kind = random.randrange(11)
        contents = {
            DATA: lambda: random.randbytes(random.choice([0, 5, 300, 16_384])),
            HEADERS: self._block,
            CONTINUATION: self._block,
            PRIORITY: lambda: bytes(5),
            RST_STREAM: self._number,
            SETTINGS: lambda: setting(random.randrange(8), random.choice(NUMBERS)) * random.randrange(3),
            PUSH_PROMISE: lambda: self._number() + self._block(),
            PING: lambda: bytes(8),
            GOAWAY: lambda: bytes(8),
            WINDOW_UPDATE: self._number,
        }
        payload = contents.get(kind, lambda: b"?")()
        if random.random() < 0.1:
            payload = random.randbytes(random.randrange(20))
        flags = random.choice([0, 1, 4, 5, random.randrange(256)])
        stream_id = random.choice([0, 0, 1, 2, *self._open, self._next_id - 2, self._next_id])
        if stream_id == self._next_id:
            self._next_id += 2
        return Frame(kind, flags, abs(stream_id), payload)

    def _number(self) -> bytes:
        return number(self._random.choice(NUMBERS))

    def _block(self) -> bytes:
        if self._random.random() < 0.7:
            return block(*POST)
        return block(*self._random.sample(FIELDS, self._random.randrange(len(FIELDS))))


class Onlooker:
    """Answers a broken client by chance, and holds the connection to what it promises."""

    def __init__(self, seed: int) -> None:
        self._random = Random(seed)
        self._client = BrokenClient(self._random)
        self._server = Http2Connection()
        self._is_whole: dict[int, bool] = {}  # the request of each stream that the application knows
        self._unanswered: set[int] = set()
        self._last_id = 0
        self._received_bytes = self._replied_bytes = self._answered_bytes = 0

    def run(self) -> None:
        data = self._client.greeting()
        for number_of_turns in range(60):
            for event in self._server.receive(data, number_of_turns / 10):
                self._check(event)
            self._received_bytes += len(data)
            self._answer()
            self._take()
            if self._server.is_over:
                assert self._client.mischief
                assert self._server.receive(data, 99.0) == []
                assert self._server.take() == b""
                return
            data = self._client.says()

    def _check(self, event: Event) -> None:
        stream_id = event.stream_id
        if isinstance(event, RequestStarted):
            assert stream_id > self._last_id and stream_id % 2
            assert event.headers[":path"] and event.headers[":method"]
            self._last_id = stream_id
            self._is_whole[stream_id] = event.is_last
            self._unanswered.add(stream_id)
        elif isinstance(event, DataReceived):
            assert self._is_whole[stream_id] is False
            self._is_whole[stream_id] = event.is_last
        else:
            assert isinstance(event, StreamReset)
            del self._is_whole[stream_id]
            self._unanswered.discard(stream_id)
        assert len(self._unanswered) <= MAX_STREAMS

    def _answer(self) -> None:
        for stream_id in sorted(self._unanswered):
            size = self._random.choice([0, 5, 300, 100_000])
            match self._random.randrange(8):
                case 0:
                    respond(self._server, stream_id, bytes(size))
                case 1:
                    self._server.send_headers(stream_id, (*RESPONSE, *TRAILERS), end_stream=True)
                case 2:
                    self._server.send_data(stream_id, bytes(size))
                    self._answered_bytes += size
                    continue
                case 3:
                    self._server.reset(stream_id)
                case _:
                    continue
            self._answered_bytes += size + 200
            self._unanswered.remove(stream_id)

    def _take(self) -> None:
        while data := self._server.take():
            for frame in parsed(data):
                assert len(frame.payload) <= 2**24 - 1
                self._replied_bytes += 9 + len(frame.payload)
        assert self._server.waiting_bytes() >= 0
        # Data needs a frame of its own for each window that the client opens.
        assert self._replied_bytes <= self._answered_bytes + 3 * self._received_bytes + 300
