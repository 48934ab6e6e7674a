"""A client of etcd's gRPC port that does no more than a measurement needs: one put at a time, and watches.

It writes frames of HTTP/2 by hand and skips all headers that come back. So it takes less time than any real
client, which favours etcd.
"""

from __future__ import annotations

import socket
import struct
from urllib.parse import urlsplit

from bench.peers.etcd_cluster import EtcdFailed
from kvstore.etcd.http2 import frames

PUT, WATCH = "/etcdserverpb.KV/Put", "/etcdserverpb.Watch/Watch"
_MESSAGE = struct.Struct(">BI")  # of gRPC: is it compressed, and how long is it


class GrpcConnection:
    """One connection, with any number of calls on it."""

    def __init__(self, url: str) -> None:
        parts = urlsplit(url)
        self._authority = parts.netloc
        self._socket = socket.create_connection((parts.hostname, parts.port), timeout=5.0)
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._input = b""
        self._next_stream_id = 1
        self._socket.sendall(
            frames.PREFACE
            + frames.settings_frame({frames.INITIAL_WINDOW_SIZE: frames.MAX_WINDOW_BYTES})
            + frames.window_update(0, frames.MAX_WINDOW_BYTES - frames.DEFAULT_WINDOW_BYTES)
        )

    def fileno(self) -> int:
        return self._socket.fileno()

    def close(self) -> None:
        self._socket.close()

    def call(self, path: str, message: bytes, *, is_last: bool) -> None:
        """Begins a call with its first message, and perhaps its only one."""
        stream_id, self._next_stream_id = self._next_stream_id, self._next_stream_id + 2
        fields = {
            ":method": "POST",
            ":scheme": "http",
            ":path": path,
            ":authority": self._authority,
            "content-type": "application/grpc",
            "te": "trailers",
        }
        block = b"".join(b"\0" + _text(name) + _text(value) for name, value in fields.items())
        data = _MESSAGE.pack(0, len(message)) + message
        self._socket.sendall(
            frames.frame(frames.HEADERS, frames.END_HEADERS, stream_id, block)
            + frames.frame(frames.DATA, frames.END_STREAM if is_last else 0, stream_id, data)
        )

    def messages(self) -> int:
        """Reads what has come. Returns the number of frames with data: a small message has one."""
        received = self._socket.recv(1 << 16)
        if not received:
            raise EtcdFailed(f"{self._authority} has closed the connection")
        data, position, count = self._input + received, 0, 0
        while position + frames.HEAD_BYTES <= len(data):
            upper, lower, kind, flags, _ = frames.HEAD.unpack_from(data, position)
            end = position + frames.HEAD_BYTES + (upper << 8 | lower)
            if end > len(data):
                break
            if kind == frames.PING and not flags & frames.ACK:
                payload = data[position + frames.HEAD_BYTES : end]
                self._socket.sendall(frames.frame(frames.PING, frames.ACK, 0, payload))
            elif kind == frames.SETTINGS and not flags & frames.ACK:
                self._socket.sendall(frames.frame(frames.SETTINGS, frames.ACK, 0))
            count += kind == frames.DATA
            position = end
        self._input = data[position:]
        return count


def _text(text: str) -> bytes:
    """A string in a block of headers, without compression. It is shorter than 127 bytes."""
    return bytes([len(text)]) + text.encode()
