"""`assent get KEY` without click and ZeroMQ: the value, or None and then the usual way."""

from __future__ import annotations

import socket
import struct
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from random import Random
from types import SimpleNamespace

import msgpack
import pytest

from kvstore import protocol, quick_get
from kvstore.client import Client
from kvstore.testing.ports import free_ports
from tests.harness.process_cluster import ROOT, ProcessCluster

KEY, VALUE = b"/a", b"x\0\xff\n"
REQUEST = protocol.encode_request(protocol.READ, 1, 250, [protocol.range_body(KEY, b"", limit=1)])
RECORD = [KEY, VALUE, 2, 2, 1, 0]
REPLY = protocol.encode_results(1, 1, msgpack.packb([0, 2, 1, False, [RECORD]]))


def frame(data: bytes, flags: int = 0) -> bytes:
    return bytes([flags | 2]) + struct.pack(">Q", len(data)) + data


HELLO = [quick_get._GREETING, frame(b"\x05READY", 4)]


def ask(endpoints: str) -> bytes | None:
    return quick_get.quick_get(KEY, endpoints)


@contextmanager
def server(answers: list[bytes], heard: bytearray | None = None) -> Iterator[str]:
    """Sends each answer when something has come, and then ends the connection."""
    listener = socket.create_server(("127.0.0.1", 0))

    def serve() -> None:
        connection, _ = listener.accept()
        with connection:
            for answer in answers:
                data = connection.recv(1 << 16)
                if heard is not None:
                    heard.extend(data)
                connection.sendall(answer)

    thread = threading.Thread(target=serve)
    thread.start()
    yield f"tcp://127.0.0.1:{listener.getsockname()[1]}"
    thread.join(10)
    listener.close()


def test_a_node_answers_as_it_answers_the_client(tmp_path: Path) -> None:
    [dead] = free_ports(1)
    with ProcessCluster(tmp_path, size=1) as cluster:
        with Client(cluster.endpoints, timeout_seconds=30) as client:
            client.put(KEY, VALUE)
        endpoints = f"tcp://127.0.0.1:{dead},{cluster.endpoints[0]}"
        assert ask(endpoints) == VALUE
        assert quick_get.quick_get(b"/none", endpoints) is None
        command = [sys.executable, "-X", "importtime", "-m", "assentd", "get", "/a"]
        done = subprocess.run(
            command, env={"PYTHONPATH": str(ROOT), "ASSENT_ENDPOINTS": endpoints}, capture_output=True
        )
        assert done.stdout == VALUE + b"\n"
        assert not {b"click", b"zmq", b"typing"} & set(done.stderr.split())


def test_the_request_is_that_of_the_protocol() -> None:
    heard = bytearray()
    with server([*HELLO, frame(REPLY)], heard) as endpoint:
        assert ask(endpoint) == VALUE
    assert heard.endswith(frame(REQUEST))


@pytest.mark.parametrize(
    "answers",
    [
        [],
        [b"HTTP/1.1 400 Bad Request\r\n\r\n"],
        [*HELLO, frame(protocol.encode_refused(1, 1, protocol.NOT_MEMBER, "removed", None, None))],
        [*HELLO, frame(protocol.encode_results(1, 1, msgpack.packb([4, "compacted"])))],
        [*HELLO, frame(REPLY, 1)],
        [*HELLO, frame(REPLY)[:-1]],
        [*HELLO, bytes([2]) + b"\x7f" * 8],
        [quick_get._GREETING, frame(b"\x05ERROR")],
    ],
)
def test_whatever_is_out_of_the_ordinary_is_left_to_the_usual_way(answers: list[bytes]) -> None:
    with server(answers) as endpoint:
        assert ask(endpoint) is None


def test_no_answer_of_random_bytes_raises_an_error() -> None:
    chance = Random(7)
    makers: list[Callable[[], bytes]] = [
        lambda: frame(chance.randbytes(chance.randrange(40))),
        lambda: frame(b"\x01" + msgpack.packb([129, 1, 1, chance.randbytes(8)])),
        lambda: frame(bytes(byte ^ (chance.random() < 0.05) for byte in REPLY)),
    ]
    for _ in range(150):
        with server([*HELLO, chance.choice(makers)()]) as endpoint:
            found = ask(endpoint)  # a changed value cannot be told from a true one
        assert found is None or type(found) is bytes


@pytest.mark.parametrize(
    "endpoints", ["", "tcp://localhost:7001", "tcp://[::1]:7001", "ipc:///tmp/x", "tcp://1:x"]
)
def test_other_endpoints_are_left_to_the_usual_way(endpoints: str) -> None:
    assert ask(endpoints) is None


@pytest.mark.parametrize("words", [["get"], ["get", "-h"], ["get", "/a", "--raw"], ["put", "/a"], []])
def test_only_a_plain_get_is_quick(words: list[str]) -> None:
    assert not quick_get.run(words)


def test_a_client_with_a_key_goes_the_usual_way(monkeypatch: pytest.MonkeyPatch) -> None:
    """It could not encrypt, and a key file may also name the endpoints."""
    monkeypatch.setenv("ASSENT_KEYS", "root.key")
    monkeypatch.setattr(quick_get, "quick_get", lambda *_: pytest.fail("it asked a node"))
    assert not quick_get.run(["get", "/a"])


@pytest.mark.parametrize("room", [0, 2])
def test_no_part_of_a_value_is_written_twice(monkeypatch: pytest.MonkeyPatch, room: int) -> None:
    counts = [room] if room else []

    def write(_descriptor: int, _data: bytes) -> int:
        if not counts:
            raise OSError(28, "No space left on device")
        return counts.pop()

    monkeypatch.setattr(quick_get, "quick_get", lambda *_: VALUE)
    monkeypatch.setattr(
        quick_get, "os", SimpleNamespace(isatty=lambda _: False, environ={}, fsencode=str.encode, write=write)
    )
    if room:
        with pytest.raises(SystemExit, match="only in part: No space left"):
            quick_get.run(["get", "/a"])
    else:
        assert not quick_get.run(["get", "/a"])
