"""Counters of the calls at one port, for `/metrics`. Knows nothing of connections.

Several processes may share the port, and any of them may be asked. So the counters are in shared memory.
Each process writes a row of its own, and reads the sum of all.
"""

import mmap
from collections import Counter
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from typing import Final

from kvstore.etcd.errors import CANCELLED, UNAUTHENTICATED

# The first cells of a row. WRITTEN_REVISION is no sum: see `own_writes.py`.
WRITTEN_REVISION, RECEIVED_BYTES, SENT_BYTES, WATCHES = range(4)
_MAX_PATHS: Final = 128
_STARTED: Final = UNAUTHENTICATED + 1  # the last cell of a path, after one for each gRPC status code
_ROW_CELLS: Final = WATCHES + 1 + _MAX_PATHS * (_STARTED + 1)


class Outcome:
    """How a call ended, as a gRPC status code."""

    __slots__ = ("code",)

    def __init__(self) -> None:
        self.code = CANCELLED  # until it ends in another way


class _FirstCells(dict[str, int]):
    """The first cell of each path. A path gets its cells when it is first used."""

    def __missing__(self, path: str) -> int:
        assert len(self) < _MAX_PATHS, f"{len(self)} methods"
        self[path] = WATCHES + 1 + len(self) * (_STARTED + 1)
        return self[path]


class CallCounters:
    """Owned by the proxy. Its connections add to it."""

    __slots__ = ("_cells", "_first", "row")

    def __init__(self, processes: int = 1, paths: Iterable[str] = ()) -> None:
        """For several processes, make it before they are forked, and name the paths of all methods."""
        self._cells = memoryview(mmap.mmap(-1, 8 * processes * _ROW_CELLS)).cast("q")
        self._first = _FirstCells()
        for path in paths:
            self._first[path]
        self.take_row(0)

    def take_row(self, process: int) -> None:
        """A process that replaces another one counts on from there."""
        self.row = self._cells[process * _ROW_CELLS : (process + 1) * _ROW_CELLS]
        self.row[WATCHES] = 0

    def start(self, path: str) -> None:
        self.row[self._first[path] + _STARTED] += 1

    def end(self, path: str, code: int) -> None:
        self.row[self._first[path] + code] += 1

    @contextmanager
    def call(self, path: str) -> Iterator[Outcome]:
        """Counts a call, and its outcome when the block ends."""
        self.start(path)
        outcome = Outcome()
        try:
            yield outcome
        finally:
            self.end(path, outcome.code)

    def total(self, cell: int) -> int:
        return sum(self._cells[cell::_ROW_CELLS])

    def highest(self, cell: int) -> int:
        return max(self._cells[cell::_ROW_CELLS])

    @property
    def started(self) -> Counter[str]:
        """Calls by the path of their method."""
        return +Counter({path: self.total(first + _STARTED) for path, first in self._first.items()})

    @property
    def handled(self) -> Counter[tuple[str, int]]:
        """Calls by path and gRPC status code."""
        firsts = self._first.items()
        return +Counter(
            {(path, code): self.total(at + code) for path, at in firsts for code in range(_STARTED)}
        )
