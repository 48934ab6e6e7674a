"""Garbage for the port on which clients of etcd are served: HTTP/2, gRPC, protobuf, HTTP/1.1 and JSON.

All of it is drawn from a seed. None of it can be a call that deletes keys or changes the cluster.
"""

import json
import struct
from random import Random

from kvstore.etcd.proto import codec
from kvstore.etcd.proto.codec import Malformed, varint
from kvstore.etcd.services import table
from tests.unit.kvstore.etcd.http2_client import (
    DATA,
    END_HEADERS,
    END_STREAM,
    HEADERS,
    POST,
    PREFACE,
    SETTINGS,
    Frame,
    block,
)
from tests.unit.kvstore.etcd.http2_garbage import BrokenClient

# These may also be sent what they understand.
HARMLESS = ["KV/Range", "Watch/Watch", "Lease/LeaseTimeToLive", "Lease/LeaseKeepAlive", "Maintenance/Status"]
JSON_PATHS = [
    *("/v3/kv/range", "/v3/watch", "/v3/lease/timetolive", "/v3/lease/keepalive", "/v3/maintenance/status"),
    *("/v3beta/kv/range", "/v3/nothing", ""),
]
NUMBERS = [0, 1, 127, 128, 1 << 31, (1 << 63) - 1, 1 << 63, (1 << 64) - 1]
WORDS = b'{ } [ ] " : , null true -1e999 12 \\ud800 \xff "key" "value" "YQ=="'.split(b" ")
JSON_VALUES = ["YQ==", "?", 1, -1, 1.5, "1", None, {}, []]


def broken_http2(random: Random) -> bytes:
    client = BrokenClient(random)
    return client.greeting() + b"".join(client.says() for _ in range(random.randrange(8)))


def broken_grpc(random: Random) -> bytes:
    """Well-formed HTTP/2, and messages that are none."""
    data = PREFACE + bytes(Frame(SETTINGS, 0, 0))
    for stream_id in range(1, 2 * random.randrange(2, 20), 2):
        path, message = _broken_message(random)
        size = len(message) if random.random() < 0.9 else random.choice([0, 5, 1 << 20, (1 << 32) - 1])
        framed = struct.pack(">BI", random.random() < 0.05, size) + message
        fields = (*POST, ("content-type", "application/grpc"))
        headers = block(*((name, path if name == ":path" else value) for name, value in fields))
        data += bytes(Frame(HEADERS, END_HEADERS, stream_id, headers))
        data += bytes(Frame(DATA, END_STREAM if random.random() < 0.9 else 0, stream_id, framed[:16_384]))
    return data


def _broken_message(random: Random) -> tuple[str, bytes]:
    path = random.choice(list(table.BY_PATH))
    message = random.randbytes(random.randrange(40)) if random.random() < 0.2 else _fields(random, 0)
    if not path.endswith(tuple(HARMLESS)):
        try:
            codec.decode(table.BY_PATH[path].request, message)
        except Malformed:
            return path, message
        return "/etcdserverpb." + random.choice(HARMLESS), message
    return path, message


def _fields(random: Random, depth: int) -> bytes:
    """Fields of any number and type, with the right length or a wrong one."""
    data = b""
    for _ in range(random.randrange(5)):
        wire_type = random.choice([0, 0, 2, 2, 2, random.randrange(8)])
        data += varint(random.randrange(20) << 3 | wire_type)
        if wire_type == 0:
            data += varint(random.choice(NUMBERS))
        elif wire_type == 2:
            inner = _fields(random, depth + 1) if depth < 5 else b"\x12" * random.randrange(2000)
            data += varint(len(inner) + random.choice([0, 0, 0, 0, 1, 1 << 40])) + inner
        else:
            data += random.randbytes(random.randrange(9))
    return data


def broken_json(random: Random) -> bytes:
    """HTTP/1.1 in which the lines, the length or the body are wrong."""
    kind = random.randrange(4)
    if kind == 0:
        body = b"".join(random.choices(WORDS, k=random.randrange(30)))
    elif kind == 1:
        body = random.choice([b"[", b'{"compare":[']) * random.randrange(100_000)
    else:
        body = json.dumps(
            {"key": random.choice(["YQ==", "?", 1, None, {}]), "limit": random.choice(["1", -1, 1.5, []])}
        )
        body = body.encode()[: random.randrange(60)]
    length = len(body) if random.random() < 0.8 else random.choice([-1, 0, 5, 1 << 62])
    head = (
        f"POST {random.choice(JSON_PATHS)} HTTP/1.1\r\nhost: a\r\ncontent-length: {length}\r\n\r\n".encode()
    )
    if random.random() < 0.2:
        at = random.randrange(len(head))
        head = head[:at] + random.randbytes(3) + head[at + random.randrange(4) :]
    return head + body


def noise(random: Random) -> bytes:
    return random.randbytes(random.randrange(2000))


KINDS = [broken_http2, broken_grpc, broken_json, noise]
