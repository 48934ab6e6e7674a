"""Reads of a few current keys, answered without steps: what the contenders for a lock ask all the time.

May know: the store, decoded reads and the budget of a call. Each function returns None for a read that is
not small. Otherwise its answer is the one that the read would get in steps.
"""

from collections.abc import Callable
from typing import Any, Final

import msgpack

from kvstore.base.codes import COUNT_ONLY, KEYS_ONLY, OK, RANGE, SORT_VALUE, UNCOUNTED
from kvstore.protocol.fields import CREATE_REVISION, KEY, KIND, RANGE_FIELDS, RANGE_SORT_TARGET
from kvstore.protocol.transaction_encoding import Transaction
from kvstore.state_machine.query_budget import QueryBudget
from kvstore.state_machine.sorted_range_reads import Selection
from kvstore.store.store import Store
from kvstore.store.versions import records_bytes

FEW_KEYS: Final = 256  # in one range
FEW_BYTES: Final = 64 << 10  # of the keys and values that one range returns
FEW_RANGES: Final = 8  # of a transaction

_pack: Callable[[Any], bytes] = msgpack.Packer().pack


def small_range(store: Store, read: list[Any], budget: QueryBudget) -> bytes | None:
    """Answers a RANGE."""
    part = _part(store, read, budget)
    return None if part is None else _pack(part)


def small_transaction(store: Store, transaction: Transaction, budget: QueryBudget) -> bytes | None:
    """Answers a READ_TXN that compares nothing."""
    if transaction.compares or len(transaction.then) > FEW_RANGES:
        return None
    parts = []
    for operation in transaction.then:
        part = _part(store, operation, budget) if operation[KIND] == RANGE else None
        if part is None:
            return None
        parts.append(part)
    return _pack((OK, store.revision, True, parts))


def _part(store: Store, read: list[Any], budget: QueryBudget) -> tuple[Any, ...] | None:
    _, key, range_end, limit, revision, flags = read[:RANGE_FIELDS]
    is_long_form = len(read) > RANGE_FIELDS
    sorts_values = is_long_form and read[RANGE_SORT_TARGET] == SORT_VALUE  # they may be long
    if revision or flags & COUNT_ONLY or sorts_values:
        return None
    names = store.keys(key, range_end, FEW_KEYS + 1)
    if len(names) > FEW_KEYS or not budget.affords(1 + len(names)):
        return None
    chosen = store.records_of(names)
    if is_long_form:
        selection = Selection._make(read[RANGE_FIELDS:])
        chosen = selection.in_order(selection.matching(chosen))
    records = chosen[:limit] if limit else chosen
    if flags & KEYS_ONLY:
        records = [(record[KEY], b"", *record[CREATE_REVISION:]) for record in records]
    if records_bytes(records) > FEW_BYTES:
        return None
    total = len(records) if flags & UNCOUNTED else len(names)
    return OK, store.revision, total, len(records) < len(chosen), records
