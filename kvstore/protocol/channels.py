"""Channels: further connections inside one connection to a client port. Encoders and decoders.

Knows bytes and msgpack. A channel leads to the client port of another node, or to the watches of the node
that the client reaches. It loses no frame without ending, and an empty frame ends it. Decoders raise
`MalformedFrame` for every malformed input.
"""

import struct
from collections.abc import Sequence
from typing import Final

import msgpack

from kvstore.base.codes import CHANNEL_BYTE
from kvstore.protocol.unpacking import UNPACK_ERRORS, MalformedFrame

OWN_WATCHES: Final = ""  # in place of a node's name
NODE_SCHEME: Final = "node://"  # with a name, it stands for an endpoint: that node, by whichever way
# The first byte of a frame in a channel to the watches.
UNSUBSCRIBE: Final = b"\x00"
SUBSCRIBE: Final = b"\x01"
RECEIVED: Final = b"\x02"  # then 8 bytes: how many frames of the channel the client has taken
# A client reports what it has taken after this many frames or bytes. A node sends eight times as much ahead.
REPORT_FRAMES: Final = 64
REPORT_BYTES: Final = 1 << 20

_HEAD: Final = struct.Struct(">cQ")


def node_endpoint(name: str) -> str:
    """Returns what a client takes in place of an endpoint, to ask the node with this name."""
    return NODE_SCHEME + name


def request_head(channel: int, node: str) -> bytes:
    """Returns the bytes before each frame that a client sends in this channel."""
    name = node.encode()
    return _HEAD.pack(CHANNEL_BYTE, channel) + bytes([len(name)]) + name


def split_request(payload: bytes) -> tuple[int, str, bytes]:
    """Returns the channel, the node that it leads to, and the frame."""
    channel, rest = split_reply(payload)
    if not rest or len(rest) <= rest[0]:
        raise MalformedFrame("the name of a channel's node ends too early")
    try:
        return channel, rest[1 : 1 + rest[0]].decode(), rest[1 + rest[0] :]
    except UnicodeDecodeError:
        raise MalformedFrame("the name of a channel's node is not UTF-8") from None


def reply_head(channel: int) -> bytes:
    """Returns the bytes before each frame that a node sends in this channel. Alone, they end the channel."""
    return _HEAD.pack(CHANNEL_BYTE, channel)


def split_reply(payload: bytes) -> tuple[int, bytes]:
    """Returns the channel and the frame."""
    if len(payload) < _HEAD.size or not payload.startswith(CHANNEL_BYTE):
        raise MalformedFrame("the head of a channel's frame ends too early")
    return _HEAD.unpack_from(payload)[1], payload[_HEAD.size :]


def encode_received(count: int) -> bytes:
    return RECEIVED + count.to_bytes(8, "big")


def encode_message(parts: Sequence[bytes]) -> bytes:
    """Encodes a message of the watch port. A frame has one or more, one after the other."""
    encoded: bytes = msgpack.packb(parts)
    return encoded


def decode_messages(frame: bytes) -> list[list[bytes]]:
    unpacker = msgpack.Unpacker(max_buffer_size=max(len(frame), 1), max_array_len=3, max_map_len=0)
    unpacker.feed(frame)
    messages: list[list[bytes]] = []
    try:
        while unpacker.tell() < len(frame):
            messages.append(unpacker.unpack())
    except (msgpack.OutOfData, *UNPACK_ERRORS):
        raise MalformedFrame("the messages of a channel are not msgpack") from None
    if any(type(parts) is not list or {*map(type, parts)} != {bytes} for parts in messages):
        raise MalformedFrame("a message of a channel is an array of bin")
    return messages
