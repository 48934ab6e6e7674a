"""A few bytes that claim to be much take neither long nor much memory, wherever they are unpacked.

msgpack makes room for as many items as an array claims to have; and there may be hundreds of them, each in
the one before.
"""

import os
import struct
import subprocess
import sys
import tracemalloc
from collections.abc import Callable
from pathlib import Path

import msgpack
import pytest

from kvstore import protocol
from kvstore.protocol import MalformedFrame, decode_request
from kvstore.protocol.admin import decode_admin
from kvstore.protocol.command_decoding import decode_read, decode_write
from kvstore.protocol.transaction_encoding import decode_transaction
from kvstore.protocol.unpacking import MAX_ITEMS
from kvstore.state_machine.put_batches import decode_puts

ROOT = Path(__file__).resolve().parents[4]
MAX_BYTES_MADE = 2 << 20
PUT = protocol.put_body(0, 0, 0, b"k", b"v")


def nested(size_bytes: int, claim: int) -> bytes:
    """Arrays, each the first item of the one before, that all claim to have so many."""
    return (b"\xdc" + struct.pack(">H", claim)) * (size_bytes // 3)


def frame(blob: bytes) -> None:
    with pytest.raises(MalformedFrame):
        decode_request(protocol.VERSION_BYTE + blob)


def crowd(blob: bytes) -> None:
    """Where the bodies are expected, and many."""
    frame(b"\x94\x01\x01\x01\xdc\x40\x00" + blob)


def admin(blob: bytes) -> None:
    with pytest.raises(MalformedFrame):
        decode_admin(blob)


def put(blob: bytes) -> None:
    assert decode_puts([b"\x98" + blob + b"\x00\x00"]) is None


def transaction(blob: bytes) -> None:
    assert isinstance(decode_transaction((blob, b"", b""), lambda _: None), bytes)


@pytest.mark.parametrize("claim", [MAX_ITEMS, 4000, 65_535])
@pytest.mark.parametrize("size_bytes", [900, 4000, 16_000, 300_000])
@pytest.mark.parametrize("unpack", [frame, crowd, admin, put, transaction, decode_write, decode_read])
def test_nested_claims_are_not_believed(
    unpack: Callable[[bytes], object], size_bytes: int, claim: int
) -> None:
    blob = nested(size_bytes, claim)
    tracemalloc.start()
    try:
        unpack(blob)
        made_bytes = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
    assert made_bytes < MAX_BYTES_MADE + 4 * size_bytes


@pytest.mark.parametrize("count", [1, MAX_ITEMS, MAX_ITEMS + 1, protocol.MAX_REQUESTS_PER_FRAME])
@pytest.mark.parametrize("confirmed_below", [0, 5])
def test_a_request_may_have_many_bodies(count: int, confirmed_below: int) -> None:
    request = decode_request(protocol.encode_request(protocol.WRITE, 7, 1000, [PUT] * count, confirmed_below))
    assert request == (protocol.WRITE, 7, 1000, [PUT] * count, confirmed_below)


def test_large_requests_pass_without_the_c_extension_of_msgpack() -> None:
    program = """
import msgpack
from kvstore import protocol
from kvstore.protocol.unpacking import LONGEST_ARRAY, unpack_long
assert msgpack.Unpacker.__module__ == "msgpack.fallback"
for count in (1, 15, 16, 65, protocol.MAX_REQUESTS_PER_FRAME):
    bodies = [protocol.put_body(0, 0, 0, b"k", b"v")] * count
    frame = protocol.encode_request(protocol.WRITE, 7, 1000, bodies, 5)
    assert protocol.decode_request(frame) == (protocol.WRITE, 7, 1000, bodies, 5), count
for count in (1, 16, LONGEST_ARRAY):
    assert unpack_long(msgpack.packb([1] * count)) == [1] * count, count
"""
    environment = {**os.environ, "MSGPACK_PUREPYTHON": "1"}
    subprocess.run([sys.executable, "-c", program], env=environment, cwd=ROOT, check=True, timeout=60)


def test_what_is_wrong_with_a_crowd_is_said() -> None:
    many = [PUT] * 100
    wrong = {
        "a request has 4 or 5 elements": msgpack.packb([1, 7, 1000, many, 5, 6]),
        "the frame is not one msgpack array": msgpack.packb([1, 7, 1000, many]) + b"\x00",
        "a body is not of type bin": msgpack.packb([1, 7, 1000, [*many, 1]]),
        "too many requests in one frame": msgpack.packb([1, 7, 1000, [PUT] * 16_385]),
    }
    for reason, blob in wrong.items():
        with pytest.raises(MalformedFrame, match=reason):
            decode_request(protocol.VERSION_BYTE + blob)
    whole = msgpack.packb([1, 7, 1000, many])
    for length in (8, 100, len(whole) - 1):
        with pytest.raises(MalformedFrame):
            decode_request(protocol.VERSION_BYTE + whole[:length])
