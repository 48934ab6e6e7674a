"""Makes the requests of an import so that they pass a slow link and a limit of bytes a second.

Knows the blocking client, and nothing of files.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import partial
from itertools import accumulate
from typing import TYPE_CHECKING, Any, Final

from kvstore.errors import PermissionDenied, Throttled, TooLarge
from kvstore.protocol import prefix_range

if TYPE_CHECKING:
    from kvstore.client import Client, KeyValue
    from kvstore.client.steps import Steps


PIECE_BYTES: Final = 256 << 10  # what a request or an answer should carry
_BYTES_PER_TIMEOUT: Final = 64 << 10
_THROTTLED_SECONDS: Final = 120.0
_PAUSE_SECONDS: Final = 0.1
_RECORD_BYTES: Final = 24  # without key and value
_WIDTH: Final = 60  # a transaction of reads has at most this many groups of this many reads


class Paced:
    """A client whose deadlines grow with the bytes, and which reads in small parts. Owned by the command."""

    def __init__(self, client: Client, timeout_seconds: float) -> None:
        self.client, self._timeout_seconds = client, timeout_seconds

    def ask[Result](self, request: Callable[..., Result], size_bytes: int = PIECE_BYTES) -> Result:
        """Calls `request` with `timeout_seconds`, and again while the user's limit holds it back."""
        seconds = self._timeout_seconds * (1 + size_bytes // _BYTES_PER_TIMEOUT)
        deadline = time.monotonic() + _THROTTLED_SECONDS
        while time.monotonic() < deadline:
            with suppress(Throttled):
                return request(timeout_seconds=seconds)
            time.sleep(_PAUSE_SECONDS)
        return request(timeout_seconds=seconds)

    def run[Result](self, steps: Callable[[], Steps[Result]], size_bytes: int = PIECE_BYTES) -> Result:
        return self.ask(lambda **timeout: self.client.lowlevel.run(steps(), **timeout), size_bytes)

    def reach(self, key: bytes) -> None:
        """Makes a small read, so that a cluster which is down shows within the plain timeout."""
        with suppress(PermissionDenied):
            self.ask(partial(self.client.range, key, key + b"\0", count_only=True), 0)

    def prefix(self, prefix: bytes, *, keys_only: bool = False) -> Iterator[KeyValue]:
        (start, end), count = prefix_range(prefix), _WIDTH
        while True:
            page = self.ask(partial(self.client.range, start, end, limit=count, keys_only=keys_only))
            yield from page.items
            if not page.more:
                return
            start, count = page.items[-1].key + b"\0", _next_count(len(page.items), page.items)

    def read(
        self,
        paths: Sequence[bytes],
        below: bytes = b"",
        *,
        likely: Mapping[bytes, bytes] | None = None,
    ) -> Iterator[tuple[bytes, KeyValue]]:
        """Yields each path with its own key, or with each key that goes on with `below`, without its value.

        `likely` has the values that the keys probably have.
        """
        start, count, values = 0, _WIDTH, likely or {}
        while some := paths[start : start + count]:
            sizes = [*accumulate(2 * len(path) + len(values.get(path, b"")) for path in some)]
            some = some[: max(1, sum(size <= PIECE_BYTES for size in sizes))]
            try:
                found = [*self._read_at_once(some, below, max(PIECE_BYTES, sizes[0]))]
            except TooLarge:
                if len(some) == 1:
                    raise
                count = len(some) // 2
                continue
            yield from found
            start, count = start + len(some), _next_count(len(some), [item for _path, item in found])

    def _read_at_once(
        self, paths: Sequence[bytes], below: bytes, size_bytes: int
    ) -> Iterator[tuple[bytes, KeyValue]]:
        from kvstore.client import Operation
        from kvstore.client.ops.packing import in_groups

        if below and len(paths) == 1:
            yield from ((paths[0], item) for item in self.prefix(paths[0] + below, keys_only=True))
            return
        reads = [
            Operation.prefix(path + below, limit=_WIDTH * _WIDTH, keys_only=True)
            if below
            else Operation.get(path)
            for path in paths
        ]
        txn = self.client.txn().then(*in_groups(reads, _WIDTH))
        groups: list[Any] = self.ask(txn.commit, size_bytes).results
        for path, found in zip(paths, (each for group in groups for each in group.results), strict=True):
            if below and found.more:
                yield from self._read_at_once([path], below, size_bytes)
            elif found is not None:
                yield from ((path, item) for item in (found.items if below else [found]))


def _next_count(count: int, found: Sequence[KeyValue]) -> int:
    """Returns how many reads fill the next answer, if `count` reads have found these records."""
    size_bytes = 1 + sum(_RECORD_BYTES + len(item.key) + len(item.value) for item in found)
    return max(1, min(_WIDTH * _WIDTH, 8 * count, count * PIECE_BYTES // size_bytes))
