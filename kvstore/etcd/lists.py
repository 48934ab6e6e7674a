"""The encoded records of large lists that clients repeat, so that only changed values travel again.

A repeated list is still read from the cluster, with the caller's rights, but without the values. A key and
its mod_revision name one value forever. So a kept record cannot be stale: it is found by these, or not at
all.
"""

from collections.abc import Callable
from itertools import chain
from operator import attrgetter
from time import monotonic
from typing import Final, NamedTuple

from kvstore.client import KeyValue

MAX_BYTES: Final = 32 << 20
LIST_BYTES: Final = 8 << 10  # what a list takes without its records
RECORD_BYTES: Final = 384  # what a record takes beside its encoding and its key
KEEP_SECONDS: Final = 120.0
MAX_MISSES: Final = 3  # then a list is read whole, until it is forgotten

Question = tuple[bytes, bytes, int]
"""The key, the end and the limit of a range."""

Records = dict[KeyValue, bytes]
"""Encoded records, each under itself without its value."""

_key_of = attrgetter("key")


class _Kept(NamedTuple):
    records: Records
    size_bytes: int
    until: float
    misses: int  # how many times in a row most of its records had changed


class Lists:
    """Owned by the proxy, which calls sweep() now and then."""

    def __init__(self) -> None:
        self._kept: dict[Question, _Kept] = {}  # the one that was asked for last is at the end
        self._size_bytes = 0

    def get(self, question: Question) -> Records | None:
        """Returns what is kept of a list, which may be no record yet. None: it is to be read whole."""
        kept = self._kept.get(question)
        return None if kept is None or kept.misses >= MAX_MISSES else kept.records

    def note(self, question: Question) -> None:
        """A list was read whole. Its records are kept if it is asked for again."""
        if question not in self._kept:
            self.keep(question, {})

    def keep(self, question: Question, records: Records, *, is_miss: bool = False) -> None:
        before = self._kept.get(question)
        self.forget(question)
        misses = (0 if before is None else before.misses) + 1 if is_miss else 0
        records = {} if misses >= MAX_MISSES else records
        if before is not None and before.records is records:
            size_bytes = before.size_bytes
        else:
            size_bytes = sum(map(len, chain(records.values(), map(_key_of, records))))
            size_bytes += LIST_BYTES + len(records) * RECORD_BYTES
        self._kept[question] = _Kept(records, size_bytes, monotonic() + KEEP_SECONDS, misses)
        self._size_bytes += size_bytes
        self.sweep()

    def forget(self, question: Question) -> None:
        if question in self._kept:
            self._size_bytes -= self._kept.pop(question).size_bytes

    def sweep(self, has_memory: Callable[[], bool] = lambda: True) -> None:
        if self._kept and not has_memory():
            self._kept.clear()
            self._size_bytes = 0
        while self._kept:
            question, oldest = next(iter(self._kept.items()))
            if self._size_bytes <= MAX_BYTES and monotonic() < oldest.until:
                break
            self.forget(question)
