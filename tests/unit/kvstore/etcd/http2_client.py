"""Frames of HTTP/2 written and read by hand, to say what no well-behaved client says."""

import functools
import struct
from typing import NamedTuple

from hpack import Encoder

from kvstore.etcd.http2.connection import Event, Http2Connection

DATA, HEADERS, PRIORITY, RST_STREAM, SETTINGS = range(5)
PUSH_PROMISE, PING, GOAWAY, WINDOW_UPDATE, CONTINUATION = range(5, 10)
END_STREAM = ACK = 1
END_HEADERS, PADDED, HAS_PRIORITY = 4, 8, 32
NO_ERROR, PROTOCOL, INTERNAL, FLOW_CONTROL, _, CLOSED, SIZE, REFUSED, CANCEL, COMPRESSION, _, CALM = range(12)
WHOLE = END_HEADERS | END_STREAM
PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"

POST = (
    (":method", "POST"),
    (":scheme", "http"),
    (":authority", "127.0.0.1"),
    (":path", "/etcdserverpb.KV/Put"),
    ("te", "trailers"),
)
RESPONSE = ((":status", "200"), ("content-type", "application/grpc"))
TRAILERS = (("grpc-status", "0"),)


class Frame(NamedTuple):
    kind: int
    flags: int
    stream_id: int
    payload: bytes = b""

    def __bytes__(self) -> bytes:
        size = len(self.payload).to_bytes(3, "big")
        return size + struct.pack(">BBI", self.kind, self.flags, self.stream_id) + self.payload


def number(value: int) -> bytes:
    return struct.pack(">I", value)


def setting(name: int, value: int) -> bytes:
    return struct.pack(">HI", name, value)


@functools.cache
def block(*fields: tuple[str, str]) -> bytes:
    """Headers that no later block refers to."""
    return Encoder().encode([(name, value, True) for name, value in fields])


def request(stream_id: int = 1, flags: int = WHOLE, headers: tuple[tuple[str, str], ...] = POST) -> Frame:
    return Frame(HEADERS, flags, stream_id, block(*headers))


def parsed(data: bytes) -> list[Frame]:
    frames = []
    while data:
        size = int.from_bytes(data[:3], "big")
        frames.append(Frame(*struct.unpack(">BBI", data[3:9]), data[9 : 9 + size]))
        data = data[9 + size :]
    return frames


class Talk:
    """A connection whose two sides have exchanged their settings."""

    def __init__(self) -> None:
        self.server = Http2Connection()
        self.seconds = 100.0
        assert self.say(PREFACE, Frame(SETTINGS, 0, 0), Frame(SETTINGS, ACK, 0)) == []
        assert [frame.kind for frame in self.hear()] == [SETTINGS, WINDOW_UPDATE, SETTINGS]

    def say(self, *frames: Frame | bytes) -> list[Event]:
        return self.server.receive(b"".join(map(bytes, frames)), self.seconds)

    def hear(self) -> list[Frame]:
        return parsed(self.server.take())

    def end(self) -> int | None:
        """With which error the server has ended the connection, if it has."""
        ends = [frame for frame in self.hear() if frame.kind == GOAWAY]
        assert self.server.is_over == bool(ends)
        return int.from_bytes(ends[0].payload[4:8], "big") if ends else None

    def resets(self) -> dict[int, int]:
        """The streams that the server has reset, and why."""
        return {
            frame.stream_id: int.from_bytes(frame.payload, "big")
            for frame in self.hear()
            if frame.kind == RST_STREAM
        }


def respond(server, stream_id: int, data: bytes) -> None:
    """Sends a whole response."""
    server.send_headers(stream_id, RESPONSE)
    server.send_data(stream_id, data)
    server.send_headers(stream_id, TRAILERS, end_stream=True)
