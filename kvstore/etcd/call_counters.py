"""Counters of a front's calls, for `/metrics`. Knows nothing of connections."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager

from kvstore.etcd.grpc_errors import CANCELLED


class Outcome:
    """How a call ended, as a gRPC status code."""

    __slots__ = ("code",)

    def __init__(self) -> None:
        self.code = CANCELLED  # until it ends in another way


class CallCounters:
    """Owned by the front. Its connections add to it."""

    __slots__ = ("handled", "received_bytes", "sent_bytes", "started")

    def __init__(self) -> None:
        self.started: Counter[str] = Counter()  # calls, by the path of their method
        self.handled: Counter[tuple[str, int]] = Counter()  # by path and gRPC status code
        self.received_bytes = self.sent_bytes = 0

    @contextmanager
    def call(self, path: str) -> Iterator[Outcome]:
        """Counts a call, and its outcome when the block ends."""
        self.started[path] += 1
        outcome = Outcome()
        try:
            yield outcome
        finally:
            self.handled[path, outcome.code] += 1
