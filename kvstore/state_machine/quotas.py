"""The commands and the read of quotas, and the refusal of a write that would exceed one.

May know: the store with its quotas, rights and the protocol. Sessions remember refusals, so their texts must
be the same on all nodes.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any, Final

import msgpack

from kvstore.protocol import KeyValue
from kvstore.protocol.key_paths import below
from kvstore.protocol.limits import Bound, is_nearly_full
from kvstore.protocol.unpacking import error_result
from kvstore.protocol.users import Right
from kvstore.protocol_codes import MAX_QUOTAS, OK, QUOTA_TEXT, READS, SPACE_EXCEEDED, TOO_LARGE, TREE
from kvstore.state_machine.rights import Rights, path_text
from kvstore.store.quotas import Quota
from kvstore.store.store import Store
from kvstore.store.versions import records_bytes

COUNTED_KEYS: Final = 8192  # by one command: some milliseconds. The result of a logged command depends on it

TOO_MANY: Final = error_result(TOO_LARGE, f"there are {MAX_QUOTAS} quotas, and cannot be more")

_pack: Callable[[Any], bytes] = msgpack.Packer().pack


def set_quota(store: Store, path: bytes, max_bytes: int, max_keys: int) -> bytes:
    """Carries out a SET_QUOTA. Without any bound, it removes the quota."""
    quotas = store.quotas
    known = quotas.by_path.get(path)
    is_new = (max_bytes, max_keys) != ((0, 0) if known is None else (known.max_bytes, known.max_keys))
    if known is not None and not (max_bytes or max_keys):
        quotas.remove(path)
    elif known is not None:
        known.max_bytes, known.max_keys = max_bytes, max_keys
    elif is_new:
        if len(quotas.by_path) >= MAX_QUOTAS:
            return TOO_MANY
        own = store.records_of(store.keys(path, b"", 1))
        quota = Quota(path, max_bytes, max_keys, records_bytes(own), len(own), below(path)[0])
        quotas.add(quota)
        _count_some(store, quota)
    return _pack((OK, store.revision, int(is_new)))


def count_quotas(store: Store) -> bytes:
    """Carries out a COUNT_QUOTAS: counts further keys for the first quota that lacks some."""
    for quota in store.quotas.in_order():
        if quota.uncounted_from:
            _count_some(store, quota)
            break
    return _pack((OK, store.revision))


def _count_some(store: Store, quota: Quota) -> None:
    names = store.keys(quota.uncounted_from, below(quota.path)[1], COUNTED_KEYS + 1)
    quota.uncounted_from = names.pop() if len(names) > COUNTED_KEYS else b""
    quota.keys += len(names)
    quota.size_bytes += records_bytes(store.records_of(names))


def counts_left(store: Store) -> int:
    """Returns how many COUNT_QUOTAS it takes to count all keys."""
    return sum(
        1 + store.count(quota.uncounted_from, below(quota.path)[1]) // COUNTED_KEYS
        for quota in store.quotas.by_path.values()
        if quota.uncounted_from
    )


# ---------------------------------------------------------------- writes that do not fit


def why_no_room(store: Store, key: bytes, value: bytes) -> bytes | None:
    """Returns the result that refuses a put, or None if it fits."""
    previous = store.get(key)
    more_bytes = len(key) + len(value) if previous is None else len(value) - len(previous[1])
    for quota in store.quotas.of(key):
        if refusal := _refusal(quota, more_bytes, int(previous is None)):
            return refusal
    return None


def why_no_room_for_all(
    store: Store, puts: Iterable[tuple[KeyValue | None, KeyValue]], removed: Iterable[KeyValue]
) -> bytes | None:
    """Does the same for a transaction, of which only the net effect counts. A put is (before, after)."""
    changes = [(record, -1) for record in removed]
    for before, after in puts:
        changes += [(after, 1)] if before is None else [(before, -1), (after, 1)]
    growth: dict[Quota, tuple[int, int]] = {}
    for record, sign in changes:
        for quota in store.quotas.of(record[0]):
            more_bytes, more_keys = growth.get(quota, (0, 0))
            growth[quota] = more_bytes + sign * (len(record[0]) + len(record[1])), more_keys + sign
    return next(filter(None, (_refusal(quota, *more) for quota, more in growth.items())), None)


def _refusal(quota: Quota, more_bytes: int, more_keys: int) -> bytes | None:
    if quota.lacks_bytes(more_bytes):
        figures = f"{quota.size_bytes} of {quota.max_bytes} bytes, and has no room for {more_bytes} more"
    elif quota.lacks_keys(more_keys):
        figures = f"{quota.keys} of {quota.max_keys} keys, and has no room for {more_keys} more"
    else:
        return None
    remedy = "delete keys there, or have an operator raise the quota"
    return error_result(SPACE_EXCEEDED, f"{QUOTA_TEXT}{path_text(quota.path)} holds {figures}: {remedy}")


# ---------------------------------------------------------------- questions


def list_quotas(store: Store, rights: Rights | None) -> bytes:
    """Answers QUOTAS. A user sees the quotas of the paths that it may read, and an operator sees all."""
    items = [
        (each.path, each.max_bytes, each.max_keys, each.size_bytes, each.keys, not each.uncounted_from)
        for each in store.quotas.in_order()
        if rights is None or rights.operates or rights.may(Right(READS, TREE, each.path, b""))
    ]
    return _pack((OK, store.revision, items))


def nearly_full_quotas(store: Store) -> list[Bound]:
    return [
        Bound(kind, path_text(quota.path), used, most)
        for quota in store.quotas.by_path.values()
        for kind, used, most in (
            ("quota_bytes", quota.size_bytes, quota.max_bytes),
            ("quota_keys", quota.keys, quota.max_keys),
        )
        if is_nearly_full(used, most)
    ]
