"""Makes the requests of an import so that they pass a slow link and a limit of bytes a second.

Knows the blocking client, and nothing of files.
"""

import time
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Container, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import partial
from itertools import accumulate, chain, filterfalse, groupby, pairwise
from typing import Any, Final, NamedTuple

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


type _Listed = tuple[list[bytes], list[bytes]]


class _Listing(NamedTuple):
    """The names of all stored keys from `start` to `end`, in order."""

    start: bytes
    end: bytes
    keys: list[bytes]


class Paced:
    """A client whose deadlines grow with the bytes, and which reads in small parts. Owned by the command.

    It lists each range once, so its reads may miss a key that was created after the first of them.
    """

    def __init__(self, client: Client, timeout_seconds: float) -> None:
        self.client, self._timeout_seconds = client, timeout_seconds
        self._listings: list[_Listing] = []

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

    def read(self, keys: Iterable[bytes], likely: Mapping[bytes, bytes] | None = None) -> list[KeyValue]:
        """Returns the records of those keys that exist, in order. `likely` has their probable values."""
        listed, wanted = self._survey(sorted(keys), b"")
        firsts = set(wanted)
        for stored, some in listed:
            runs = [[*run] for is_sought, run in groupby(stored, set(some).__contains__) if is_sought]
            firsts.update(run[0] for run in runs)
            wanted += chain.from_iterable(runs)
        return self._in_parts(sorted(wanted), partial(self._records, firsts), likely or {})

    def names(self, paths: Iterable[bytes], below: bytes) -> Iterator[tuple[bytes, bytes]]:
        """Yields each path with each stored key that goes on with `below`."""
        listed, unknown = self._survey(sorted([path + below for path in paths]), below)
        listed.append((sorted({item.key for item in self._in_parts(unknown, self._below, {})}), unknown))
        for stored, starts in listed:
            keys = [key for key in stored if below in key]
            for start in starts if keys else ():
                at = bisect_left(keys, start)
                while at < len(keys) and keys[at].startswith(start):
                    yield start.removesuffix(below), keys[at]
                    at += 1

    def _survey(self, starts: list[bytes], below: bytes) -> tuple[list[_Listed], list[bytes]]:
        """Lists the ranges around these keys, or with `below` prefixes. Returns what _listed() does."""
        _, unknown = self._listed(starts, below)
        # An answer may have twice as many keys as are sought.
        for some in pieces_of(unknown, len, most_writes=SURVEYED_KEYS, most_bytes=PIECE_BYTES // 2):
            end = prefix_range(some[-1])[1] if below else some[-1] + b"\0"
            if (records := self.run(partial(survey_steps, some[0], end, len(some)))) is not None:
                self._listings.append(_Listing(some[0], end, [item.key for item in records]))
        return self._listed(starts, below)

    def _listed(self, starts: list[bytes], below: bytes) -> tuple[list[_Listed], list[bytes]]:
        """Returns the keys of each listing with the starts for which it answers, and the other starts."""
        listed, unknown = [], [*starts]
        for first, end, keys in reversed(self._listings):  # a list is quickly shortened at its end
            inside = slice(bisect_left(unknown, first), bisect_left(unknown, end))
            if some := unknown[inside]:
                unknown[inside] = beyond = [*filter(end.startswith, some)] if below else []
                listed.append((keys, [*filterfalse(beyond.__contains__, some)]))
        return listed, unknown

    def _in_parts(
        self,
        starts: list[bytes],
        read: Callable[[list[bytes], int], list[KeyValue]],
        likely: Mapping[bytes, bytes],
    ) -> list[KeyValue]:
        """Calls `read` with as many starts as fill an answer, and with the probable size of that."""
        records: list[KeyValue] = []
        at, count = 0, _WIDTH
        while some := starts[at : at + count]:
            sizes = [*accumulate([2 * len(start) + len(likely.get(start, b"")) for start in some])]
            some = some[: max(1, bisect_right(sizes, PIECE_BYTES))]
            try:
                found = read(some, max(PIECE_BYTES, sizes[0]))
            except TooLarge:
                if len(some) == 1:
                    raise
                count = len(some) // 2
                continue
            records += found
            at, count = at + len(some), _next_count(len(some), found)
        return records

    def _records(self, firsts: Container[bytes], keys: list[bytes], size_bytes: int) -> list[KeyValue]:
        """Reads keys that are stored next to each other as one range. `firsts` begin such runs."""
        cuts = [0, *(at for at in range(1, len(keys)) if keys[at] in firsts), len(keys)]
        runs = [keys[start:end] for start, end in pairwise(cuts)]
        reads = [
            Operation.range(run[0], run[-1] + b"\0", limit=len(run))
            if len(run) > 1
            else Operation.get(run[0])
            for run in runs
        ]
        records = []
        for run, found in zip(runs, self._read_at_once(reads, size_bytes), strict=True):
            if len(run) == 1:
                records += [found] if found else []
            elif found.more:
                records += self._records(set(run), run, size_bytes)
            else:
                sought = set(run)  # another key may have come between them
                records += [item for item in found.items if item.key in sought]
        return records

    def _below(self, prefixes: list[bytes], size_bytes: int) -> list[KeyValue]:
        if len(prefixes) == 1:
            return [*self.prefix(prefixes[0], keys_only=True)]
        reads = [Operation.prefix(each, limit=_WIDTH * _WIDTH, keys_only=True) for each in prefixes]
        pages = zip(prefixes, self._read_at_once(reads, size_bytes), strict=True)
        return [
            item for each, page in pages for item in (self._below([each], 0) if page.more else page.items)
        ]

    def _read_at_once(self, reads: list[Operation], size_bytes: int) -> list[Any]:
        txn = self.client.txn().then(*in_groups(reads, _WIDTH))
        groups: list[Any] = self.ask(txn.commit, size_bytes).results
        return [each for group in groups for each in group.results]


def _next_count(count: int, found: Sequence[KeyValue]) -> int:
    """Returns how many reads fill the next answer, if `count` reads have found these records."""
    size_bytes = 1 + sum(_RECORD_BYTES + len(item.key) + len(item.value) for item in found)
    return max(1, min(_WIDTH * _WIDTH, 8 * count, count * PIECE_BYTES // size_bytes))
