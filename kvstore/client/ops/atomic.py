"""Transactions as a function: notes what the function reads, and compares it when its writes are committed.

May know: pages, transactions and the clock; no socket, thread or event loop. The blocking or the asyncio
client runs the function, in its method `atomically()`.

All reads of an attempt are as of one revision. So a function never sees a state that the store did not have,
and an exception that it raises has a true reason. A function that only read needs no commit.
"""

import random
from collections.abc import Callable
from time import monotonic
from typing import Any, Final

from kvstore import protocol
from kvstore.base.codes import MAX_TXN_OPERATIONS
from kvstore.client import both
from kvstore.client.arguments import Seconds, to_seconds, wrong
from kvstore.client.both import AnyClient, Commands, Run
from kvstore.client.errors import Contended
from kvstore.client.ops import kv
from kvstore.client.ops.kv import AnyLease
from kvstore.client.ops.paging import Pager
from kvstore.client.ops.txn import Compare, Operation, Tree, TxnResult, transaction_call
from kvstore.client.range_results import RangeResult
from kvstore.client.results import KeyValue
from kvstore.client.steps import Steps
from kvstore.errors import Compacted, TooManyOperations

FIRST_PAUSE_SECONDS: Final = 0.002
LONGEST_PAUSE_SECONDS: Final = 0.1

Span = tuple[bytes, bytes]


class Attempt(Commands[AnyClient]):
    """The handle through which a function reads and writes while `atomically()` runs it.

    All reads are as of one `revision`. They also show what the function itself has written, with 0 for the
    numbers that the store has yet to give. The writes are carried out together, after the function.
    """

    def __init__(
        self,
        run: Run,
        timeout_seconds: Seconds | None,
        written: Any,
    ) -> None:
        super().__init__(run)
        self.revision = 0  # of the first read, and after a commit that of the store
        self._timeout_seconds = timeout_seconds  # of each request
        self._written: None = written  # what put() and delete() return: with asyncio they may be awaited
        self._compares: dict[Compare, None] = {}  # an ordered set: what was read is as it was
        self._writes: dict[bytes, tuple[Operation, KeyValue | None]] = {}  # by key, with what it has then
        self._is_outdated = False  # its revision was compacted before everything was read
        self._is_over = False

    @both.coroutine
    def get(self, key: str | bytes) -> KeyValue | None:
        """Returns the key, or None if it does not exist."""
        return self._carry_out(self._get(kv.one_key(key)), self._timeout_seconds)

    @both.coroutine
    def range(self, key: str | bytes, end: str | bytes, *, limit: int = 0) -> list[KeyValue]:
        """Returns a list of the keys from `key` up to but excluding `end`, at most `limit` if given.

        The attempt fails if any of them changes, or another one joins them. The function may write only if it
        reads fewer than 128 keys.
        """
        return self._carry_out(self._range(kv.key_range(key, end), limit), self._timeout_seconds)

    @both.coroutine
    def prefix(self, prefix: str | bytes, *, limit: int = 0) -> list[KeyValue]:
        """Returns a list of all keys that begin with `prefix`, at most `limit` if given. See range()."""
        return self._carry_out(self._range(kv.key_prefix(prefix), limit), self._timeout_seconds)

    @both.future
    def put(
        self,
        key: str | bytes,
        value: str | bytes,
        *,
        lease: int | AnyLease = 0,
        ignore_lease: bool = False,
    ) -> None:
        """Stores a value, as client.put()."""
        self._check_open()
        operation = Operation.put(key, value, lease=lease, ignore_lease=ignore_lease)
        _, name, encoded, number, _ = operation.item
        self._writes[name] = operation, KeyValue(name, encoded, 0, 0, 0, number)
        return self._written

    @both.future
    def delete(self, key: str | bytes) -> None:
        """Deletes a key, if it exists."""
        self._check_open()
        operation = Operation.delete(key)
        self._writes[operation.item[1]] = operation, None
        return self._written

    def _check_open(self) -> None:
        if self._is_over:
            raise RuntimeError("the function has ended, and its reads and writes with it")

    def _get(self, span: Span) -> Steps[KeyValue | None]:
        key, _ = span
        if key in self._writes:
            self._check_open()
            return self._writes[key][1]
        items, _ = yield from self._read(span, 0)
        if not items:
            self._compares[Compare.is_absent(key)] = None
            return None
        self._compares[Compare.is_unchanged(items[0])] = None
        return items[0]

    def _range(self, span: Span, limit: int) -> Steps[list[KeyValue]]:
        kv.check_limit(limit)
        key, end = span
        own = {name: item for name, (_, item) in self._writes.items() if _is_within(name, span)}
        # Each of its own writes may hide one of the keys that are there.
        items, is_cut = yield from self._read(span, limit + len(own) if limit else 0)
        last_end = items[-1].key + b"\0" if is_cut else end
        # A key that was put since has a higher revision. A deleted key fails its own compare.
        unchanged = (protocol.COMPARE_MOD, protocol.LESS, key, last_end, self.revision + 1)
        self._compares[Compare(*unchanged)] = None
        self._compares.update((Compare.is_unchanged(item), None) for item in items)
        merged = {item.key: item for item in items} | own
        shown = [item for _, item in sorted(merged.items()) if item is not None]
        return shown[:limit] if limit else shown

    def _read(self, span: Span, limit: int) -> Steps[tuple[list[KeyValue], bool]]:
        """Reads a range as of the attempt's revision. The second result says whether `limit` has cut it."""
        while True:
            self._check_open()
            asked_revision = self.revision
            pager = Pager([span], "linearizable", limit=limit, revision=asked_revision)
            pages: list[RangeResult] = []
            while (call := pager.next_call()) is not None:
                try:
                    pages.append((yield call))
                except Compacted:
                    self._is_outdated = True
                    raise
                pager.took(pages[-1])
            self.revision = self.revision or pages[0].revision
            # Tasks may read at the same time. Then the first answer sets the revision for all.
            if self.revision in (asked_revision, pages[0].revision):
                return [item for page in pages for item in page.items], pages[-1].more

    def _commit(self) -> Steps[bool]:
        """Carries out the writes. Returns False if something that was read has changed."""
        self._is_over = True
        if self._is_outdated or not self._writes:
            return not self._is_outdated
        if len(self._compares) > MAX_TXN_OPERATIONS:
            raise TooManyOperations(
                f"a function that writes may read fewer than {MAX_TXN_OPERATIONS} keys, as each is compared"
            )
        writes = tuple(operation for operation, _ in self._writes.values())
        done: TxnResult = yield transaction_call(Tree(tuple(self._compares), writes))
        self.revision = done.revision
        return done.succeeded


class Attempts:
    """How often a function is run. Owned by one call of `atomically()`."""

    def __init__(self, function: Callable[..., object], timeout_seconds: Seconds) -> None:
        if not callable(function):
            raise TypeError(wrong("function", function, "a function"))
        timeout_seconds = to_seconds("timeout_seconds", timeout_seconds)
        self._ends_at = monotonic() + timeout_seconds
        self._count = 0

    def pause_seconds(self) -> float:
        """Returns how long to wait before the next attempt. Raises Contended if it is too late for one."""
        self._count += 1
        if monotonic() >= self._ends_at:
            raise Contended(self._count)
        return pause_seconds(self._count)


def pause_seconds(attempts: int) -> float:
    """Returns how long to wait after this many attempts that failed.

    The pauses are random, so that clients that collide do not do so again and again.
    """
    longest_seconds = min(FIRST_PAUSE_SECONDS * 2 ** min(attempts, 10), LONGEST_PAUSE_SECONDS)
    return random.uniform(0.0, longest_seconds)


def _is_within(key: bytes, span: Span) -> bool:
    start, end = span
    return start <= key and (end == b"\0" or key < end)
