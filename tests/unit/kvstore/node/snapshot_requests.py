"""Reads a snapshot from a cluster in memory, request by request."""

from typing import Any
from zlib import crc32

from kvstore import protocol
from kvstore.protocol import Refusal, Results
from kvstore.protocol.snapshot_requests import (
    Open,
    Opened,
    Read,
    SnapshotRequest,
    decode_opened,
    decode_slice,
    encode_snapshot_request,
)
from kvstore.state_machine.state_machine import StoreMachine
from raft.state_machine import restore_all
from tests.harness.memory_cluster import MemoryCluster

NONCE = b"sixteen bytes..."


def ask(
    cluster: MemoryCluster, name: str, request: SnapshotRequest | bytes, seconds: float = 3.0
) -> list[Any] | Refusal:
    """The result of one SNAPSHOT request, or its refusal."""
    caller = cluster.client(name)
    body = request if isinstance(request, bytes) else encode_snapshot_request(request)
    caller.ask(protocol.SNAPSHOT, [body])
    until = cluster.clock.now() + seconds
    while cluster.clock.now() < until:
        cluster.run(0.005)
        for reply in caller.replies():
            if isinstance(reply, Results):
                return protocol.split_results(reply.blob, 1)[0]
            return reply
    raise AssertionError("no answer")


def open_at(cluster: MemoryCluster, name: str, nonce: bytes = NONCE) -> Opened:
    for _ in range(100):
        result = ask(cluster, name, Open(nonce))
        assert not isinstance(result, Refusal), result
        opened = decode_opened(result)
        if isinstance(opened, Opened):
            return opened
    raise AssertionError("never opened")


def read_all(cluster: MemoryCluster, name: str, opened: Opened, nonce: bytes = NONCE) -> bytes:
    content = b""
    while len(content) < opened.size_bytes:
        result = ask(cluster, name, Read(nonce, len(content)))
        assert not isinstance(result, Refusal), result
        piece = decode_slice(result)
        assert piece.offset == len(content) and piece.checksum == crc32(piece.data) and piece.data
        content += piece.data
    assert crc32(content) == opened.checksum
    return content


def put(cluster: MemoryCluster, leader: str, key: bytes, value: bytes) -> None:
    [result] = cluster.client(leader).call(protocol.WRITE, [protocol.put_body(0, 0, 0, key, value)])
    assert result[0] == protocol.OK, result


def keys_in(content: bytes) -> set[bytes]:
    machine = StoreMachine.offline()
    restore_all(machine, [content])
    [result] = machine.query([protocol.range_body(b"\0", b"\0")])
    return {record[0] for record in protocol.split_results(result, 1)[0][4]}
