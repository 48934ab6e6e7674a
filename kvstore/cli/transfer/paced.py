"""Makes the requests of an import so that they pass a slow link and a limit of bytes a second.

Knows the blocking client, and nothing of files.
"""

import time
from bisect import bisect_left
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import partial
from itertools import accumulate
from typing import Any, Final

from kvstore.errors import PermissionDenied, Throttled, TooLarge
from kvstore.protocol import prefix_range
lazy from kvstore.client import Client, KeyValue, Operation
lazy from kvstore.client.history.survey import SURVEYED_KEYS, survey_steps
lazy from kvstore.client.ops.packing import in_groups, pieces_of
lazy from kvstore.client.steps import Steps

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
        stored, unknown = self._survey(paths, below)
        places: dict[bytes, int] = {}
        if below:
            yield from ((path, item) for _place, path, item in stored)
        else:
            places = {path: place for place, path, _item in stored}
        paths, start, count, values = sorted([*places, *unknown]), 0, _WIDTH, likely or {}
        while some := paths[start : start + count]:
            sizes = [*accumulate(2 * len(path) + len(values.get(path, b"")) for path in some)]
            some = some[: max(1, sum(size <= PIECE_BYTES for size in sizes))]
            try:
                found = [*self._read_at_once(some, below, max(PIECE_BYTES, sizes[0]), places)]
            except TooLarge:
                if len(some) == 1:
                    raise
                count = len(some) // 2
                continue
            yield from found
            start, count = start + len(some), _next_count(len(some), [item for _path, item in found])

    def _survey(
        self, paths: Sequence[bytes], below: bytes
    ) -> tuple[list[tuple[int, bytes, KeyValue]], list[bytes]]:
        """Returns what read() yields, without values, and the paths about which that says nothing.

        Each record comes with its place. Two places follow each other only if no key is stored between them.
        """
        stored, unknown, offset = [], [], 0
        starts = sorted(path + below for path in paths)
        # An answer may have twice as many keys as are sought.
        for some in pieces_of(starts, len, most_writes=SURVEYED_KEYS, most_bytes=PIECE_BYTES // 2):
            ends = [prefix_range(start)[1] if below else start + b"\0" for start in some]
            records = self.run(partial(survey_steps, some[0], max(ends), len(some)))
            if records is None:
                unknown += [start.removesuffix(below) for start in some]
                continue
            keys = [item.key for item in records]
            for start, end in zip(some, ends, strict=True) if keys else ():
                at = bisect_left(keys, start)
                while at < len(keys) and keys[at] < end:
                    stored.append((offset + at, start.removesuffix(below), records[at]))
                    at += 1
            offset += len(keys) + 1
        return stored, unknown

    def _read_at_once(
        self, paths: Sequence[bytes], below: bytes, size_bytes: int, places: Mapping[bytes, int]
    ) -> Iterator[tuple[bytes, KeyValue]]:

        if below and len(paths) == 1:
            yield from ((paths[0], item) for item in self.prefix(paths[0] + below, keys_only=True))
            return
        runs = _runs(paths, places)
        reads = [
            Operation.prefix(run[0] + below, limit=_WIDTH * _WIDTH, keys_only=True)
            if below
            else Operation.range(run[0], run[-1] + b"\0", limit=len(run))
            if len(run) > 1
            else Operation.get(run[0])
            for run in runs
        ]
        txn = self.client.txn().then(*in_groups(reads, _WIDTH))
        groups: list[Any] = self.ask(txn.commit, size_bytes).results
        for run, found in zip(runs, (each for group in groups for each in group.results), strict=True):
            if not below and len(run) == 1:
                yield from [(run[0], found)] if found else ()
            elif found.more:
                yield from self._read_at_once(run, below, size_bytes, {})
            elif below:
                yield from ((run[0], item) for item in found.items)
            else:
                sought = set(run)  # another key may have come between them
                yield from ((item.key, item) for item in found.items if item.key in sought)


def _runs(paths: Sequence[bytes], places: Mapping[bytes, int]) -> list[list[bytes]]:
    """Groups the keys that are stored next to each other. A key without a place stays alone."""
    runs: list[list[bytes]] = []
    following = None
    for path in paths:
        place = places.get(path)
        if place is None or place != following:
            runs.append([])
        runs[-1].append(path)
        following = None if place is None else place + 1
    return runs


def _next_count(count: int, found: Sequence[KeyValue]) -> int:
    """Returns how many reads fill the next answer, if `count` reads have found these records."""
    size_bytes = 1 + sum(_RECORD_BYTES + len(item.key) + len(item.value) for item in found)
    return max(1, min(_WIDTH * _WIDTH, 8 * count, count * PIECE_BYTES // size_bytes))
