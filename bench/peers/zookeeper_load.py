"""A load on ZooKeeper, generated here: puts, reads of the leader, linearizable reads, and a mix.

Knows a few requests of ZooKeeper's client protocol, as bytes. Each connection is a session. A linearizable
read is a `sync` with a read behind it, on one connection, which answers in order. The requests are encoded
before the time begins, and answers are only counted and checked for errors, to take as little of the shared
cores as possible.
"""

from __future__ import annotations

import select
import socket
import struct
import time
from collections import deque
from collections.abc import Callable

from bench.mixed_load import PUT_EVERY
from bench.peers.etcd_load import EtcdLoadResult as LoadResult
from bench.peers.zookeeper_cluster import ZooKeeperFailed
from kvstore.loadgen.generator import percentile_ms

KEYS = 1000
_CREATE, _GET, _SET, _SYNC = 1, 4, 5, 9
_HEAD = struct.Struct(">iqi")  # of an answer: number of the request, revision and error
_LENGTH = struct.Struct(">i")
_NODE_EXISTS = -110
_ANY_VERSION = struct.pack(">i", -1)
# All may do everything: one entry with all permissions, for the scheme "world" and the id "anyone".
_OPEN_TO_ALL = struct.pack(">ii", 1, 31) + b"\0\0\0\x05world" + b"\0\0\0\x06anyone"
_RECEIVE_BYTES = 1 << 18


def _text(data: bytes) -> bytes:
    return _LENGTH.pack(len(data)) + data


def request(kind: int, payload: bytes) -> bytes:
    """Encodes a request. All have the same number, because answers come in order."""
    return _text(struct.pack(">ii", 1, kind) + payload)


def path_of(number: int) -> bytes:
    return b"/bench-%04d" % (number % KEYS)


def _put(number: int, value: bytes) -> list[bytes]:
    return [request(_SET, _text(path_of(number)) + _text(value) + _ANY_VERSION)]


def _local_get(number: int, value: bytes) -> list[bytes]:
    return [request(_GET, _text(path_of(number)) + b"\0")]


def _get(number: int, value: bytes) -> list[bytes]:
    return [request(_SYNC, _text(path_of(number))), *_local_get(number, value)]


def _mixed(number: int, value: bytes) -> list[bytes]:
    return _get(number, value) if number % PUT_EVERY else _put(number, value)


# By kind: the function that returns the requests of one operation.
KINDS: dict[str, Callable[[int, bytes], list[bytes]]] = {
    "put": _put,
    "local-get": _local_get,
    "get": _get,
    "mixed": _mixed,
}


class Session:
    """One connection; owned by the load."""

    def __init__(self, address: tuple[str, int], timeout_seconds: float) -> None:
        self.socket = socket.create_connection(address, timeout_seconds)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        opening = struct.pack(">iqiq", 0, 0, 30_000, 0) + _text(bytes(16)) + b"\0"
        self.socket.sendall(_text(opening))
        self._received = b""
        self.wait_for(1)
        self.operations: deque[tuple[float, int]] = deque()  # when each began, and the answers that it lacks

    def wait_for(self, count: int) -> list[bytes]:
        """Waits for the last frames that are on their way."""
        frames: list[bytes] = []
        while len(frames) < count:
            frames += self.answers()
        return frames

    def answers(self) -> list[bytes]:
        """Returns the frames that have arrived."""
        self._receive()
        return self._take_frames()

    def _receive(self) -> None:
        part = self.socket.recv(_RECEIVE_BYTES)
        if not part:
            raise ZooKeeperFailed("a server closed a connection")
        self._received += part

    def _take_frames(self) -> list[bytes]:
        received, start, frames = self._received, 0, []
        while len(received) - start >= 4:
            end = start + 4 + _LENGTH.unpack_from(received, start)[0]
            if end > len(received):
                break
            frames.append(received[start + 4 : end])
            start = end
        self._received = received[start:]
        return frames


def zookeeper_load(
    kind: str,
    connections: int,
    in_flight: int,
    total: int,
    address: tuple[str, int],
    *,
    value_bytes: int = 256,
    timeout_seconds: float = 120.0,
) -> LoadResult:
    """Carries out `total` operations on the server at `address`, after every key was written once."""
    sessions: list[Session] = []
    try:
        sessions.extend(Session(address, timeout_seconds) for _ in range(connections))
        value = b"v" * value_bytes
        _fill(sessions[0], value)
        operations = [KINDS[kind](number, value) for number in range(KEYS)]
        return _run(sessions, operations, in_flight, total, timeout_seconds)
    except OSError as error:
        raise ZooKeeperFailed(f"a connection failed: {error}") from error
    finally:
        for session in sessions:
            session.socket.close()


def _fill(session: Session, value: bytes) -> None:
    """Creates all keys. Those of an earlier load are there."""
    for number in range(KEYS):
        payload = _text(path_of(number)) + _text(value) + _OPEN_TO_ALL + bytes(4)
        session.socket.sendall(request(_CREATE, payload))
    for answer in session.wait_for(KEYS):
        error = _HEAD.unpack_from(answer)[2]
        if error not in (0, _NODE_EXISTS):
            raise ZooKeeperFailed(f"a key could not be created: error {error}")


def _run(
    sessions: list[Session], requests: list[list[bytes]], in_flight: int, total: int, timeout_seconds: float
) -> LoadResult:
    bodies, answers = [b"".join(each) for each in requests], [len(each) for each in requests]
    by_descriptor = {session.socket.fileno(): session for session in sessions}
    poll = select.poll()
    for descriptor in by_descriptor:
        poll.register(descriptor, select.POLLIN)
    issued = errors = 0
    latencies: list[float] = []

    def issue(session: Session, room: int) -> None:
        nonlocal issued
        count = min(room, total - issued)
        if count > 0:
            now = time.perf_counter()
            numbers = [(issued + step) % KEYS for step in range(count)]
            session.operations.extend((now, answers[number]) for number in numbers)
            session.socket.sendall(b"".join(bodies[number] for number in numbers))
            issued += count

    begun = time.perf_counter()
    for session in sessions:
        issue(session, in_flight)
    while len(latencies) < total:
        readable = poll.poll(1000 * timeout_seconds)
        if not readable:
            raise ZooKeeperFailed(f"no answer for {timeout_seconds:g} s")
        for descriptor, _ in readable:
            session = by_descriptor[descriptor]
            ended, operations = 0, session.operations
            frames = session.answers()
            now = time.perf_counter()
            for frame in frames:
                began, missing = operations.popleft()
                if _HEAD.unpack_from(frame)[2]:
                    errors += 1  # the other answer of a read still comes, and is wrong as well
                if missing > 1:
                    operations.appendleft((began, missing - 1))
                else:
                    latencies.append(now - began)
                    ended += 1
            issue(session, ended)
    seconds = time.perf_counter() - begun
    latencies.sort()
    return LoadResult(
        ops_per_second=len(latencies) / seconds,
        p50_ms=percentile_ms(latencies, 0.5),
        p99_ms=percentile_ms(latencies, 0.99),
        p999_ms=percentile_ms(latencies, 0.999),
        max_ms=percentile_ms(latencies, 1.0),
        completed=len(latencies),
        errors=errors,
    )
