"""Played nodes that serve a small snapshot, and that fail as a test tells them."""

from collections.abc import Callable
from types import SimpleNamespace
from typing import Any
from zlib import crc32

import pytest

from kvstore import protocol
from kvstore.client.blocking.lowlevel import LowLevel
from kvstore.client.ops.cluster import Cluster
from kvstore.client.ops.snapshot import SavedSnapshot, save_steps
from kvstore.client.steps import Begin, Steps
from kvstore.errors import AssentError, DeadlineExceeded
from kvstore.protocol.snapshot_requests import (
    SLICE_BYTES,
    Open,
    Opened,
    Read,
    Slice,
    SnapshotRequest,
    decode_snapshot_request,
)
from kvstore.state_machine.sessions import Sessions
from kvstore.state_machine.state_machine import StoreMachine

A, B = "tcp://127.0.0.1:1", "tcp://127.0.0.1:2"


def some_content() -> bytes:
    """Of a store with five keys at revision 6, in three slices."""
    machine = StoreMachine.offline(sessions=Sessions())
    for number in range(5):
        machine.apply(number + 1, [protocol.put_body(0, 0, 0, b"k%d" % number, bytes(150_000))])
    content = b"".join(machine.snapshot())
    assert 2 * SLICE_BYTES < len(content) < 3 * SLICE_BYTES
    return content


CONTENT = some_content()


class Nodes:
    """Answers questions, at both endpoints alike; `fault` may answer in its place. Owned by one test."""

    def __init__(self, content: bytes = CONTENT) -> None:
        self.content = content
        self.asked: list[tuple[str, SnapshotRequest]] = []
        self.fault: Callable[[str, SnapshotRequest], object] = lambda endpoint, request: None
        self.seconds = 0.0

    def answer(self, endpoint: str, request: SnapshotRequest) -> Any:
        match request:
            case Open():
                return Opened("n1", "00ff", 5, 2, len(self.content), crc32(self.content), b"{}")
            case Read(_, offset):
                data = self.content[offset : offset + SLICE_BYTES]
                return Slice(offset, crc32(data), data)

    def ask(self, one: Begin) -> Callable[[], Any]:
        request = decode_snapshot_request(one.call.body)
        self.asked.append((one.endpoint, request))
        self.seconds += 0.001
        found = self.fault(one.endpoint, request)

        def answer() -> Any:
            if isinstance(found, DeadlineExceeded):
                self.seconds += one.timeout_seconds
            if isinstance(found, AssentError):
                raise found
            return self.answer(one.endpoint, request) if found is None else found

        return answer

    def wait(self, seconds: float) -> None:
        self.seconds += seconds

    def save(self, sink: Callable[[bytes], object], *endpoints: str, progress: Any = None) -> SavedSnapshot:
        steps = save_steps(
            endpoints or (A,), sink, timeout_seconds=5.0, now=lambda: self.seconds, on_progress=progress
        )
        return self.run(steps)

    def lowlevel(self) -> LowLevel:
        """The runner of a blocking client whose nodes these are."""
        return LowLevel(SimpleNamespace(_begin_at_node=lambda *one: self.ask(Begin(*one))))

    def run(self, steps: Steps[Any]) -> Any:
        """A pause moves the clock of these nodes, and takes no time."""
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(
                "kvstore.client.blocking.lowlevel.time", SimpleNamespace(sleep=self.wait, time=float)
            )
            return self.lowlevel().run(steps)

    def kinds(self) -> list[tuple[str, str]]:
        return [(endpoint, type(request).__name__) for endpoint, request in self.asked]


def cluster_of(nodes: Nodes) -> Cluster:
    def ask(call: Any, timeout_seconds: float | None) -> Any:
        raise AssertionError("nobody is asked for the membership")

    return Cluster(ask, nodes.lowlevel().run, (A,))
