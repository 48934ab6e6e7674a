"""What gRPC adds to HTTP/2: framed messages, deadlines and the codes at the end of a response.

Knows bytes and headers, but no connection.
"""

import re
import struct
import zlib
from collections.abc import Iterator, Mapping
from functools import lru_cache
from typing import Any, Final

from kvstore.etcd.errors import INTERNAL, RESOURCE_EXHAUSTED, UNIMPLEMENTED, UNKNOWN, Refusal
from kvstore.etcd.http2.rules import Headers
from kvstore.etcd.method import Method
from kvstore.etcd.proto import codec
from kvstore.etcd.proto.codec import Malformed
from kvstore.etcd.proto.fields import Message

MAX_REQUEST_BYTES: Final = 2 << 20  # per message, as in etcd; also applies after decompression
IDENTITY: Final = "identity"  # the encoding of uncompressed messages

HEADERS: Final[Headers] = ((":status", "200"), ("content-type", "application/grpc"))
TRAILERS: Final[Headers] = (("grpc-status", "0"), ("grpc-message", ""))

NO_MESSAGE: Final = Refusal(UNKNOWN, "EOF")
_HEAD: Final = struct.Struct(">BI")  # compressed flag and length
HEAD_BYTES: Final = _HEAD.size
_MAX_SHARED_BYTES: Final = 32 << 10
_TIMEOUT: Final = re.compile(r"(\d{1,8})([HMSmun])")
_SECONDS: Final = {"H": 3600.0, "M": 60.0, "S": 1.0, "m": 1e-3, "u": 1e-6, "n": 1e-9}
_GZIP_FORMAT: Final = 16 + zlib.MAX_WBITS  # the `wbits` value that selects gzip
_NOT_PLAIN: Final = re.compile(rb"[^ -$&-~]")


def frame(message: Message | bytes) -> bytes:
    """Frames a message, which may be encoded already, for the data of a stream."""
    data = message if type(message) is bytes else codec.encode(message)  # type: ignore[arg-type]
    return _HEAD.pack(0, len(data)) + data


def shared_frame(message: Message | bytes) -> bytes:
    """Like frame(), but the streams of a crowd get one copy, which they all hold until they have written."""
    if type(message) is bytes and len(message) <= _MAX_SHARED_BYTES:
        return _last_frame(message)
    return frame(message)


_last_frame: Final = lru_cache(1)(frame)


def frame_of_parts(parts: list[bytes]) -> list[bytes]:
    """Like frame(), for a long message that is encoded in several parts. Avoids joining them."""
    return [frame_head(sum(map(len, parts))), *parts]


def frame_head(size: int) -> bytes:
    """Returns the prefix for a message of this size."""
    return _HEAD.pack(0, size)


def only_message(kind: type[Message], data: bytes, encoding: str = IDENTITY) -> Any:
    """Decodes the single message of a unary request. Raises Refusal."""
    if not data:
        raise NO_MESSAGE
    if len(data) < HEAD_BYTES or len(data) < (end := _end(data)):
        raise Refusal(INTERNAL, "unexpected EOF")
    if len(data) > end:
        raise Refusal(INTERNAL, "more than one message")
    return decoded(kind, _plain(data[0], data[HEAD_BYTES:], encoding))


def check_part(first: bytes, size: int) -> None:
    """Refuses an oversized message before all of it has arrived. `size` is the bytes received so far."""
    end = _end(first) if len(first) >= HEAD_BYTES else HEAD_BYTES + MAX_REQUEST_BYTES
    if size > end:
        raise Refusal(INTERNAL, "more than one message")


def decoded(kind: type[Message], data: bytes) -> Any:
    try:
        return codec.decode(kind, data, codec.MAX_MESSAGES)
    except Malformed as error:
        raise Refusal(INTERNAL, f"grpc: error unmarshalling request: {error}") from None


def _plain(is_compressed: int, data: bytes, encoding: str) -> bytes:
    """Returns a message as it was before the client compressed it. Raises Refusal."""
    if not is_compressed:
        return data
    if encoding == IDENTITY:
        raise Refusal(INTERNAL, "grpc: compressed flag set with identity or empty encoding")
    unpacker = zlib.decompressobj(_GZIP_FORMAT)
    try:
        message = unpacker.decompress(data, MAX_REQUEST_BYTES + 1)
    except zlib.error as error:
        raise Refusal(INTERNAL, f"grpc: failed to decompress the received message: {error}") from None
    if len(message) > MAX_REQUEST_BYTES:
        wrong = f"grpc: received message after decompression larger than max {MAX_REQUEST_BYTES}"
        raise Refusal(RESOURCE_EXHAUSTED, wrong)
    if not unpacker.eof:
        raise Refusal(INTERNAL, "grpc: failed to decompress the received message: unexpected EOF")
    return message


class Unframer:
    """Splits the data of a stream into messages."""

    def __init__(self, encoding: str = IDENTITY) -> None:
        self._encoding = encoding
        self._data = b""

    def messages(self, data: bytes) -> Iterator[bytes]:
        """Yields the messages that `data` completes. Raises Refusal."""
        data = self._data + data
        start = 0
        while len(data) >= start + HEAD_BYTES and len(data) >= (end := _end(data, start)):
            yield _plain(data[start], data[start + HEAD_BYTES : end], self._encoding)
            start = end
        self._data = data[start:]

    @property
    def unfinished_bytes(self) -> int:
        """The number of buffered bytes of an incomplete message."""
        return len(self._data)

    def check_end(self) -> None:
        if self._data:
            raise Refusal(INTERNAL, "unexpected EOF")


def _end(data: bytes, start: int = 0) -> int:
    """Where the message that begins at `start` ends."""
    _, size = _HEAD.unpack_from(data, start)
    if size > MAX_REQUEST_BYTES:
        wrong = f"grpc: received message larger than max ({size} vs. {MAX_REQUEST_BYTES})"
        raise Refusal(RESOURCE_EXHAUSTED, wrong)
    return start + HEAD_BYTES + int(size)


def method_at(methods: Mapping[str, Method], path: str) -> Method:
    """Returns the method at this path. Raises Refusal if there is none."""
    method = methods.get(path)
    if method is None:
        service, _, name = path.removeprefix("/").rpartition("/")
        is_known = any(known.startswith(f"/{service}/") for known in methods)
        wrong = f"unknown method {name} for service {service}" if is_known else f"unknown service {service}"
        raise Refusal(UNIMPLEMENTED, wrong)
    return method


def timeout_seconds(text: str | None) -> float | None:
    """Reads the header `grpc-timeout`, such as 100m for 0.1 seconds. Raises Refusal."""
    if text is None:
        return None
    match = _TIMEOUT.fullmatch(text)
    if match is None:
        raise Refusal(INTERNAL, f"malformed grpc-timeout: {text!r}")
    return int(match[1]) * _SECONDS[match[2]]


def check_encoding(encoding: str | None) -> str:
    """Returns the encoding of the client's compressed messages. Raises Refusal if it is unsupported."""
    if encoding not in (None, IDENTITY, "gzip"):
        wrong = f'grpc: Decompressor is not installed for grpc-encoding "{encoding}"'
        raise Refusal(UNIMPLEMENTED, wrong)
    return encoding or IDENTITY


def trailers_of(refusal: Refusal) -> Headers:
    text = _NOT_PLAIN.sub(lambda found: b"%%%02X" % found[0][0], refusal.text.encode("utf-8", "replace"))
    return (("grpc-status", str(refusal.code)), ("grpc-message", text.decode("ascii")))
